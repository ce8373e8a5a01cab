//! Tests the API for setting cluster time.

use std::collections::BTreeSet;
use std::time::Duration;

use dwell_proto::v1;
use dwell_proto::v1::cluster_client::ClusterClient;
use dwell_proto::v1::set_cluster_time_request::Target;
use dwell_proto::v1::time_client::TimeClient;
use dwell_test_support::environment::until;
use tonic::{Code, Status};

use crate::api::cluster::{Client, client_of_a_follower, delayed, lease_of, message};

const HOUR_MS: i64 = 3_600_000;

/// Returns the clock status of the node that `client` is connected to. Waits until that node has applied a command,
/// because a follower may not know cluster time before then.
async fn status(client: &Client) -> v1::ClockStatus {
    let mut cluster = ClusterClient::new(client.channel.clone());
    let mut clock = v1::ClockStatus::default();
    until("the node knows cluster time", async || {
        let status = cluster.get_cluster_status(v1::GetClusterStatusRequest {}).await;
        clock = status.unwrap().into_inner().clock.unwrap();
        clock.cluster_time_us() > 0
    })
    .await;
    clock
}

async fn set(
    client: &Client,
    target: Option<Target>,
    seen: &v1::ClockStatus,
) -> Result<v1::SetClusterTimeResponse, Status> {
    let request = v1::SetClusterTimeRequest {
        target,
        expected_cluster_time_ms: seen.cluster_time_us() / 1000,
        expected_epoch: seen.epoch,
    };
    let set = TimeClient::new(client.channel.clone()).set_cluster_time(request).await;
    Ok(set?.into_inner())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_time_that_is_ahead_can_be_set_back() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let seen = status(&client).await;
    assert_eq!(seen.epoch, 0);
    assert!(seen.error_us().abs() < 1000 * HOUR_MS / 2, "{seen:?}");

    let now_ms = seen.cluster_time_us() / 1000;
    let ahead = Some(Target::ClusterTimeMs(now_ms + HOUR_MS));
    let done = set(&client, ahead, &seen).await.unwrap();
    assert_eq!(done.after_ms, now_ms + HOUR_MS);
    let repeated = set(&client, ahead, &seen).await.unwrap_err();
    assert_eq!(repeated.code(), Code::FailedPrecondition);
    assert!(repeated.message().contains("was changed concurrently"), "{repeated:?}");

    client.publish(vec![delayed("q", HOUR_MS / 6)]).await.unwrap();
    let agreed = Some(Target::Agreed(v1::AgreedTime {}));
    let elsewhere = v1::ClockStatus { epoch: 1, ..seen };
    assert_eq!(set(&client, agreed, &elsewhere).await.unwrap_err().code(), Code::FailedPrecondition);
    let seen = v1::ClockStatus { cluster_time_us: Some(done.after_ms * 1000), ..elsewhere };
    // Retry on `Aborted`, which means that the previous time change is still being processed.
    let corrected = loop {
        match set(&client, agreed, &seen).await {
            Err(status) if status.code() == Code::Aborted => tokio::task::yield_now().await,
            done => break done.unwrap(),
        }
    };
    assert!(corrected.after_ms < corrected.before_ms - HOUR_MS / 2, "{corrected:?}");
    // Setting cluster time back does not change the first message's due time, which is now more than an hour away.
    let results = client.publish(vec![delayed("q", 100)]).await.unwrap();
    let received = client.receive("q", 2).await;
    let sequences: Vec<u64> = received.iter().map(|delivery| lease_of(delivery).sequence).collect();
    assert_eq!(sequences, [results[0].handle.as_ref().unwrap().sequence]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_time_is_rejected() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let seen = status(&client).await;
    for (target, field) in [(None, "target"), (Some(Target::ClusterTimeMs(0)), "cluster_time_ms")] {
        let refused = set(&client, target, &seen).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains(field), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_schedules_each_fire_once() {
    const SCHEDULES: u64 = 300;
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let seen = status(&client).await;
    let due_ms = seen.cluster_time_us() / 1000 + HOUR_MS;
    let recurrence = Some(v1::schedule_definition::Recurrence::Dates(v1::Dates { at_ms: vec![due_ms] }));
    let definition = v1::ScheduleDefinition { recurrence, message: Some(message("q", "")), ..Default::default() };
    let declare = |number: u64| {
        let mut schedules = client.schedules.clone();
        let definition = Some(definition.clone());
        let request = v1::DeclareScheduleRequest { schedule: number.to_string(), definition, ..Default::default() };
        async move { schedules.declare_schedule(request).await.unwrap() }
    };
    futures::future::join_all((0..SCHEDULES).map(declare)).await;
    set(&client, Some(Target::ClusterTimeMs(due_ms)), &seen).await.unwrap();
    let mut fired = BTreeSet::new();
    let all = async {
        while fired.len() < SCHEDULES as usize {
            for delivery in client.receive("q", 1000).await {
                assert!(fired.insert(delivery.message.unwrap().headers["dwell-schedule"].clone()));
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(25), all).await.expect("every schedule should fire");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_production_cluster_refuses_to_advance_its_clock() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let request = v1::AdvanceClockRequest { duration_ms: HOUR_MS };
    let refused = TimeClient::new(client.channel.clone()).advance_clock(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("dwell test-server"), "{refused:?}");
}
