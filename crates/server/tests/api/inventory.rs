//! Tests of the RPCs that modify, browse and forecast stored messages.

use std::time::{SystemTime, UNIX_EPOCH};

use dwell_proto::v1;
use dwell_proto::v1::target::By;
use tonic::Code;

use crate::api::cluster::{Client, bodies_of, client_of_a_follower, delayed, lease_of, message};

const HOUR_MS: i64 = 60 * 60 * 1000;

fn named(sequences: Vec<u64>) -> Option<v1::Target> {
    let by = Some(By::Sequences(v1::Sequences { sequences }));
    Some(v1::Target { queue: "q".into(), by, ..Default::default() })
}

fn outcomes(response: &v1::MutationResponse) -> Vec<v1::MutationOutcome> {
    response.mutated.iter().map(v1::MutationResult::outcome).collect()
}

fn sequence_of(result: &v1::PublishResult) -> u64 {
    result.handle.as_ref().unwrap().sequence
}

fn all_of(queue: &str) -> Option<v1::Selection> {
    Some(v1::Selection { queue: queue.into(), all: true, ..Default::default() })
}

fn of_customer(number: &str) -> v1::Filter {
    v1::Filter { headers: [("customer".to_owned(), number.to_owned())].into(), ..Default::default() }
}

/// Returns a message that is due in `hours` and has a `customer` header and a message ID.
fn reminder(hours: i64, customer: &str, message_id: &str) -> v1::PublishMessage {
    let headers = of_customer(customer).headers;
    let content = v1::Message { headers, message_id: message_id.into(), body: "remember".into(), ..Default::default() };
    v1::PublishMessage { message: Some(content), ..delayed("q", hours * HOUR_MS) }
}

async fn progress_of(stream: tonic::Streaming<v1::MutationProgress>) -> Vec<v1::MutationProgress> {
    let mut stream = stream;
    let mut progress = Vec::new();
    while let Some(step) = stream.message().await.unwrap() {
        progress.push(step);
    }
    progress
}

#[tokio::test(flavor = "multi_thread")]
async fn recall_reschedule_and_expire_report_the_outcome_of_each_message() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let results = client.publish(vec![message("q", "leased"), delayed("q", HOUR_MS), delayed("q", HOUR_MS)]).await;
    let sequences: Vec<u64> = results.unwrap().iter().map(sequence_of).collect();
    let held = client.receive("q", 1).await;

    let target = named(vec![sequences[0], sequences[1], u64::MAX]);
    let recall = v1::RecallRequest { target, ..Default::default() };
    let answers = client.inventory.recall(recall.clone()).await.unwrap().into_inner();
    use v1::MutationOutcome::{Done, Leased, Recalled, Revoked, Unknown};
    assert_eq!(outcomes(&answers), [Leased, Done, Unknown]);
    let answers = client.inventory.recall(recall).await.unwrap().into_inner();
    assert_eq!(outcomes(&answers), [Leased, Recalled, Unknown]);

    let time = Some(v1::NewTime { visible: Some(v1::new_time::Visible::DelayMs(0)), calendar: None });
    let reschedule = v1::RescheduleRequest { target: named(vec![sequences[2]]), time, ..Default::default() };
    assert_eq!(outcomes(&client.inventory.reschedule(reschedule).await.unwrap().into_inner()), [Done]);
    assert_eq!(client.receive("q", 1).await[0].handle.as_ref().unwrap().sequence, sequences[2]);

    let revoke = v1::Target { revoke: true, ..named(vec![sequences[0]]).unwrap() };
    let expire = v1::ExpireNowRequest { target: Some(revoke), ..Default::default() };
    assert_eq!(outcomes(&client.inventory.expire_now(expire).await.unwrap().into_inner()), [Revoked]);
    let leases = vec![lease_of(&held[0])];
    let ack = v1::AckRequest { queue: "q".into(), leases: leases.clone() };
    assert_eq!(client.messages.ack(ack).await.unwrap().into_inner().lost, leases);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_can_be_recalled_by_message_id() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let with_id = |id: &str| {
        let content = v1::Message { message_id: id.into(), ..Default::default() };
        v1::PublishMessage { message: Some(content), ..delayed("q", HOUR_MS) }
    };
    client.publish(vec![with_id("a"), with_id("b"), with_id("a")]).await.unwrap();
    let target = v1::Target { queue: "q".into(), by: Some(By::MessageId("a".into())), ..Default::default() };
    let recall = v1::RecallRequest { target: Some(target), ..Default::default() };
    let answers = client.inventory.recall(recall).await.unwrap().into_inner();
    assert_eq!((outcomes(&answers), answers.has_more), (vec![v1::MutationOutcome::Done; 2], false));
    assert_eq!(client.describe("q").await.counts.unwrap().scheduled, 1);
}

