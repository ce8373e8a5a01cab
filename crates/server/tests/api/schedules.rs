//! Tests the API for recurring schedules.

use dwell_proto::v1;
use dwell_proto::v1::schedule_definition::Recurrence;
use tonic::Code;

use crate::api::cluster::{Client, bodies_of, client_of_a_follower, connect, follower, message, start};

fn every(every_ms: i64) -> v1::ScheduleDefinition {
    let recurrence = Some(Recurrence::Interval(v1::Interval { every_ms, anchor_ms: None }));
    v1::ScheduleDefinition { recurrence, message: Some(message("q", "tick")), ..Default::default() }
}

fn cron(expression: &str, time_zone: &str) -> v1::ScheduleDefinition {
    let cron = v1::Cron { expression: expression.into(), time_zone: time_zone.into(), ..Default::default() };
    v1::ScheduleDefinition { recurrence: Some(Recurrence::Cron(cron)), ..every(1000) }
}

fn declare(definition: v1::ScheduleDefinition, version: u32) -> v1::DeclareScheduleRequest {
    let definition = Some(definition);
    v1::DeclareScheduleRequest { schedule: "s".into(), definition, version, ..Default::default() }
}

async fn describe(client: &mut Client, next_max: u32) -> v1::DescribeScheduleResponse {
    let request = v1::DescribeScheduleRequest { schedule: "s".into(), next_max };
    client.schedules.describe_schedule(request).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_fires_and_records_its_history() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    assert!(client.schedules.declare_schedule(declare(every(200), 0)).await.unwrap().into_inner().created);
    for _ in 0..2 {
        let deliveries = client.receive("q", 1).await;
        assert_eq!(bodies_of(&deliveries), [b"tick"]);
        assert_eq!(deliveries[0].message.as_ref().unwrap().headers["dwell-schedule"], "s");
    }
    let described = describe(&mut client, 3).await;
    let schedule = described.schedule.unwrap();
    assert!(schedule.fired >= 2 && described.history.len() >= 2);
    assert_eq!(described.next_due_ms.len(), 3);
    assert_eq!(described.next_due_ms[0], schedule.next_due_at_ms);
    assert_eq!(described.next_due_ms[1] - described.next_due_ms[0], 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_schedule_and_a_trigger_are_rejected_when_publishing_is_blocked() {
    let (_cluster, addresses) = start(|config| dwell_server::Config { disk_free_watermark_bytes: 1 << 50, ..config });
    let mut client = connect(follower(&addresses, None).await);
    client.declare("q", v1::QueueSettings::default()).await;
    let is_refused = async { while client.publish(vec![message("q", "until it has looked")]).await.is_ok() {} };
    tokio::time::timeout(std::time::Duration::from_secs(30), is_refused).await.unwrap();
    let refused = client.schedules.declare_schedule(declare(every(3_600_000), 0)).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    // The watermark is checked before the trigger is proposed. Without it, the error would be `NotFound`.
    let trigger = v1::TriggerScheduleRequest { schedule: "s".into() };
    assert_eq!(client.schedules.trigger_schedule(trigger).await.unwrap_err().code(), Code::ResourceExhausted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_is_declared_again_paused_triggered_resumed_and_deleted() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.schedules.declare_schedule(declare(every(3_600_000), 0)).await.unwrap();
    // Redeclaring the schedule without an anchor time must be idempotent, even though the server assigned an anchor to
    // the original.
    let again = client.schedules.declare_schedule(declare(every(3_600_000), 0)).await.unwrap();
    assert!(!again.into_inner().created);
    let differs = client.schedules.declare_schedule(declare(every(60_000), 0)).await.unwrap_err();
    assert_eq!(differs.code(), Code::AlreadyExists);
    client.schedules.declare_schedule(declare(cron("0 9 * * *", ""), 1)).await.unwrap();

    let pause = v1::PauseScheduleRequest { schedule: "s".into() };
    client.schedules.pause_schedule(pause).await.unwrap();
    let described = describe(&mut client, 3).await;
    let schedule = described.schedule.unwrap();
    assert_eq!((schedule.paused, schedule.next_due_at_ms, described.next_due_ms), (true, 0, vec![]));
    let utc = v1::Cron { expression: "0 9 * * *".into(), time_zone: "UTC".into(), ..Default::default() };
    assert_eq!(schedule.definition.unwrap().recurrence, Some(Recurrence::Cron(utc)));

    let trigger = v1::TriggerScheduleRequest { schedule: "s".into() };
    let firing = client.schedules.trigger_schedule(trigger).await.unwrap().into_inner().firing.unwrap();
    assert_eq!((firing.due_at_ms, firing.sequences.len(), &*firing.error), (0, 1, ""));
    let resume = v1::ResumeScheduleRequest { schedule: "s".into() };
    client.schedules.resume_schedule(resume.clone()).await.unwrap();
    assert_eq!(describe(&mut client, 3).await.next_due_ms.len(), 3);

    let list = client.schedules.list_schedules(v1::ListSchedulesRequest::default()).await.unwrap().into_inner();
    assert_eq!((list.schedules.len(), &*list.schedules[0].name, list.next_page_token), (1, "s", String::new()));
    let delete = v1::DeleteScheduleRequest { schedule: "s".into() };
    client.schedules.delete_schedule(delete).await.unwrap();
    assert_eq!(client.schedules.resume_schedule(resume).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_returns_due_times_or_an_error() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let preview = |definition, next_max| v1::PreviewScheduleRequest { definition: Some(definition), next_max };
    let due = client.schedules.preview_schedule(preview(cron("0 9 * * *", "Europe/Vienna"), 3)).await.unwrap();
    assert_eq!(due.into_inner().next_due_ms.len(), 3);
    let due = client.schedules.preview_schedule(preview(cron("0 9 * * 1-5", "Asia/Kolkata"), 2)).await.unwrap();
    let due = due.into_inner();
    assert_eq!(due.expression, "0 9 * * MON-FRI");
    assert_eq!(due.next_due.iter().map(|due| due.at_ms).collect::<Vec<_>>(), due.next_due_ms);
    assert!(due.next_due.iter().all(|due| due.utc_offset_seconds == 5 * 3600 + 1800), "{due:?}");
    for (wrong, field) in [
        (cron("61 * * * *", ""), "`definition.cron.expression` is invalid: minute: `61` is out of range: use 0 to 59"),
        (cron("0 9 * MON *", ""), "`definition.cron.expression` is invalid: month: `MON` names a day of the week"),
        (cron("0 9 * * *", "Europe/Nowhere"), "`definition.cron.time_zone`"),
        (every(99), "`definition.interval.every_ms`"),
    ] {
        let refused = client.schedules.preview_schedule(preview(wrong, 3)).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().starts_with(field), "{}", refused.message());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn declaring_an_ineffective_schedule_warns() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let mut version = 0;
    let mut warnings = async |client: &mut Client, definition| {
        version += 1;
        let declared = client.schedules.declare_schedule(declare(definition, version)).await.unwrap();
        declared.into_inner().warnings
    };
    let expected = "the schedule cannot publish because queue `q` does not exist";
    assert_eq!(warnings(&mut client, every(3_600_000)).await, [expected]);
    assert_eq!(describe(&mut client, 0).await.schedule.unwrap().warnings, [expected]);
    let list = client.schedules.list_schedules(v1::ListSchedulesRequest::default()).await.unwrap().into_inner();
    assert_eq!(list.schedules[0].warnings, [expected]);
    client.declare("q", v1::QueueSettings::default()).await;
    assert_eq!(warnings(&mut client, every(3_600_001)).await, Vec::<String>::new());

    let past = v1::Dates { at_ms: vec![1_767_225_600_000] };
    let past = v1::ScheduleDefinition { recurrence: Some(Recurrence::Dates(past)), ..every(1000) };
    let never = warnings(&mut client, past).await;
    assert!(matches!(&never[..], [warning] if warning.starts_with("the schedule will never fire")), "{never:?}");

    let through = v1::PublishMessage { exchange: "e".into(), ..message("k", "tick") };
    let through = v1::ScheduleDefinition { message: Some(through), ..every(3_600_000) };
    let expected = "the schedule cannot publish because exchange `e` does not exist";
    assert_eq!(warnings(&mut client, through.clone()).await, [expected]);
    let kind = v1::ExchangeKind::Direct.into();
    let exchange = v1::DeclareExchangeRequest { exchange: "e".into(), kind, ..Default::default() };
    client.exchanges.declare_exchange(exchange).await.unwrap();
    let expected = "the schedule cannot publish because exchange `e` has no matching route to a queue";
    assert_eq!(warnings(&mut client, through).await, [expected]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outcome_of_a_firing_is_reported() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings { dedupe_window_ms: 60_000, ..Default::default() }).await;
    let once = v1::PublishMessage { dedupe_id: "one".into(), ..message("q", "tick") };
    let once = v1::ScheduleDefinition { message: Some(once), ..every(3_600_000) };
    client.schedules.declare_schedule(declare(once, 0)).await.unwrap();
    let trigger = async |client: &mut Client| {
        let request = v1::TriggerScheduleRequest { schedule: "s".into() };
        client.schedules.trigger_schedule(request).await.unwrap().into_inner().firing.unwrap().outcome()
    };
    assert_eq!(trigger(&mut client).await, v1::FiringOutcome::Stored);
    assert_eq!(trigger(&mut client).await, v1::FiringOutcome::Duplicate);
    let nowhere = v1::ScheduleDefinition { message: Some(message("nowhere", "tick")), ..every(3_600_000) };
    client.schedules.declare_schedule(declare(nowhere, 1)).await.unwrap();
    assert_eq!(trigger(&mut client).await, v1::FiringOutcome::Unroutable);
    let history: Vec<_> = describe(&mut client, 0).await.history.iter().map(v1::Firing::outcome).collect();
    assert_eq!(
        history,
        [v1::FiringOutcome::Stored, v1::FiringOutcome::Duplicate, v1::FiringOutcome::Unroutable],
        "the history should record the same outcomes"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cron_expressions_are_canonicalized_and_equivalent_ones_compare_equal() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.schedules.declare_schedule(declare(cron("0 22-2 * * fri-mon", ""), 0)).await.unwrap();
    let shown = describe(&mut client, 0).await.schedule.unwrap().definition.unwrap().recurrence;
    let expected =
        v1::Cron { expression: "0 22-23,0-2 * * FRI-SUN,MON".into(), time_zone: "UTC".into(), ..Default::default() };
    assert_eq!(shown, Some(Recurrence::Cron(expected)));
    let again = client.schedules.declare_schedule(declare(cron("0 0-2,22,23 * * 5,6,0,1", ""), 0)).await.unwrap();
    assert!(!again.into_inner().created);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_declaration_returns_its_interpretation_and_next_due_times() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let dialect = v1::CronDialect::Quartz.into();
    let quartz = v1::Cron { expression: "0 0 9 ? * 2-6".into(), time_zone: "Asia/Tokyo".into(), dialect };
    let definition = v1::ScheduleDefinition { recurrence: Some(Recurrence::Cron(quartz)), ..every(1000) };
    let declared = client.schedules.declare_schedule(declare(definition, 0)).await.unwrap().into_inner();
    assert!(declared.expression.ends_with("MON-FRI"), "{declared:?}");
    assert!(declared.description.ends_with("(Asia/Tokyo)"), "{declared:?}");
    assert_eq!(declared.next_due.iter().map(|due| due.utc_offset_seconds).collect::<Vec<_>>(), [9 * 3600; 3]);
}

/// BullMQ 6.9.0 reports a postponed start date but keeps using the old one.
#[tokio::test(flavor = "multi_thread")]
async fn an_interval_keeps_its_anchor_until_its_start_changes() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let recurrence = Some(Recurrence::CalendarInterval(v1::CalendarInterval { months: 1, ..Default::default() }));
    let monthly = v1::ScheduleDefinition { recurrence, firings_max: 2, ..every(1000) };
    let next_due = async |client: &mut Client, start_at_ms: Option<i64>, version: u32| {
        let request = declare(v1::ScheduleDefinition { start_at_ms, ..monthly.clone() }, version);
        client.schedules.declare_schedule(request).await.unwrap().into_inner().next_due
    };
    let first = next_due(&mut client, None, 0).await;
    // With the same version, this would fail if the anchor had moved.
    next_due(&mut client, None, 0).await;
    let start_ms = first[0].at_ms + 100 * 86_400_000;
    let postponed = next_due(&mut client, Some(start_ms), 1).await;
    assert_eq!((postponed[0].at_ms, postponed.len()), (start_ms, 2));
    assert!(next_due(&mut client, None, 2).await[0].at_ms < start_ms);
}

#[tokio::test(flavor = "multi_thread")]
async fn previews_and_upcoming_due_times_follow_the_calendar() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let definition = v1::ScheduleDefinition {
        calendar: "mondays".into(),
        when_closed: v1::WhenClosed::NextDay.into(),
        ..cron("0 9 * * *", "UTC")
    };
    let preview = v1::PreviewScheduleRequest { definition: Some(definition.clone()), next_max: 2 };
    assert_eq!(client.schedules.preview_schedule(preview.clone()).await.unwrap_err().code(), Code::NotFound);

    let weekly = vec![v1::WeeklyPeriod { days: vec![1], start: "10:00".into(), end: "17:00".into() }];
    let mondays = Some(v1::CalendarDefinition { weekly, ..Default::default() });
    let calendar = v1::DeclareCalendarRequest { calendar: "mondays".into(), definition: mondays, version: 0 };
    v1::calendars_client::CalendarsClient::new(client.channel.clone()).declare_calendar(calendar).await.unwrap();
    client.schedules.declare_schedule(declare(definition, 1)).await.unwrap();

    let previewed = client.schedules.preview_schedule(preview).await.unwrap().into_inner().next_due_ms;
    for due_ms in [previewed, describe(&mut client, 2).await.next_due_ms] {
        assert_eq!(due_ms[1] - due_ms[0], 7 * 86_400_000);
    }
    assert!(client.schedules.declare_schedule(declare(every(1000), 0)).await.unwrap().into_inner().superseded);
}
