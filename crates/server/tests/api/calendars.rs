//! Tests calendars.

use dwell_proto::v1;
use dwell_proto::v1::calendars_client::CalendarsClient;
use dwell_proto::v1::inventory_client::InventoryClient;
use dwell_proto::v1::messages_client::MessagesClient;
use tonic::Code;

use crate::api::cluster::client_of_a_follower;

const HOUR_MS: i64 = 3_600_000;

fn daily(start: &str) -> v1::CalendarDefinition {
    let weekly = vec![v1::WeeklyPeriod { days: (1..=7).collect(), start: start.into(), end: "17:00".into() }];
    v1::CalendarDefinition { time_zone: "UTC".into(), weekly, ..Default::default() }
}

fn declare(definition: v1::CalendarDefinition, version: u32) -> v1::DeclareCalendarRequest {
    v1::DeclareCalendarRequest { calendar: "office".into(), definition: Some(definition), version }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_calendar_has_versions_and_cannot_be_deleted_while_a_queue_uses_it() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let mut calendars = CalendarsClient::new(client.channel.clone());
    assert!(calendars.declare_calendar(declare(daily("09:00"), 0)).await.unwrap().into_inner().created);
    assert_eq!(calendars.declare_calendar(declare(daily("10:00"), 0)).await.unwrap_err().code(), Code::AlreadyExists);

    let outdated = v1::CalendarDefinition { last_year_covered: 2020, ..daily("10:00") };
    let updated = calendars.declare_calendar(declare(outdated.clone(), 1)).await.unwrap().into_inner();
    assert!(updated.updated && updated.warnings[0].contains("2020"), "{updated:?}");
    assert!(calendars.declare_calendar(declare(daily("09:00"), 0)).await.unwrap().into_inner().superseded);

    let listed = calendars.list_calendars(v1::ListCalendarsRequest::default()).await.unwrap().into_inner();
    assert_eq!(listed.calendars[0].definition, Some(outdated));

    client.declare("q", v1::QueueSettings { calendar: "office".into(), ..Default::default() }).await;
    let report = calendars.get_calendar(v1::GetCalendarRequest { calendar: "office".into() }).await.unwrap();
    assert_eq!(report.into_inner().queues, ["q"]);
    let refused = calendars.delete_calendar(v1::DeleteCalendarRequest { calendar: "office".into() }).await;
    assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_has_the_openings_and_the_due_time_in_the_zone_of_the_recipient() {
    let (_cluster, client) = client_of_a_follower().await;
    let mut calendars = CalendarsClient::new(client.channel.clone());
    let request = v1::PreviewCalendarRequest {
        definition: Some(daily("09:00")),
        time_zone: "Asia/Tokyo".into(),
        next_max: 2,
        ..Default::default()
    };
    let openings = calendars.preview_calendar(request.clone()).await.unwrap().into_inner().openings;
    let start = openings[1].start.unwrap();
    assert_eq!(start.at_ms % (24 * HOUR_MS), 0);
    assert_eq!(start.utc_offset_seconds, 9 * 3600);
    assert_eq!(openings[1].end.unwrap().at_ms, start.at_ms + 8 * HOUR_MS);

    let delayed =
        v1::PreviewCalendarRequest { start_at_ms: Some(start.at_ms), working_time_ms: 9 * HOUR_MS, ..request.clone() };
    let due = calendars.preview_calendar(delayed).await.unwrap().into_inner().due.unwrap();
    assert_eq!(due.at_ms, start.at_ms + 25 * HOUR_MS);

    for (field, request) in [
        ("definition.weekly[0].start", v1::PreviewCalendarRequest { definition: Some(daily("9")), ..request.clone() }),
        ("time_zone", v1::PreviewCalendarRequest { time_zone: "Tokyo".into(), ..request.clone() }),
        ("working_days", v1::PreviewCalendarRequest { working_days: 1, working_time_ms: 1, ..request }),
    ] {
        let status = calendars.preview_calendar(request).await.unwrap_err();
        assert!(status.code() == Code::InvalidArgument && status.message().contains(field), "{field}: {status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_and_a_bulk_reschedule_return_the_due_time_of_their_calendar() {
    let (_cluster, mut client) = client_of_a_follower().await;
    CalendarsClient::new(client.channel.clone()).declare_calendar(declare(daily("09:00"), 0)).await.unwrap();
    client.declare("q", v1::QueueSettings::default()).await;
    let days = |working_days| v1::CalendarTiming { name: "office".into(), working_days, ..Default::default() };

    let calendar = Some(Box::new(days(1)));
    let messages = vec![v1::PublishMessage { routing_key: "q".into(), calendar, ..Default::default() }];
    let published =
        MessagesClient::new(client.channel.clone()).publish(v1::PublishRequest { messages, producer: None }).await;
    let first_ms = published.unwrap().into_inner().results[0].due_at_ms;
    assert!((9..17).contains(&(first_ms / HOUR_MS % 24)), "{first_ms}");

    let request = v1::RescheduleMatchingRequest {
        selection: Some(v1::Selection { queue: "q".into(), all: true, ..Default::default() }),
        time: Some(v1::NewTime { visible: Some(v1::new_time::Visible::DueAtMs(first_ms)), calendar: Some(days(2)) }),
    };
    let mut inventory = InventoryClient::new(client.channel.clone());
    let mut steps = inventory.reschedule_matching(request).await.unwrap().into_inner();
    let progress = steps.message().await.unwrap().unwrap();
    assert_eq!((progress.mutated, progress.due_at_ms), (1, first_ms + 48 * HOUR_MS));
}
