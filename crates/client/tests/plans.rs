//! Tests for settings, transactions, mutations and schedules against a scripted node.

use std::time::Duration;

use crate::fake::{FakeNode, long_timeouts};
use dwell_client::{
    BrowseOptions, Client, Consistency, Error, Filter, MessageState, MutationOutcome, PublishMessage, QueueSettings,
    Selection, Target, Transaction,
};
use dwell_proto::v1;
use futures::{StreamExt, TryStreamExt};
use tonic::Status;

async fn start() -> (FakeNode, Client) {
    let node = FakeNode::start().await;
    let client = Client::connect_with([&node.address], long_timeouts()).unwrap();
    (node, client)
}

#[tokio::test]
async fn an_update_names_the_settings_that_it_changes() {
    let (node, client) = start().await;
    client.update_queue("q", QueueSettings::default().paused(true).without_backoff()).await.unwrap();
    let update = node.script.lock().updates.remove(0);
    assert_eq!((update.queue.as_str(), update.settings.unwrap().paused), ("q", true));
    assert_eq!(update.fields, ["paused", "backoff"]);
}

#[tokio::test]
async fn default_nack_immediate_nack_and_reject_are_distinct() {
    let (node, client) = start().await;
    let received = client.receive("q", 1, Duration::ZERO).await.unwrap();
    received[0].nack(None).await.unwrap();
    received[0].nack(Some(Duration::ZERO)).await.unwrap();
    received[0].nack(Some(Duration::from_secs(1))).await.unwrap();
    received[0].reject().await.unwrap();
    let returned: Vec<_> =
        node.script.lock().returned.iter().map(|request| (request.delay_ms, request.reject)).collect();
    assert_eq!(returned, [(None, false), (Some(0), false), (Some(1000), false), (None, true)]);
}

#[tokio::test]
async fn transaction_retries_reuse_the_sequence_number() {
    let (node, client) = start().await;
    let received = client.receive("q", 1, Duration::ZERO).await.unwrap();
    node.script.lock().transact_answers.push_back(Status::unavailable("the leader is gone"));
    let transaction = || Transaction::new().ack(&received[0]).publish(PublishMessage::new("next", "body"));
    assert_eq!(client.transact(transaction()).await.unwrap().len(), 1);
    client.transact(transaction()).await.unwrap();
    node.script.lock().transact_answers.push_back(Status::failed_precondition("the lease is lost"));
    assert!(matches!(client.transact(transaction()).await, Err(Error::FailedPrecondition(_))));
    client.transact(transaction()).await.unwrap();

    let transactions = node.script.lock().transactions.clone();
    let leases = vec![v1::Lease { sequence: 1, token: 1 }];
    assert_eq!(transactions[0].acks, [v1::QueueLeases { queue: "q".into(), leases }]);
    assert_eq!(transactions[0], transactions[1]);
    let producers: Vec<_> = transactions.into_iter().map(|transaction| transaction.producer.unwrap()).collect();
    assert_eq!(producers.iter().map(|producer| producer.sequence).collect::<Vec<_>>(), [1, 1, 2, 3, 1]);
    assert_eq!(producers[3].producer_id, producers[0].producer_id);
    assert_ne!(producers[4].producer_id, producers[0].producer_id, "sequence number 3 may have been consumed");
}

#[tokio::test]
async fn a_retried_recall_is_in_doubt_if_its_sequence_number_is_rejected() {
    let (node, client) = start().await;
    let mutated = |outcome: MutationOutcome| v1::MutationResult { outcome: outcome.into(), ..Default::default() };
    let gone = vec![mutated(MutationOutcome::Gone)];
    let lost_answer = Err(Status::unavailable("the leader is gone"));
    let out_of_step = Err(v1::ErrorReason::SequenceGap.status(""));
    node.script.lock().recall_answers.extend([lost_answer.clone(), Ok(gone), lost_answer, out_of_step]);
    let recall = || client.recall(Target::sequences("q", [7]).revoke());
    assert_eq!(recall().await.unwrap().outcome(), MutationOutcome::Gone);
    assert!(matches!(recall().await, Err(Error::Unknown(_))));
    let target = node.script.lock().recalls[0].target.clone().unwrap();
    assert!(target.revoke && target.queue == "q");
}

#[tokio::test]
async fn recall_retries_reuse_the_sequence_number_unless_it_is_rejected() {
    let (node, client) = start().await;
    let mutated =
        |outcome: MutationOutcome| Ok(vec![v1::MutationResult { outcome: outcome.into(), ..Default::default() }]);
    let lost_answer = || Err(Status::unavailable("the leader is gone"));
    let out_of_step = Err(v1::ErrorReason::SequenceGap.status(""));
    let done = || mutated(MutationOutcome::Done);
    node.script.lock().recall_answers.extend([lost_answer(), done(), done(), out_of_step, lost_answer()]);
    node.script.lock().recall_answers.push_back(mutated(MutationOutcome::Recalled));
    for expected in [MutationOutcome::Done, MutationOutcome::Done, MutationOutcome::Recalled] {
        assert_eq!(client.recall(Target::sequences("q", [7])).await.unwrap().mutated[0].outcome, expected);
    }
    let recalls = node.script.lock().recalls.clone();
    let numbers: Vec<_> = recalls.iter().map(|recall| recall.producer.as_ref().map(|by| by.sequence)).collect();
    assert_eq!(numbers, [Some(1), Some(1), Some(2), Some(3), Some(1), Some(1)]);
}