fn by_id(id: &str) -> Option<v1::Target> {
    Some(v1::Target { queue: "q".into(), by: Some(By::MessageId(id.into())), ..Default::default() })
}

fn number(sequence: u64) -> Option<v1::ProducerSequence> {
    Some(v1::ProducerSequence { producer_id: "shop".into(), sequence, ..Default::default() })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recall_with_a_producer_sequence_is_idempotent() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let content = v1::Message { message_id: "a".into(), ..Default::default() };
    let timer = v1::PublishMessage { message: Some(content), dedupe_id: "a".into(), ..delayed("q", HOUR_MS) };
    client.publish(vec![timer.clone()]).await.unwrap();
    let recall = |id, producer| v1::RecallRequest { target: by_id(id), producer };
    use v1::MutationOutcome::{Done, Recalled, Unknown};
    for is_repeated in [false, true] {
        let answer = client.inventory.recall(recall("a", number(1))).await.unwrap().into_inner();
        assert_eq!((outcomes(&answer), answer.duplicate), (vec![Done], is_repeated));
    }
    let refused = client.inventory.recall(recall("b", number(1))).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{}", refused.message());
    let answer = client.inventory.recall(recall("a", number(2))).await.unwrap().into_inner();
    assert_eq!((outcomes(&answer), answer.duplicate), (vec![Recalled], false));
    assert!(answer.mutated[0].handle.is_some());
    // The response has an entry even if no message matches.
    let answer = client.inventory.recall(recall("b", None)).await.unwrap().into_inner();
    assert_eq!((outcomes(&answer), &answer.mutated[0].handle), (vec![Unknown], &None));

    // A recall releases the dedupe ID for reuse.
    let again = client.publish(vec![timer]).await.unwrap();
    assert_eq!(again[0].outcome(), v1::PublishOutcome::Stored);
    assert_eq!(client.describe("q").await.counts.unwrap().scheduled, 1);
    let expire = v1::ExpireNowRequest { target: by_id("a"), producer: number(3) };
    for is_repeated in [false, true] {
        let answer = client.inventory.expire_now(expire.clone()).await.unwrap().into_inner();
        assert_eq!((outcomes(&answer), answer.duplicate), (vec![Done], is_repeated));
    }
}

