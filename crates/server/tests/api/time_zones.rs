//! Tests the API for managing the time zone database.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use dwell_machine::{TimeZoneRules, build_tzdb_version, bundled_tzdb_update};
use dwell_proto::v1;
use dwell_proto::v1::cluster_client::ClusterClient;
use dwell_proto::v1::schedule_definition::Recurrence;
use dwell_proto::v1::time_zones_client::TimeZonesClient;
use tonic::Code;
use tonic::transport::Channel;

use crate::api::cluster::{Client, client_of_a_follower, message};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const MEAN_YEAR_MS: i64 = 31_556_952_000;

/// Midnight UTC on a day in the middle of a future January, because schedules have no due times in the past. Vancouver
/// is then at UTC-8 in tzdb 2025b and at UTC-7 in tzdb 2026f.
static WINTER_MS: LazyLock<i64> = LazyLock::new(|| {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    let new_year_ms = (now_ms / MEAN_YEAR_MS + 1) * MEAN_YEAR_MS;
    (new_year_ms / DAY_MS + 14) * DAY_MS
});

fn at_nine() -> v1::ScheduleDefinition {
    let cron = v1::Cron { expression: "0 9 * * *".into(), time_zone: "America/Vancouver".into(), ..Default::default() };
    v1::ScheduleDefinition {
        recurrence: Some(Recurrence::Cron(cron)),
        start_at_ms: Some(*WINTER_MS),
        message: Some(message("q", "tick")),
        ..Default::default()
    }
}

/// Waits until the leader has activated its bundled tzdb version, and returns the time zone status.
async fn renewed(zones: &mut TimeZonesClient<Channel>) -> v1::GetTimeZonesResponse {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let found = zones.get_time_zones(v1::GetTimeZonesRequest {}).await.unwrap().into_inner();
        if found.source() != v1::TimeZoneSource::Original {
            return found;
        }
        assert!(Instant::now() < deadline, "the bundled time zones were not activated: {found:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the UTC hour that corresponds to 09:00 in Vancouver on the day of `WINTER_MS`.
async fn nine(client: &mut Client) -> i64 {
    let preview = v1::PreviewScheduleRequest { definition: Some(at_nine()), next_max: 1 };
    let due = client.schedules.preview_schedule(preview).await.unwrap().into_inner();
    (due.next_due_ms[0] - *WINTER_MS) / HOUR_MS
}

/// Returns a time zone database in which Vancouver has the same rules as Los Angeles, and therefore switches to
/// standard time in winter.
fn another_vancouver() -> Vec<v1::TimeZoneRules> {
    let all = bundled_tzdb_update().zones;
    let has = |zone: &TimeZoneRules, name: &str| zone.names.iter().any(|its| its == name);
    let rules = |name: &str, of: &str| {
        let tzif = all.iter().find(|zone| has(zone, of)).unwrap().tzif.clone();
        v1::TimeZoneRules { names: vec![name.into()], tzif }
    };
    vec![rules("UTC", "UTC"), rules("America/Vancouver", "America/Los_Angeles")]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_uses_the_bundled_time_zones_until_an_administrator_loads_others() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let mut zones = TimeZonesClient::new(client.channel.clone());
    let found = renewed(&mut zones).await;
    assert_eq!((found.source(), found.tzdb_version.as_str()), (v1::TimeZoneSource::Build, build_tzdb_version()));
    assert_eq!((found.previous_tzdb_version.as_str(), found.zone_count > 500), ("2025b", true));
    assert_eq!(nine(&mut client).await, 16);

    let definition = Some(at_nine());
    let declare = v1::DeclareScheduleRequest { schedule: "s".into(), definition, ..Default::default() };
    client.schedules.declare_schedule(declare).await.unwrap();
    let load = v1::LoadTimeZonesRequest { tzdb_version: "own".into(), zones: another_vancouver() };
    let loaded = zones.load_time_zones(load.clone()).await.unwrap().into_inner();
    let at = |hours| *WINTER_MS + hours * HOUR_MS;
    let moved = v1::MovedSchedule { schedule: "s".into(), before_ms: at(16), after_ms: at(17) };
    assert_eq!(
        (loaded.previous_tzdb_version.as_str(), loaded.moved_count, loaded.moved),
        (build_tzdb_version(), 1, vec![moved])
    );
    assert_eq!(nine(&mut client).await, 17);

    // The bundled time zone database must not replace a database loaded by an administrator.
    let again = zones.load_time_zones(load).await.unwrap().into_inner();
    assert_eq!((again.previous_tzdb_version.as_str(), again.moved_count), ("own", 0));
    let found = zones.get_time_zones(v1::GetTimeZonesRequest {}).await.unwrap().into_inner();
    assert_eq!((found.source(), found.tzdb_version.as_str(), found.zone_count), (v1::TimeZoneSource::Loaded, "own", 2));
    let status = ClusterClient::new(client.channel.clone()).get_cluster_status(v1::GetClusterStatusRequest {}).await;
    assert_eq!(status.unwrap().into_inner().build_tzdb_version, build_tzdb_version());
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_time_zones_are_rejected_with_the_reason() {
    let (_cluster, client) = client_of_a_follower().await;
    let mut zones = TimeZonesClient::new(client.channel.clone());
    let mut rules = another_vancouver();
    rules[1].tzif.truncate(100);
    for (tzdb_version, rules, message) in [
        ("2026g", rules, "`zones` is invalid: cannot load zone `America/Vancouver`: the file is truncated"),
        ("2026 g", another_vancouver(), "`tzdb_version` is invalid: version `2026 g`"),
        ("2026g", Vec::new(), "`zones` is invalid: time zone `UTC` is missing"),
    ] {
        let refused = zones
            .load_time_zones(v1::LoadTimeZonesRequest { tzdb_version: tzdb_version.into(), zones: rules })
            .await
            .unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().starts_with(message), "{}", refused.message());
    }
}
