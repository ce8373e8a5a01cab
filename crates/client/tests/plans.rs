//! Settings, transactions, revisions and schedules against a scripted node.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod fake;

use std::time::Duration;

use dwell_client::{
    BrowseOptions, Client, Consistency, Error, Filter, MessageState, PublishMessage, QueueSettings, RevisionOutcome,
    Selection, Target, Transaction,
};
use dwell_proto::v1;
use fake::{FakeNode, patient};
use futures::{StreamExt, TryStreamExt};
use tonic::Status;

async fn start() -> (FakeNode, Client) {
    let node = FakeNode::start().await;
    let client = Client::connect_with([&node.address], patient()).unwrap();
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
async fn a_return_without_a_delay_is_told_from_one_at_once_and_from_a_rejection() {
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
async fn a_transaction_is_repeated_under_its_number_and_the_next_one_has_the_next() {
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
    assert_ne!(producers[4].producer_id, producers[0].producer_id, "whether 3 is used is not known");
}

#[tokio::test]
async fn a_recall_that_had_to_be_repeated_says_what_it_cannot_know() {
    let (node, client) = start().await;
    let revised = |outcome: v1::RevisionOutcome| v1::Revised { handle: None, outcome: outcome.into() };
    let gone = vec![revised(v1::RevisionOutcome::Gone)];
    let lost_answer = Err(Status::unavailable("the leader is gone"));
    node.script.lock().recall_answers.extend([Ok(gone.clone()), lost_answer, Ok(gone)]);
    for expected in [RevisionOutcome::Gone, RevisionOutcome::DoneOrGone] {
        let revision = client.recall(Target::sequences("q", [7]).revoke()).await.unwrap();
        assert_eq!(revision.revised[0].outcome, expected);
    }
    let target = node.script.lock().recalls[0].target.clone().unwrap();
    assert!(target.revoke && target.queue == "q");
}

#[tokio::test]
async fn a_recall_is_repeated_under_its_number_and_without_one_where_a_server_is_too_old_for_numbers() {
    let (node, client) = start().await;
    let revised = |outcome: v1::RevisionOutcome| Ok(vec![v1::Revised { handle: None, outcome: outcome.into() }]);
    let lost_answer = || Err(Status::unavailable("the leader is gone"));
    let too_old = Err(Status::failed_precondition("node 3 understands up to 4: upgrade it first"));
    let done = || revised(v1::RevisionOutcome::Done);
    node.script.lock().recall_answers.extend([lost_answer(), done(), done(), too_old, lost_answer()]);
    node.script.lock().recall_answers.push_back(revised(v1::RevisionOutcome::Recalled));
    for expected in [RevisionOutcome::Done, RevisionOutcome::Done, RevisionOutcome::DoneOrGone] {
        assert_eq!(client.recall(Target::sequences("q", [7])).await.unwrap().revised[0].outcome, expected);
    }
    let recalls = node.script.lock().recalls.clone();
    let numbers: Vec<_> = recalls.iter().map(|recall| recall.producer.as_ref().map(|by| by.sequence)).collect();
    assert_eq!(numbers, [Some(1), Some(1), Some(2), Some(3), None, None]);
}

#[tokio::test]
async fn a_revision_by_filter_yields_its_steps_and_ends_after_the_last() {
    let (node, client) = start().await;
    let step = |examined, done| v1::ReviseProgress {
        examined,
        revised: examined / 2,
        done,
        matched: examined / 2,
        ..Default::default()
    };
    node.script.lock().steps = vec![Ok(step(2000, false)), Ok(step(3000, true))];
    let mut revising = client.recall_matching(Selection::all("q")).await.unwrap();
    assert_eq!(revising.next().await.unwrap().unwrap().examined, 2000);
    assert_eq!(revising.finish().await.unwrap(), step(3000, true));

    node.script.lock().steps = vec![Ok(step(2000, false)), Err(Status::unavailable("the leader is gone"))];
    let revising = client.recall_matching(Selection::all("q")).await.unwrap();
    assert!(matches!(revising.finish().await, Err(Error::Unknown(_))));
    // Without a step that says so, it is not done.
    node.script.lock().steps = vec![Ok(step(2000, false))];
    let revising = client.recall_matching(Selection::all("q")).await.unwrap();
    assert!(matches!(revising.finish().await, Err(Error::Unknown(_))));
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
async fn a_server_too_old_for_a_dry_run_or_a_filter_would_refuse_it() {
    let (node, client) = start().await;
    node.script.lock().steps = vec![Ok(v1::ReviseProgress { done: true, ..Default::default() })];
    let filter = Filter::new().header("customer", "4");
    let selection = Selection::matching("q", filter.clone()).count_only();
    client.recall_matching(selection).await.unwrap().finish().await.unwrap();
    let recall = node.script.lock().recalls_matching.remove(0);
    // It would see no queue.
    assert_eq!(recall.selection, None);
    let counted = recall.count_only.unwrap();
    assert_eq!((&counted.queue[..], counted.all), ("q", false));

    let options = BrowseOptions::default().filter(filter);
    client.browse_page("q", MessageState::Ready, &options, Default::default()).await.unwrap();
    let browse = node.script.lock().browses.remove(0);
    // It would see no state.
    assert_eq!(browse.state, 0);
    let filter = browse.filter.unwrap();
    assert_eq!((filter.states, filter.headers), (vec![MessageState::Ready.into()], counted.filter.unwrap().headers));
    client.browse_page("q", MessageState::Ready, &BrowseOptions::default(), Default::default()).await.unwrap();
    let browse = node.script.lock().browses.remove(0);
    assert_eq!((browse.state(), browse.filter), (MessageState::Ready, None));
}

#[tokio::test]
async fn messages_with_an_id_of_their_own_are_all_found() {
    let (_node, client) = start().await;
    let messages = client.messages_by_id("q", "m");
    let sequences: Vec<_> = messages.map_ok(|message| message.handle.unwrap().sequence).try_collect().await.unwrap();
    assert_eq!(sequences, [1, 2, 3]);
    let none: Vec<_> = client.messages_by_id("q", "nobody").collect().await;
    assert!(matches!(none[..], [Err(Error::NotFound(_))]), "{none:?}");
}

#[tokio::test]
async fn a_trigger_is_not_repeated_by_itself() {
    let (node, client) = start().await;
    node.script.lock().unavailable = 1;
    assert!(matches!(client.trigger_schedule("s").await, Err(Error::Unknown(_))));
    assert_eq!(node.script.lock().triggered, 1);
    client.trigger_schedule("s").await.unwrap();
}
