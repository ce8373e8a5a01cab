//! Invalid unary `Ack`, `Nack` and `Extend` requests.

use dwell_proto::v1::{AckRequest, ExtendRequest, Lease, NackRequest, QueueSettings, ReceiveRequest};
use dwell_test_support::raw::{RawClient, message, to_lease};
use tonic::{Code, Status};

use super::checks::{Checks, wrong_names};
use super::queue_names::UNKNOWN;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
const TEN_YEARS_MS: i64 = 10 * 365 * 24 * 60 * 60 * 1000;
const QUEUE: &str = "settled";

/// An RPC that takes a queue and a list of leases.
#[derive(Debug, Clone, Copy)]
enum Call {
    Ack,
    Nack { delay_ms: i64 },
    Extend { lease_timeout_ms: i64 },
}

const CALLS: [Call; 3] = [Call::Ack, Call::Nack { delay_ms: 0 }, Call::Extend { lease_timeout_ms: 0 }];

impl Call {
    /// Sends the request and returns the leases that the server reports as lost.
    async fn make(self, client: &mut RawClient, queue: &str, leases: Vec<Lease>) -> Result<Vec<Lease>, Status> {
        let queue = queue.to_owned();
        let messages = &mut client.messages;
        Ok(match self {
            Call::Ack => messages.ack(AckRequest { queue, leases }).await?.into_inner().lost,
            Call::Nack { delay_ms } => {
                messages
                    .nack(NackRequest { queue, leases, delay_ms: Some(delay_ms), ..Default::default() })
                    .await?
                    .into_inner()
                    .lost
            }
            Call::Extend { lease_timeout_ms } => {
                let request = ExtendRequest { queue, leases, lease_timeout_ms };
                messages.extend(request).await?.into_inner().lost
            }
        })
    }
}

pub async fn check(checks: &mut Checks, client: &mut RawClient) {
    client.declare(QUEUE, QueueSettings::default()).await.unwrap();
    client.publish(vec![message(QUEUE, "one", None)]).await.unwrap();
    let lease = receive_one(client).await;
    wrong_requests(checks, client, lease).await;
    stale_tokens(checks, client, lease).await;
}

async fn receive_one(client: &mut RawClient) -> Lease {
    let request = ReceiveRequest { queue: QUEUE.to_owned(), messages_max: 1, wait_ms: 5_000, ..Default::default() };
    to_lease(&client.messages.receive(request).await.unwrap().into_inner().deliveries[0])
}

async fn wrong_requests(checks: &mut Checks, client: &mut RawClient, lease: Lease) {
    let code = Code::InvalidArgument;
    for call in CALLS {
        for (what, queue) in wrong_names() {
            let result = call.make(client, &queue, vec![lease]).await;
            checks.refused(&format!("{call:?}, queue name: {what}"), result, code, "queue");
        }
        let result = call.make(client, UNKNOWN, vec![lease]).await;
        checks.refused(&format!("{call:?}, unknown queue"), result, Code::NotFound, UNKNOWN);
        let result = call.make(client, QUEUE, vec![]).await;
        checks.refused(&format!("{call:?}, no leases"), result, code, "leases");
        let result = call.make(client, QUEUE, vec![lease; 10_001]).await;
        checks.refused(&format!("{call:?}, 10001 leases"), result, code, "leases");
    }
    for delay_ms in [-1, TEN_YEARS_MS + 1, i64::MIN, i64::MAX] {
        let call = Call::Nack { delay_ms };
        checks.refused(&format!("{call:?}"), call.make(client, QUEUE, vec![lease]).await, code, "delay_ms");
    }
    for lease_timeout_ms in [-1, DAY_MS + 1, i64::MIN, i64::MAX] {
        let call = Call::Extend { lease_timeout_ms };
        checks.refused(&format!("{call:?}"), call.make(client, QUEUE, vec![lease]).await, code, "lease_timeout_ms");
    }
    let counts = client.counts(QUEUE).await.unwrap();
    checks.equal("the lease is untouched", (counts.leased, counts.ready), (1, 0));
}

/// Checks that a lease token is valid only for the delivery that it was issued for.
async fn stale_tokens(checks: &mut Checks, client: &mut RawClient, first: Lease) {
    let forged = Lease { token: first.token.wrapping_add(1), ..first };
    for call in CALLS {
        let lost = call.make(client, QUEUE, vec![forged]).await.unwrap();
        checks.equal(&format!("{call:?} with a forged token"), lost, vec![forged]);
    }
    checks.equal("requeued", CALLS[1].make(client, QUEUE, vec![first]).await.unwrap(), vec![]);
    let second = receive_one(client).await;
    checks.equal("the same message", second.sequence, first.sequence);
    for call in CALLS {
        let lost = call.make(client, QUEUE, vec![first]).await.unwrap();
        checks.equal(&format!("{call:?} with the token of an earlier delivery"), lost, vec![first]);
    }
    let counts = client.counts(QUEUE).await.unwrap();
    checks.equal("the second lease is untouched", (counts.leased, counts.ready), (1, 0));
    checks.equal("acknowledged", Call::Ack.make(client, QUEUE, vec![second]).await.unwrap(), vec![]);
    let lost = Call::Ack.make(client, QUEUE, vec![second]).await.unwrap();
    checks.equal("acknowledged again", lost, vec![second]);
    checks.equal("the queue is empty", client.counts(QUEUE).await.unwrap(), Default::default());
}
