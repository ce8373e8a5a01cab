//! Long polling.

use std::time::Duration;

use dwell_consensus::group::Consistency;
use dwell_consensus::leadership::Tenure;
use dwell_consensus::proposer::ProposeError;
use dwell_consensus::standing::Standing;
use dwell_flow::{ALLOWANCE_BYTES, Flow};
use dwell_machine::{Command, Delivery, Lease, Nack, Receive, Refusal, Reply};
use dwell_proto::v1;
use tokio::time::Instant;
use tonic::Response;

use super::Services;
use super::output::{MessageLimit, Output};
use crate::encoded::{self, encode};
use crate::status::{RequestError, crowded};
use crate::validate;

/// Bodies that one answer brings, but for a first one that is larger. Clients take 4 MiB, unless they are told otherwise.
const RECEIVE_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// A waiting call uses its queue this many times in each idle TTL, which leaves time for a slow commit.
const RENEWALS_PER_IDLE_TTL: u32 = 4;
/// Limits the rate of log entries that one waiting call causes.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(10);

impl Services {
    pub(super) async fn receive_messages(
        &self,
        request: v1::ReceiveRequest,
        flow: Flow,
        limit: MessageLimit,
    ) -> Result<Response<v1::ReceiveResponse>, RequestError> {
        let (mut command, wait_ms) = validate::receive(request)?;
        let alike = Command::Receive(Receive { bytes_max: RECEIVE_BYTES_MAX, ..Receive::default() });
        if self.group.proposer.is_understood(&alike) {
            command.bytes_max = RECEIVE_BYTES_MAX;
        }
        let mut standing = Standing::of(&self.group);
        let (queue, mut leased) = self.receive_now(&command).await?;
        if leased.is_empty() && wait_ms > 0 {
            leased = self.wait_for_messages(&command, queue, Duration::from_millis(wait_ms)).await?;
            if leased.is_empty() {
                return Ok(Response::new(v1::ReceiveResponse::default()));
            }
        }
        let bytes = leased.iter().map(|delivery| limit.size_of(delivery)).sum();
        let leases = leased.iter().map(|it| Lease { sequence: it.sequence, token: it.token }).collect();
        let give_back = Nack { queue: command.queue.clone(), leases, untried: true, ..Nack::default() };
        // A lease that expired while waiting for memory would count as a failed attempt.
        let expires_at_ms = leased.first().map_or(0, |delivery| delivery.deadline_ms);
        let wait_max = Duration::from_millis(expires_at_ms.saturating_sub(self.clock.now_ms()) / 2);
        let load = move |services: &Services| {
            let loaded =
                leased.iter().filter_map(|it| services.delivery(&command.queue, it.clone(), limit).transpose());
            loaded.collect::<Result<_, _>>().map(|deliveries| v1::ReceiveResponse { deliveries })
        };
        if bytes <= ALLOWANCE_BYTES {
            let response = load(self)?;
            standing.confirm().await?;
            return Ok(Response::new(response));
        }
        let (services, (output, body)) = (self.clone(), Output::open(flow, standing));
        self.group.spawn_serving(async move {
            let admission = tokio::select! {
                admission = tokio::time::timeout(wait_max, output.flow.clone().admit(bytes)) => admission.ok(),
                () = output.chunks.closed() => None,
            };
            let Some(admission) = admission else {
                // The client has seen nothing. If this fails, the leases time out.
                let _ = services.propose(Command::Nack(give_back)).await;
                let reason =
                    format!("no delivery memory for {bytes} bytes within {wait_max:?}, half of the lease: retry later");
                return output.end(Err(crowded(reason))).await;
            };
            let sent = output.transfer(admission, || Ok(Some(encode(&[load(&services)?])))).await;
            output.end(sent).await;
        });
        Ok(encoded::response(v1::ReceiveResponse::default(), body))
    }

    /// Leases the first messages that become ready within `wait`, and keeps the queue from becoming idle until then.
    async fn wait_for_messages(
        &self,
        command: &Receive,
        queue: u64,
        wait: Duration,
    ) -> Result<Vec<Delivery>, RequestError> {
        let deadline = Instant::now() + wait;
        let mut waiter = self.hub.waiter(queue);
        let mut tenure = Tenure::current(&self.group.leadership);
        let mut renewal = self.renewal_interval(command, queue).await?;
        loop {
            // Every attempt restarts the idle TTL. The first one finds messages that arrived before the waiter was registered.
            let attempted = Instant::now();
            let (_, deliveries) = self.receive_now(command).await?;
            if !deliveries.is_empty() {
                waiter.wake_next();
                return Ok(deliveries);
            }
            if Instant::now() >= deadline {
                return Ok(Vec::new());
            }
            let next_attempt = renewal.map_or(deadline, |interval| deadline.min(attempted + interval));
            tokio::select! {
                has_changed = waiter.wait() => if has_changed {
                    renewal = self.renewal_interval(command, queue).await?;
                },
                () = tokio::time::sleep_until(next_attempt) => if renewal.is_none() {
                    return Ok(Vec::new());
                },
                () = tenure.ended() => return Err(ProposeError::NotLeader.into()),
            }
        }
    }

    /// Returns how often a waiting call must use the queue, or `None` without an idle TTL. Fails if the queue was deleted, even
    /// if a new one has its name.
    async fn renewal_interval(&self, command: &Receive, queue: u64) -> Result<Option<Duration>, RequestError> {
        let ttl_ms = self.group.read(Consistency::Stale, move |machine| machine.idle_ttl_ms(queue)).await?;
        let ttl_ms = ttl_ms.ok_or_else(|| Refusal::QueueNotFound { queue: command.queue.clone() })?;
        Ok((ttl_ms > 0).then(|| RENEWAL_INTERVAL_MIN.max(Duration::from_millis(ttl_ms) / RENEWALS_PER_IDLE_TTL)))
    }

    async fn receive_now(&self, command: &Receive) -> Result<(u64, Vec<Delivery>), RequestError> {
        let Reply::Received { queue, deliveries } = self.propose(Command::Receive(command.clone())).await? else {
            return Err(RequestError::UnexpectedReply);
        };
        deliveries.iter().for_each(|delivery| self.hub.delivered(delivery));
        Ok((queue, deliveries))
    }
}