#[tokio::test]
async fn a_mutation_by_filter_yields_its_steps_and_ends_after_the_last() {
    let (node, client) = start().await;
    let step = |examined, done| v1::MutationProgress {
        examined,
        mutated: examined / 2,
        done,
        matched: examined / 2,
        ..Default::default()
    };
    node.script.lock().steps = vec![Ok(step(2000, false)), Ok(step(3000, true))];
    let mut mutation_call = client.recall_matching(Selection::all("q")).await.unwrap();
    assert_eq!(mutation_call.next().await.unwrap().unwrap().examined, 2000);
    assert_eq!(mutation_call.finish().await.unwrap(), step(3000, true));

    node.script.lock().steps = vec![Ok(step(2000, false)), Err(Status::unavailable("the leader is gone"))];
    let mutation_call = client.recall_matching(Selection::all("q")).await.unwrap();
    assert!(matches!(mutation_call.finish().await, Err(Error::Unknown(_))));
    // If the stream closes before the server reports `done`, the recall is incomplete.
    node.script.lock().steps = vec![Ok(step(2000, false))];
    let mutation_call = client.recall_matching(Selection::all("q")).await.unwrap();
    assert!(matches!(mutation_call.finish().await, Err(Error::Unknown(_))));
}

#[tokio::test]
async fn a_mutation_by_filter_reports_that_it_was_retried() {
    let (node, client) = start().await;
    assert!(!client.recall_matching(Selection::all("q")).await.unwrap().was_retried());
    node.script.lock().unavailable = 1;
    assert!(client.recall_matching(Selection::all("q")).await.unwrap().was_retried());
}

#[tokio::test]
async fn a_browse_goes_through_all_pages() {
    let (node, client) = start().await;
    let client = client.with_consistency(Consistency::Stale);
    let messages = client.browse("q", MessageState::Ready, BrowseOptions::default());
    let sequences: Vec<_> = messages.map_ok(|message| message.handle.unwrap().sequence).try_collect().await.unwrap();
    assert_eq!(sequences, [1, 2, 3]);
    assert_eq!(node.script.lock().consistencies, vec![Some("stale".to_owned()); 2]);
}

#[tokio::test]
async fn dry_runs_and_filters_are_sent_in_their_own_fields() {
    let (node, client) = start().await;
    node.script.lock().steps = vec![Ok(v1::MutationProgress { done: true, ..Default::default() })];
    let filter = Filter::new().header("customer", "4");
    let selection = Selection::matching("q", filter.clone()).dry_run();
    client.recall_matching(selection).await.unwrap().finish().await.unwrap();
    let recall = node.script.lock().recalls_matching.remove(0);
    let counted = recall.selection.unwrap();
    assert_eq!((&counted.queue[..], counted.all, counted.dry_run), ("q", false, true));

    let options = BrowseOptions::default().filter(filter);
    client.browse_page("q", MessageState::Ready, &options, Default::default()).await.unwrap();
    let browse = node.script.lock().browses.remove(0);
    assert_eq!(browse.state(), MessageState::Ready);
    let filter = browse.filter.unwrap();
    assert_eq!(filter.headers, counted.filter.unwrap().headers);
    client.browse_page("q", MessageState::Ready, &BrowseOptions::default(), Default::default()).await.unwrap();
    let browse = node.script.lock().browses.remove(0);
    assert_eq!((browse.state(), browse.filter), (MessageState::Ready, None));
}

#[tokio::test]
async fn messages_by_id_fetches_all_pages() {
    let (_node, client) = start().await;
    let messages = client.messages_by_id("q", "m");
    let sequences: Vec<_> = messages.map_ok(|message| message.handle.unwrap().sequence).try_collect().await.unwrap();
    assert_eq!(sequences, [1, 2, 3]);
    let none: Vec<_> = client.messages_by_id("q", "nobody").collect().await;
    assert!(matches!(none[..], [Err(Error::NotFound(_))]), "{none:?}");
}

#[tokio::test]
async fn trigger_is_not_retried() {
    let (node, client) = start().await;
    node.script.lock().unavailable = 1;
    assert!(matches!(client.trigger_schedule("s").await, Err(Error::Unknown(_))));
    assert_eq!(node.script.lock().triggered, 1);
    client.trigger_schedule("s").await.unwrap();
}