async fn publish_many(client: &mut Client, count: usize) {
    for _ in 0..count / 1000 {
        client.publish(vec![delayed("q", HOUR_MS); 1000]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_mutations_run_in_steps_and_report_progress() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    publish_many(&mut client, 5000).await;
    let selection = all_of("q");

    let time = Some(v1::NewTime { visible: Some(v1::new_time::Visible::DelayMs(2 * HOUR_MS)), calendar: None });
    let reschedule = v1::RescheduleMatchingRequest { selection: selection.clone(), time };
    let stream = client.inventory.reschedule_matching(reschedule).await.unwrap().into_inner();
    let progress = progress_of(stream).await;
    let last = progress.last().unwrap();
    assert_eq!((last.mutated, last.done), (5000, true), "{progress:?}");

    let recall = v1::RecallMatchingRequest { selection };
    let stream = client.inventory.recall_matching(recall).await.unwrap().into_inner();
    let progress = progress_of(stream).await;
    assert!(progress.len() >= 3 && progress.is_sorted_by_key(|step| step.mutated), "{progress:?}");
    let (last, before) = progress.split_last().unwrap();
    assert!(before.iter().all(|step| !step.done) && last.done);
    assert_eq!((last.mutated, last.leased), (5000, 0));
    assert_eq!(client.describe("q").await.counts.unwrap(), v1::QueueCounts::default());

    let selection = all_of("nowhere");
    let expire = v1::ExpireMatchingRequest { selection };
    let mut stream = client.inventory.expire_matching(expire).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn rescheduling_reports_unchanged_messages() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let begin_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64 + HOUR_MS;
    let due = |second: i64| {
        let visible = Some(v1::timing::Visible::DueAtMs(begin_ms + second * 1000));
        v1::PublishMessage { timing: Some(v1::Timing { visible, ..Default::default() }), ..message("q", "later") }
    };
    client.publish((0..400).map(due).collect()).await.unwrap();
    let reschedule = async |client: &mut Client, visible| {
        let selection = all_of("q");
        let time = Some(v1::NewTime { visible: Some(visible), calendar: None });
        let request = v1::RescheduleMatchingRequest { selection, time };
        let stream = client.inventory.reschedule_matching(request).await.unwrap().into_inner();
        let last = progress_of(stream).await.pop().unwrap();
        (last.mutated, last.unchanged, last.matched)
    };
    use v1::new_time::Visible::{DelayMs, DueAtMs};
    let time = DueAtMs(begin_ms + 7000);
    assert_eq!(reschedule(&mut client, time).await, (399, 1, 399), "one message already has that due time");
    assert_eq!(reschedule(&mut client, time).await, (0, 400, 0), "a retry should change nothing");
    assert_eq!(reschedule(&mut client, DelayMs(0)).await, (400, 0, 400));
    assert_eq!(reschedule(&mut client, DelayMs(0)).await, (0, 400, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_filter_does_not_empty_the_queue() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.publish(vec![reminder(1, "4", "a"), reminder(2, "5", "b"), message("q", "now")]).await.unwrap();
    let before = client.describe("q").await;
    let time = Some(v1::NewTime { visible: Some(v1::new_time::Visible::DelayMs(0)), calendar: None });
    // An empty header map does not count as a filter condition, because protobuf encodes it like an absent map.
    for filter in [None, Some(v1::Filter::default()), Some(v1::Filter { states: vec![1, 2, 3], ..Default::default() })]
    {
        let selection = Some(v1::Selection { queue: "q".into(), filter, revoke: true, ..Default::default() });
        let recall = v1::RecallMatchingRequest { selection: selection.clone() };
        let reschedule = v1::RescheduleMatchingRequest { selection: selection.clone(), time: time.clone() };
        let expire = v1::ExpireMatchingRequest { selection };
        for refused in [
            client.inventory.recall_matching(recall).await.unwrap_err(),
            client.inventory.reschedule_matching(reschedule).await.unwrap_err(),
            client.inventory.expire_matching(expire).await.unwrap_err(),
        ] {
            assert_eq!(refused.code(), Code::InvalidArgument);
            let mentions = |word: &str| refused.message().contains(word);
            assert!(mentions("`selection.filter`") && mentions("`all`"), "{}", refused.message());
        }
    }
    // A selection with both `all` and a filter is ambiguous, so it is rejected too.
    let both = v1::Selection { filter: Some(of_customer("4")), ..all_of("q").unwrap() };
    let recall = v1::RecallMatchingRequest { selection: Some(both) };
    let refused = client.inventory.recall_matching(recall).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("`selection.all`"), "{}", refused.message());
    let after = client.describe("q").await;
    assert_eq!((after.counts, after.totals), (before.counts, before.totals));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_counts_matches_without_changing_them() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    publish_many(&mut client, 3000).await;
    let leased = v1::PublishMessage { timing: None, ..reminder(1, "4", "a") };
    client.publish(vec![reminder(1, "4", "a"), reminder(2, "4", "b"), reminder(2, "5", "c"), leased]).await.unwrap();
    client.receive("q", 1).await;
    let before = client.describe("q").await;

    let selection = Some(v1::Selection { queue: "q".into(), filter: Some(of_customer("4")), ..Default::default() });
    let count =
        v1::RecallMatchingRequest { selection: selection.clone().map(|it| v1::Selection { dry_run: true, ..it }) };
    let stream = client.inventory.recall_matching(count).await.unwrap().into_inner();
    let counted = progress_of(stream).await;
    assert!(counted.len() >= 2 && counted.is_sorted_by_key(|step| step.examined), "{counted:?}");
    let counted = counted.last().unwrap().clone();
    let expected =
        v1::MutationProgress { examined: 3004, leased: 1, skipped: 1, done: true, matched: 3, ..Default::default() };
    assert_eq!(counted, expected);
    let after = client.describe("q").await;
    assert_eq!((after.counts, after.totals), (before.counts, before.totals));

    let recall = v1::RecallMatchingRequest { selection };
    let stream = client.inventory.recall_matching(recall).await.unwrap().into_inner();
    assert_eq!(progress_of(stream).await.pop().unwrap(), v1::MutationProgress { mutated: 2, ..expected });

    let selection = all_of("nowhere").map(|it| v1::Selection { dry_run: true, ..it });
    let count = v1::ExpireMatchingRequest { selection };
    let mut stream = client.inventory.expire_matching(count).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_retried_and_other_messages_are_moved() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let to = v1::DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) };
    for queue in ["dead", "spare"] {
        client.declare(queue, v1::QueueSettings::default()).await;
    }
    client.declare("q", v1::QueueSettings { dead_letter: Some(to), ..Default::default() }).await;
    client.publish(vec![message("q", "a"), message("q", "b"), message("dead", "by hand")]).await.unwrap();
    let leases = client.receive("q", 2).await.iter().map(lease_of).collect();
    let nack = v1::NackRequest { queue: "q".into(), leases, reject: true, ..Default::default() };
    client.messages.nack(nack).await.unwrap();

    let count = v1::RetryMatchingRequest { selection: all_of("dead").map(|it| v1::Selection { dry_run: true, ..it }) };
    let stream = client.inventory.retry_matching(count).await.unwrap().into_inner();
    let counted = progress_of(stream).await.pop().unwrap();
    let expected = v1::MutationProgress { examined: 3, matched: 2, done: true, ..Default::default() };
    assert_eq!(counted, expected);

    let back = v1::RetryMatchingRequest { selection: all_of("dead") };
    let stream = client.inventory.retry_matching(back).await.unwrap().into_inner();
    assert_eq!(progress_of(stream).await.pop().unwrap(), v1::MutationProgress { mutated: 2, ..expected });
    let again = client.receive("q", 3).await;
    assert_eq!(bodies_of(&again), [b"a", b"b"]);
    assert_eq!((again[0].attempt, &*again[0].deaths[0].queue), (1, "q"));

    let elsewhere = v1::MoveMatchingRequest { selection: all_of("dead"), to_queue: "spare".into() };
    let stream = client.inventory.move_matching(elsewhere.clone()).await.unwrap().into_inner();
    assert_eq!(progress_of(stream).await.last().unwrap().mutated, 1);
    assert_eq!(bodies_of(&client.receive("spare", 3).await), [b"by hand"]);
    let nowhere = v1::MoveMatchingRequest { to_queue: "nowhere".into(), ..elsewhere };
    let mut stream = client.inventory.move_matching(nowhere).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_mutation_stops_when_its_client_disconnects() {
    let (_cluster, mut client) = client_of_a_follower().await;
    // On a slow host, the recall can finish before the node detects the disconnect, so try several times.
    for _ in 0..5 {
        client.declare("q", v1::QueueSettings::default()).await;
        publish_many(&mut client, 50_000).await;
        let recall = v1::RecallMatchingRequest { selection: all_of("q") };
        let mut stream = client.inventory.recall_matching(recall).await.unwrap().into_inner();
        stream.message().await.unwrap().unwrap();
        drop(stream);
        // If the bulk recall is still running, these publishes give it time to finish. It needs 25 batches, and one
        // batch runs per publish.
        for _ in 0..100 {
            client.publish(vec![message("q", "in between")]).await.unwrap();
        }
        if client.describe("q").await.counts.unwrap().scheduled > 0 {
            return;
        }
    }
    panic!("all messages were recalled although the client disconnected after the first step");
}

#[tokio::test(flavor = "multi_thread")]
async fn get_and_browse_do_not_lease_messages() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let results = client.publish(vec![delayed("q", HOUR_MS), delayed("q", 2 * HOUR_MS), message("q", "now")]).await;
    let sequences: Vec<u64> = results.unwrap().iter().map(sequence_of).collect();

    let get = |sequence| v1::GetMessageRequest { queue: "q".into(), sequence, ..Default::default() };
    let found = client.inventory.get_message(get(sequences[0])).await.unwrap().into_inner().message.unwrap();
    assert_eq!((found.state(), found.body_bytes), (v1::MessageState::Scheduled, 7));
    assert_eq!(&found.message.unwrap().body[..], b"delayed");
    assert_eq!(&*found.routing_key, "q");
    let gone = client.inventory.get_message(get(u64::MAX)).await.unwrap_err();
    assert_eq!(gone.code(), Code::NotFound);

    let browse = |page_token| v1::BrowseMessagesRequest {
        queue: "q".into(),
        state: v1::MessageState::Scheduled.into(),
        page_size: 1,
        page_token,
        ..Default::default()
    };
    let page = client.inventory.browse_messages(browse(Default::default())).await.unwrap().into_inner();
    assert_eq!(page.messages[0].handle.as_ref().unwrap().sequence, sequences[0]);
    assert!(page.messages[0].message.as_ref().unwrap().body.is_empty());
    let page = client.inventory.browse_messages(browse(page.next_page_token)).await.unwrap().into_inner();
    assert_eq!(page.messages[0].handle.as_ref().unwrap().sequence, sequences[1]);
    assert!(page.next_page_token.is_empty());
    let strange = client.inventory.browse_messages(browse("strange".into())).await.unwrap_err();
    assert_eq!(strange.code(), Code::InvalidArgument);
    assert_eq!(client.describe("q").await.totals.unwrap().delivered, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_found_by_filter_and_by_message_id() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    publish_many(&mut client, 5000).await;
    let stored =
        client.publish(vec![reminder(3, "4", "a"), reminder(4, "5", "b"), reminder(5, "4", "a")]).await.unwrap();
    let first = stored[0].handle.as_ref().unwrap().sequence;

    let mut request = v1::BrowseMessagesRequest {
        queue: "q".into(),
        state: v1::MessageState::Scheduled.into(),
        filter: Some(of_customer("4")),
        ..Default::default()
    };
    let mut pages = 0;
    let mut found = Vec::new();
    loop {
        let page = client.inventory.browse_messages(request.clone()).await.unwrap().into_inner();
        pages += 1;
        request.page_token = page.next_page_token;
        found.extend(page.messages);
        if request.page_token.is_empty() {
            break;
        }
    }
    let sequences: Vec<u64> = found.iter().map(|stored| stored.handle.as_ref().unwrap().sequence).collect();
    assert_eq!((pages, &sequences[..]), (3, &[first, first + 2][..]));

    let get = |message_id: &str, after| v1::GetMessageRequest {
        queue: "q".into(),
        message_id: message_id.into(),
        after,
        ..Default::default()
    };
    let got = client.inventory.get_message(get("a", 0)).await.unwrap().into_inner();
    assert_eq!((got.additional.len(), got.has_more), (1, false));
    let bodies = [got.message.as_ref().unwrap(), &got.additional[0]].map(|stored| stored.message.clone().unwrap().body);
    assert_eq!(bodies, ["remember", "remember"]);
    let second = client.inventory.get_message(get("a", first)).await.unwrap().into_inner();
    assert_eq!((second.message.as_ref(), second.additional.len()), (Some(&got.additional[0]), 0));
    let gone = client.inventory.get_message(get("nobody", 0)).await.unwrap_err();
    assert_eq!(gone.code(), Code::NotFound);
    assert!(gone.message().contains("`nobody`"), "{}", gone.message());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forecast_counts_messages_by_due_time() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.publish(vec![delayed("q", HOUR_MS), delayed("q", 3 * HOUR_MS), message("q", "now")]).await.unwrap();
    let horizons_ms = vec![2 * HOUR_MS, 4 * HOUR_MS];
    let request = v1::ForecastRequest { queue: "q".into(), horizons_ms };
    let forecast = client.inventory.forecast(request).await.unwrap().into_inner();
    let counts = forecast.counts.unwrap();
    assert_eq!((counts.scheduled, counts.ready), (2, 1));
    let due: Vec<(u64, bool)> = forecast.due.iter().map(|due| (due.messages, due.exact)).collect();
    assert_eq!(due, [(1, true), (2, true)]);
    let request = v1::ForecastRequest { queue: "nowhere".into(), ..Default::default() };
    assert_eq!(client.inventory.forecast(request).await.unwrap_err().code(), Code::NotFound);
}
