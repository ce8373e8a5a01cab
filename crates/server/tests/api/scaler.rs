//! Tests the KEDA external scaler API on a follower.

use std::time::{Duration, Instant};

use dwell_proto::externalscaler::external_scaler_client::ExternalScalerClient;
use dwell_proto::externalscaler::{GetMetricsRequest, IsActiveResponse, ScaledObjectRef};
use dwell_proto::v1;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1alpha;

use crate::api::cluster::{channel_from, client_of_a_follower, connect, delayed, follower, lease_of, message, start};

const HOUR_MS: i64 = 60 * 60 * 1000;
const METRIC: &str = "dwell-messages";
const SERVICE: &str = "externalscaler.ExternalScaler";
/// How long to wait for a change to become visible. Changes are not visible immediately, because followers lag slightly
/// and streams poll once per second.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(60);

fn object(metadata: &[(&str, &str)]) -> ScaledObjectRef {
    let given = [("messagesPerReplica", "5")].iter().chain(metadata);
    let scaler_metadata = given.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    ScaledObjectRef { name: "workers".into(), namespace: "default".into(), scaler_metadata }
}

async fn messages(scaler: &mut ExternalScalerClient<Channel>, metadata: &[(&str, &str)]) -> Result<i64, Status> {
    let scaled_object_ref = Some(object(metadata));
    let request = GetMetricsRequest { scaled_object_ref, metric_name: METRIC.into() };
    let values = scaler.get_metrics(request).await?.into_inner().metric_values;
    assert_eq!(values.len(), 1);
    assert_eq!((&*values[0].metric_name, values[0].metric_value_float), (METRIC, values[0].metric_value as f64));
    Ok(values[0].metric_value)
}

async fn is_active(scaler: &mut ExternalScalerClient<Channel>, metadata: &[(&str, &str)]) -> bool {
    scaler.is_active(object(metadata)).await.unwrap().into_inner().result
}

