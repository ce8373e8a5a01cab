//! Tests queue settings.

use dwell_proto::v1;
use tonic::Code;

use crate::api::cluster::{Client, bodies_of, client_of_a_follower, delayed, lease_of, message};

fn update(settings: v1::QueueSettings, fields: &[&str]) -> v1::UpdateQueueRequest {
    let fields = fields.iter().map(|field| (*field).to_owned()).collect();
    v1::UpdateQueueRequest { queue: "q".into(), settings: Some(settings), fields }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_changes_only_the_listed_settings() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let none = v1::QueueSettings::default;
    client.declare("q", v1::QueueSettings { attempts_max: 3, ..none() }).await;
    let settings = v1::QueueSettings { paused: true, attempts_max: 9, ..none() };
    client.queues.update_queue(update(settings, &["paused"])).await.unwrap();
    let shown = client.describe("q").await.settings.unwrap();
    assert_eq!((shown.paused, shown.attempts_max), (true, 3));
    assert_eq!((shown.priority_max, shown.dedupe_window_ms), (Some(255), 300_000));

    let fixed = client.queues.update_queue(update(none(), &["priority_max"])).await.unwrap_err();
    assert_eq!(fixed.code(), Code::FailedPrecondition);
    let unknown = client.queues.update_queue(update(none(), &["color"])).await.unwrap_err();
    assert_eq!(unknown.code(), Code::InvalidArgument);
    let nowhere = v1::UpdateQueueRequest { queue: "nowhere".into(), ..update(none(), &["paused"]) };
    assert_eq!(client.queues.update_queue(nowhere).await.unwrap_err().code(), Code::NotFound);

    // Redeclaring the queue with the settings that `describe` returned must succeed.
    let redeclare = v1::DeclareQueueRequest { queue: "q".into(), settings: Some(shown), ..Default::default() };
    assert!(!client.queues.declare_queue(redeclare).await.unwrap().into_inner().created);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_dead_letter_target_is_reported_until_it_exists() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let to = |queue: &str| v1::QueueSettings {
        dead_letter: Some(v1::DeadLetter { exchange: String::new(), routing_key: Some(queue.into()) }),
        ..Default::default()
    };
    let declare = v1::DeclareQueueRequest { queue: "q".into(), settings: Some(to("typo")), ..Default::default() };
    let declared = client.queues.declare_queue(declare).await.unwrap().into_inner();
    let expected =
        |queue| [format!("dead letters will be retained in this queue because queue `{queue}` does not exist")];
    assert_eq!((declared.created, &declared.warnings[..]), (true, &expected("typo")[..]));
    assert_eq!(client.describe("q").await.warnings, expected("typo"));

    let updated = client.queues.update_queue(update(to("dead"), &["dead_letter"])).await.unwrap().into_inner();
    assert_eq!(updated.warnings, expected("dead"));
    let list = client.queues.list_queues(v1::ListQueuesRequest::default()).await.unwrap().into_inner();
    assert_eq!(list.queues[0].warnings, expected("dead"));
    client.declare("dead", v1::QueueSettings::default()).await;
    assert_eq!(client.describe("q").await.warnings, Vec::<String>::new());
}

/// Declares the queue `q` with the dead-letter queue `dead`, which does not exist.
async fn declare_with_missing_target(client: &mut Client) {
    let dead_letter = Some(v1::DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    client.declare("q", v1::QueueSettings { dead_letter, ..Default::default() }).await;
}

async fn publish_and_reject(client: &mut Client) {
    client.publish(vec![message("q", "poison")]).await.unwrap();
    let leases = client.receive("q", 1).await.iter().map(lease_of).collect();
    let nack = v1::NackRequest { queue: "q".into(), leases, reject: true, ..Default::default() };
    client.messages.nack(nack).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unroutable_dead_letter_is_retained_until_its_target_exists() {
    let (_cluster, mut client) = client_of_a_follower().await;
    declare_with_missing_target(&mut client).await;
    publish_and_reject(&mut client).await;
    let counts = client.describe("q").await.counts.unwrap();
    assert_eq!((counts.ready, counts.leased, counts.retained), (0, 0, 1));
    let state = v1::MessageState::Retained.into();
    let browse = v1::BrowseMessagesRequest { queue: "q".into(), state, ..Default::default() };
    let page = client.inventory.browse_messages(browse).await.unwrap().into_inner();
    assert_eq!(page.messages.iter().map(|stored| stored.state).collect::<Vec<_>>(), [state]);

    client.declare("dead", v1::QueueSettings::default()).await;
    let letters = client.receive("dead", 1).await;
    assert_eq!(bodies_of(&letters), [b"poison"]);
    assert_eq!((letters[0].deaths[0].reason(), letters[0].deaths[0].count), (v1::DeathReason::Rejected, 1));
    let queue = client.describe("q").await;
    let totals = queue.totals.unwrap();
    assert_eq!((queue.counts.unwrap().retained, totals.dead_lettered, totals.dead_letters_lost), (0, 1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_at_most_once_strategy_drops_an_unroutable_dead_letter() {
    let (_cluster, mut client) = client_of_a_follower().await;
    declare_with_missing_target(&mut client).await;
    let dead_letter_strategy = v1::DeadLetterStrategy::AtMostOnce.into();
    let request = update(v1::QueueSettings { dead_letter_strategy, ..Default::default() }, &["dead_letter_strategy"]);
    let updated = client.queues.update_queue(request).await.unwrap().into_inner();
    assert_eq!(updated.warnings, ["dead letters will be lost because queue `dead` does not exist"]);
    publish_and_reject(&mut client).await;
    let queue = client.describe("q").await;
    assert_eq!((queue.counts.unwrap().retained, queue.totals.unwrap().dead_letters_lost), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_rejects_messages_and_counts_them() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings { messages_max: 1, ..Default::default() }).await;
    let results = client.publish(vec![message("q", "in"), message("q", "out")]).await.unwrap();
    assert_eq!(results[0].outcome(), v1::PublishOutcome::Stored);
    assert_eq!((results[1].outcome(), &*results[1].rejected_by), (v1::PublishOutcome::Rejected, "q"));
    let totals = client.describe("q").await.totals.unwrap();
    assert_eq!((totals.published, totals.refused), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delay_of_0_overrides_the_queues_default_delay() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings { default_delay_ms: 3_600_000, ..Default::default() }).await;
    client.publish(vec![message("q", "later"), delayed("q", 0)]).await.unwrap();
    assert_eq!(bodies_of(&client.receive("q", 10).await), [b"delayed"]);
    assert_eq!(client.describe("q").await.counts.unwrap().scheduled, 1);
}
