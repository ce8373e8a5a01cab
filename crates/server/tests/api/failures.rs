//! Tests of `Inventory.GetJobHistory` and `Inventory.ListErrorGroups`.

use dwell_proto::v1::{self, HistoryEventKind, HistoryGap};
use futures::TryStreamExt as _;
use tonic::Code;

use crate::api::cluster::{Client, client_with_queue, lease_of, message, upsert};

fn dead_lettering(attempts_max: u32) -> v1::QueueSettings {
    let dead_letter = Some(v1::DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    v1::QueueSettings { attempts_max, dead_letter, ..Default::default() }
}

/// Fails the next delivery of `q`, and returns its sequence number.
async fn fail(client: &mut Client, error: &str) -> u64 {
    let lease = lease_of(&client.receive("q", 1).await[0]);
    let [queue, error, stack_trace, worker] = ["q", error, "at charge", "w:1"].map(String::from);
    let nack = v1::NackRequest { queue, leases: vec![lease], error, stack_trace, worker, ..Default::default() };
    client.messages.nack(nack).await.unwrap();
    lease.sequence
}

async fn stages(client: &mut Client, queue: &str, sequence: u64, id: &str) -> Vec<v1::JobStage> {
    let request = v1::GetJobHistoryRequest { queue: queue.into(), sequence, message_id: id.into() };
    client.inventory.get_job_history(request).await.unwrap().into_inner().stages
}

async fn groups(client: &mut Client) -> Vec<v1::ErrorGroup> {
    let responses = client.inventory.list_error_groups(v1::ListErrorGroupsRequest::default()).await.unwrap();
    responses.into_inner().try_collect::<Vec<_>>().await.unwrap().pop().unwrap().groups
}

async fn retry(client: &mut Client, queue: &str, group: &str) -> Result<u64, Code> {
    let filter = Some(v1::Filter { error_group: Some(group.into()), ..Default::default() });
    let selection = Some(v1::Selection { queue: queue.into(), filter, ..Default::default() });
    let responses = client.inventory.retry_matching(v1::RetryMatchingRequest { selection });
    let responses = responses.await.map_err(|status| status.code())?.into_inner();
    Ok(responses.try_collect::<Vec<_>>().await.unwrap().pop().unwrap().mutated)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_stage_of_a_job_without_an_id_leads_to_all_its_attempts() {
    let (_cluster, mut client) = client_with_queue(dead_lettering(2)).await;
    client.declare("dead", v1::QueueSettings::default()).await;
    client.publish(vec![message("q", "job")]).await.unwrap();
    fail(&mut client, "first").await;
    let sequence = fail(&mut client, "second").await;
    let latest = groups(&mut client).await.remove(0).latest.unwrap();
    assert_eq!((latest.attempts, retry(&mut client, "dead", &latest.error_group).await), (2, Ok(1)));
    fail(&mut client, "third").await;
    let last = client.receive("q", 1).await;
    client.ack("q", &last[0]).await;

    let all = stages(&mut client, "q", sequence, "").await;
    let failures = all.iter().flat_map(|stage| &stage.events).filter(|it| it.kind() == HistoryEventKind::Failed);
    let failures: Vec<_> = failures.map(|it| [&it.error, &it.stack_trace, &it.worker].map(String::as_str)).collect();
    assert_eq!(failures, ["first", "second", "third"].map(|error| [error, "at charge", "w:1"]));
    assert_eq!(all[2].events.last().unwrap().kind(), HistoryEventKind::Acknowledged);
    for handle in all.iter().flat_map(|stage| &stage.handle) {
        assert_eq!(stages(&mut client, &handle.queue, handle.sequence, "").await, all);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_history_says_why_attempts_are_missing() {
    let history = Some(v1::HistorySettings { disabled: true, ..Default::default() });
    let (_cluster, mut client) = client_with_queue(dead_lettering(1)).await;
    client.declare("dead", v1::QueueSettings { history, ..Default::default() }).await;
    client.publish(vec![upsert(v1::ConflictAction::Keep, "job", 0)]).await.unwrap();
    fail(&mut client, "boom").await;
    let gaps = |stages: &[v1::JobStage]| stages.iter().map(v1::JobStage::gap).collect::<Vec<_>>();
    assert_eq!(gaps(&stages(&mut client, "dead", 0, "m").await), [HistoryGap::Unspecified, HistoryGap::Disabled]);

    client.queues.delete_queue(v1::DeleteQueueRequest { queue: "q".into(), ..Default::default() }).await.unwrap();
    let rest = stages(&mut client, "dead", 0, "m").await;
    assert_eq!(gaps(&rest), [HistoryGap::QueueDeleted, HistoryGap::Disabled]);
    assert_eq!(rest[1].last_failure.as_ref().unwrap().error, "boom");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_of_failed_messages_is_retried_by_its_id_alone() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings { attempts_max: 1, ..Default::default() }).await;
    for error in ["order 1 declined", "order 22 declined", "no such order"] {
        client.publish(vec![message("q", "job")]).await.unwrap();
        fail(&mut client, error).await;
    }
    let largest = groups(&mut client).await.remove(0);
    assert_eq!(retry(&mut client, "q", "").await, Err(Code::InvalidArgument));
    assert_eq!(retry(&mut client, "q", &largest.latest.unwrap().error_group).await, Ok(2));
}