/// Polls until the metric equals `expected`, which gives the follower time to catch up with the leader.
async fn until_messages(scaler: &mut ExternalScalerClient<Channel>, metadata: &[(&str, &str)], expected: i64) {
    let started = Instant::now();
    loop {
        let found = messages(scaler, metadata).await;
        if found.as_ref().is_ok_and(|found| *found == expected) {
            return;
        }
        assert!(started.elapsed() < FOLLOW_TIMEOUT, "{metadata:?}: expected {expected}, got {found:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn change(stream: &mut Streaming<IsActiveResponse>) -> bool {
    let next = tokio::time::timeout(FOLLOW_TIMEOUT, stream.message()).await;
    next.expect("the stream reported no change").unwrap().expect("the stream ended").result
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metric_sums_ready_leased_and_upcoming_messages_across_queues() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let mut scaler = ExternalScalerClient::new(client.channel.clone());
    client.declare("q", v1::QueueSettings::default()).await;
    client.declare("r", v1::QueueSettings::default()).await;
    let plan = vec![message("q", "1"), message("q", "2"), message("q", "3"), delayed("q", HOUR_MS), message("r", "4")];
    client.publish(plan).await.unwrap();
    assert_eq!(client.receive("q", 1).await.len(), 1);

    // The last write leased a message. Once the follower's metric reflects that lease, the follower has caught up.
    until_messages(&mut scaler, &[("queue", "q"), ("countLeased", "false")], 2).await;
    for (metadata, expected) in [
        (vec![("queue", "q")], 3),
        (vec![("queue", "q"), ("leadTime", "30m")], 3),
        (vec![("queue", "q"), ("leadTime", "2h")], 4),
        (vec![("queue", "q, r"), ("leadTime", "2h")], 5),
        (vec![("queue", "r"), ("leadTime", "2h"), ("scalerAddress", "dwell:7600")], 1),
    ] {
        assert_eq!(messages(&mut scaler, &metadata).await.unwrap(), expected, "{metadata:?}");
    }

    let specs = scaler.get_metric_spec(object(&[("queue", "q")])).await.unwrap().into_inner().metric_specs;
    assert_eq!(specs.len(), 1);
    assert_eq!((&*specs[0].metric_name, specs[0].target_size, specs[0].target_size_float), (METRIC, 5, 5.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metric_includes_schedule_firings_within_the_lead_time() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let mut scaler = ExternalScalerClient::new(client.channel.clone());
    client.declare("q", v1::QueueSettings::default()).await;
    let interval = v1::Interval { every_ms: HOUR_MS, anchor_ms: None };
    let recurrence = Some(v1::schedule_definition::Recurrence::Interval(interval));
    let definition =
        Some(v1::ScheduleDefinition { recurrence, message: Some(message("q", "1")), ..Default::default() });
    let request = v1::DeclareScheduleRequest { schedule: "s".into(), definition, ..Default::default() };
    client.schedules.declare_schedule(request).await.unwrap();
    until_messages(&mut scaler, &[("queue", "q"), ("leadTime", "90m")], 1).await;
    until_messages(&mut scaler, &[("queue", "q"), ("leadTime", "330m")], 5).await;
    assert!(!is_active(&mut scaler, &[("queue", "q")]).await);
    assert!(is_active(&mut scaler, &[("queue", "q"), ("leadTime", "90m")]).await);

    let horizons_ms = vec![HOUR_MS / 2, HOUR_MS * 3 / 2];
    let request = v1::ForecastRequest { queue: "q".into(), horizons_ms };
    let due = client.inventory.forecast(request).await.unwrap().into_inner().due;
    let due: Vec<_> = due.iter().map(|due| (due.messages, due.firings, due.exact)).collect();
    assert_eq!(due, [(0, 0, true), (0, 1, true)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scaler_is_active_above_the_threshold_or_while_messages_are_leased() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let mut scaler = ExternalScalerClient::new(client.channel.clone());
    client.declare("q", v1::QueueSettings::default()).await;
    client.publish(vec![message("q", "1"), message("q", "2"), delayed("q", HOUR_MS)]).await.unwrap();
    until_messages(&mut scaler, &[("queue", "q")], 2).await;
    assert!(is_active(&mut scaler, &[("queue", "q")]).await);
    assert!(is_active(&mut scaler, &[("queue", "q"), ("activationMessages", "1")]).await);
    let two = ("activationMessages", "2");
    assert!(!is_active(&mut scaler, &[("queue", "q"), two]).await);
    assert!(is_active(&mut scaler, &[("queue", "q"), two, ("leadTime", "2h")]).await);

    assert_eq!(client.receive("q", 2).await.len(), 2);
    until_messages(&mut scaler, &[("queue", "q"), ("countLeased", "false")], 0).await;
    assert!(is_active(&mut scaler, &[("queue", "q"), two]).await, "leased messages keep the scaler active");
    assert!(!is_active(&mut scaler, &[("queue", "q"), ("countLeased", "false")]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_reports_the_initial_state_and_each_change() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let mut scaler = ExternalScalerClient::new(client.channel.clone());
    client.declare("q", v1::QueueSettings::default()).await;
    until_messages(&mut scaler, &[("queue", "q")], 0).await;
    let mut stream = scaler.stream_is_active(object(&[("queue", "q")])).await.unwrap().into_inner();
    assert!(!change(&mut stream).await);
    client.publish(vec![message("q", "1")]).await.unwrap();
    assert!(change(&mut stream).await);
    let held = client.receive("q", 1).await;
    let ack = v1::AckRequest { queue: "q".into(), leases: held.iter().map(lease_of).collect() };
    client.messages.ack(ack).await.unwrap();
    assert!(!change(&mut stream).await);
    let delete = v1::DeleteQueueRequest { queue: "q".into(), ..Default::default() };
    client.queues.delete_queue(delete).await.unwrap();
    let ended = tokio::time::timeout(FOLLOW_TIMEOUT, stream.message()).await.unwrap().unwrap_err();
    assert_eq!(ended.code(), Code::NotFound, "{ended}");
}

#[tokio::test(flavor = "multi_thread")]
async fn scaler_watches_are_limited_per_user() {
    let (_cluster, addresses) = start(|config| config);
    let address = follower(&addresses, None).await;
    let mut client = connect(address);
    let mut scaler = ExternalScalerClient::new(client.channel.clone());
    let queues: Vec<String> = (0..10).map(|number| format!("q{number}")).collect();
    for queue in &queues {
        client.declare(queue, v1::QueueSettings::default()).await;
    }
    let queues = queues.join(",");
    let watched = object(&[("queue", &queues)]);
    until_messages(&mut scaler, &[("queue", &queues)], 0).await;
    let mut streams = Vec::new();
    for _ in 0..10 {
        let mut stream = scaler.stream_is_active(watched.clone()).await.unwrap().into_inner();
        assert!(!change(&mut stream).await);
        streams.push(stream);
    }
    let refused = scaler.stream_is_active(object(&[("queue", "q0")])).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    assert!(!is_active(&mut scaler, &[("queue", "q0")]).await, "the limit does not apply to unary calls");
    let mut other = ExternalScalerClient::new(channel_from([127, 0, 0, 2].into(), address));
    assert!(!change(&mut other.stream_is_active(watched.clone()).await.unwrap().into_inner()).await);

    streams.pop();
    let started = Instant::now();
    while let Err(refused) = scaler.stream_is_active(watched.clone()).await {
        assert!(started.elapsed() < FOLLOW_TIMEOUT, "{refused}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_scaler_requests_name_the_field() {
    let (_cluster, client) = client_of_a_follower().await;
    let mut scaler = ExternalScalerClient::new(client.channel.clone());
    for (metadata, field) in [
        (vec![], "`scalerMetadata.queue` must be set"),
        (vec![("queue", "q"), ("leadTime", "soon")], "`scalerMetadata.leadTime` must be a duration"),
        (vec![("queue", "q"), ("messagesPerReplica", "0")], "`scalerMetadata.messagesPerReplica` must be"),
        (vec![("queue", "q"), ("leadtime", "5m")], "`scalerMetadata.leadtime` is not one of queue, leadTime"),
    ] {
        let refusals = [
            scaler.is_active(object(&metadata)).await.unwrap_err(),
            scaler.stream_is_active(object(&metadata)).await.unwrap_err(),
            scaler.get_metric_spec(object(&metadata)).await.unwrap_err(),
            messages(&mut scaler, &metadata).await.unwrap_err(),
        ];
        for refused in refusals {
            assert_eq!(refused.code(), Code::InvalidArgument, "{metadata:?}: {refused}");
            assert!(refused.message().starts_with(field), "{metadata:?}: {refused}");
        }
    }
    let other = GetMetricsRequest { scaled_object_ref: Some(object(&[("queue", "q")])), metric_name: "cpu".into() };
    let refused = scaler.get_metrics(other).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::InvalidArgument, "`metricName` must be `dwell-messages`"));

    let nowhere = [("queue", "nowhere")];
    for missing in
        [scaler.is_active(object(&nowhere)).await.unwrap_err(), messages(&mut scaler, &nowhere).await.unwrap_err()]
    {
        assert_eq!(missing.code(), Code::NotFound, "{missing}");
        assert!(missing.message().contains("nowhere"), "{missing}");
    }
    let mut stream = scaler.stream_is_active(object(&nowhere)).await.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_reflection_include_the_scaler() {
    let (_cluster, client) = client_of_a_follower().await;
    let check = HealthCheckRequest { service: SERVICE.into() };
    let health = HealthClient::new(client.channel.clone()).check(check).await.unwrap().into_inner();
    assert_eq!(health.status(), ServingStatus::Serving);
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::FileContainingSymbol(SERVICE.into())),
    };
    let mut reflection = ServerReflectionClient::new(client.channel.clone());
    let answers = reflection.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
    let answer = answers.into_inner().message().await.unwrap().unwrap().message_response;
    assert!(matches!(answer, Some(MessageResponse::FileDescriptorResponse(_))), "{answer:?}");

    // Python and many tools still use the v1alpha reflection service.
    let request = v1alpha::ServerReflectionRequest {
        host: String::new(),
        message_request: Some(v1alpha::server_reflection_request::MessageRequest::FileContainingSymbol(SERVICE.into())),
    };
    let mut reflection = v1alpha::server_reflection_client::ServerReflectionClient::new(client.channel);
    let answers = reflection.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
    let answer = answers.into_inner().message().await.unwrap().unwrap().message_response;
    type Response = v1alpha::server_reflection_response::MessageResponse;
    assert!(matches!(answer, Some(Response::FileDescriptorResponse(_))), "{answer:?}");
}
