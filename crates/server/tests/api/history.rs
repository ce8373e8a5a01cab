//! Tests of `Inventory.GetHistory`.

use dwell_proto::v1;
use dwell_proto::v1::ConflictAction::{Keep, Replace};
use dwell_proto::v1::HistoryEventKind::{Acknowledged, Delivered, Failed, Published};
use tonic::Code;

use crate::api::cluster::{Client, client_with_queue, lease_of, upsert};

async fn history(client: &mut Client, queue: &str, id: &str, sequence: u64) -> Result<v1::GetHistoryResponse, Code> {
    let request = v1::GetHistoryRequest { queue: queue.into(), message_id: id.into(), sequence };
    client.inventory.get_history(request).await.map(tonic::Response::into_inner).map_err(|status| status.code())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_of_a_removed_message_is_found_by_id_or_sequence() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings::default()).await;
    client.publish(vec![upsert(Keep, "a", 0)]).await.unwrap();
    let lease = lease_of(&client.receive("q", 1).await[0]);
    let nack =
        v1::NackRequest { queue: "q".into(), leases: vec![lease], error: "smtp 550".into(), ..Default::default() };
    client.messages.nack(nack).await.unwrap();
    let retried = client.receive("q", 1).await;
    client.ack("q", &retried[0]).await;

    let found = history(&mut client, "q", "m", 0).await.unwrap();
    let kinds: Vec<_> = found.events.iter().map(v1::HistoryEvent::kind).collect();
    assert_eq!(kinds, [Published, Delivered, Failed, Delivered, Acknowledged]);
    assert_eq!((found.events[2].attempt, found.events[2].error.as_str()), (1, "smtp 550"));
    assert!(found.enabled && found.complete && !found.truncated, "{found:?}");
    assert_eq!(history(&mut client, "q", "", lease.sequence).await.unwrap().events, found.events);
    assert!(client.describe("q").await.history_bytes > 0);

    assert_eq!(history(&mut client, "q", "other", 0).await.unwrap().events, []);
    assert_eq!(history(&mut client, "missing", "m", 0).await, Err(Code::NotFound));
    assert_eq!(history(&mut client, "q", "", 0).await, Err(Code::InvalidArgument));
    assert_eq!(history(&mut client, "q", "m", 1).await, Err(Code::InvalidArgument));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_history_is_truncated_to_its_newest_events() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings::default()).await;
    client.publish(vec![upsert(Replace, "a", 0); 600]).await.unwrap();
    client.receive("q", 1).await;
    let found = history(&mut client, "q", "m", 0).await.unwrap();
    assert_eq!((found.events.len(), found.truncated), (1000, true));
    assert_eq!(found.events[999].kind(), Delivered);
}
