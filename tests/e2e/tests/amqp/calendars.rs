//! Queues and messages with a calendar.

use dwell_client::{CalendarDefinition, QueueSettings, WeeklyPeriod};
use dwell_test_support::environment::now_ms;

use super::*;

/// Declares the calendar `office`, which is either always open, or closed for at least the next two days.
pub async fn declare_office(client: &Client, version: u32, is_open: bool) {
    // 1970-01-01 was a Thursday, and Monday is 1.
    let in_three_days = i32::try_from((now_ms() / 86_400_000 + 6) % 7 + 1).unwrap();
    let days = if is_open { (1..=7).collect() } else { vec![in_three_days] };
    let weekly = vec![WeeklyPeriod { days, start: "00:00".into(), end: "24:00".into() }];
    let definition = CalendarDefinition { time_zone: "UTC".into(), weekly, ..Default::default() };
    client.declare_calendar("office", definition, version).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_queue_delivers_nothing_over_amqp_until_it_opens() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare_office(&client, 0, false).await;
    declare(&channel, "calls", &[]).await;
    client.update_queue("calls", QueueSettings::default().calendar("office".into())).await.unwrap();

    // An application that restarts must neither fail nor remove the calendar.
    declare(&channel, "calls", &[]).await;
    let mut consumer = consume(&channel, "calls", BasicConsumeOptions::default()).await;
    assert!(publish(&channel, "calls", "a", BasicProperties::default()).await);
    assert!(channel.basic_get("calls".into(), BasicGetOptions::default()).await.unwrap().is_none());
    assert_eq!(ready(&channel, "calls").await.unwrap(), 1);

    declare_office(&client, 1, true).await;
    let delivery = tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap().unwrap().unwrap();
    assert_eq!((delivery.data.as_slice(), delivery.redelivered), (&b"a"[..], false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_calendar_header_delays_a_message_and_an_unknown_calendar_closes_the_channel() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare_office(&client, 0, false).await;
    declare(&channel, "calls", &[]).await;
    let naming = |name: &str| BasicProperties::default().with_headers(table(&[("x-dwell-calendar", text(name))]));

    assert!(publish(&channel, "calls", "a", naming("office")).await);
    let confirm =
        channel.basic_publish("".into(), "calls".into(), BasicPublishOptions::default(), b"b", naming("shop")).await;
    let refused = confirm.unwrap().await.unwrap_err().to_string();
    assert!(refused.contains("NOT_FOUND") && refused.contains("shop"), "{refused}");

    let counts = client.queue_counts("calls").await.unwrap();
    assert_eq!((counts.scheduled, counts.ready), (1, 0));
}
