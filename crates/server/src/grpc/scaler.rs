//! The KEDA external scaler (`externalscaler.ExternalScaler`), which reports how many workers a queue needs.
//!
//! Each node responds from its local replica, even if that replica is a follower. This suits autoscalers, which poll
//! often, tolerate slightly stale data, and need a response even when there is no leader.

mod workload;

use std::time::Duration;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Consistency;
use dwell_consensus::proposer::FairnessKey;
use dwell_machine::{Refusal, Workload};
use dwell_partitions::Coordinator;
use dwell_pools::{Share, Shares};
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_proto::externalscaler::external_scaler_server::ExternalScaler;
use dwell_proto::externalscaler::{
    GetMetricSpecResponse, GetMetricsRequest, GetMetricsResponse, IsActiveResponse, MetricSpec, MetricValue,
    ScaledObjectRef,
};
use dwell_proto::peer::{GetWorkloadRequest, GetWorkloadResponse};
use dwell_proto::v1::ErrorReason;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use http_body_util::{BodyExt as _, Full, Limited};
use prometheus::Registry;
use prost::Message as _;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tonic::body::Body;
use tonic::{Code, Request, Response, Status};

use crate::admission::per_user_limits::{PREFIX_BYTES, PerUserLimits};
use crate::admission::principal::{fairness_key, on_behalf_of};
use crate::audit::Class;
use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::{Invalid, RequestError};
use crate::broker::executor::Executor;
use crate::broker::replicas::Replicas;
use crate::broker::resources::Resources;
use crate::broker::validate::{self, Scaling};
use crate::lifecycle::shutdown::Shutdown;
use crate::namespaces::replica_health::LAG_MAX;
use crate::router::call::Call;
use crate::status::unavailable;
use crate::telemetry::metrics::ScalerMetrics;

/// The name of the scaling metric. Kubernetes uses it in URL paths, so it must not include queue names, which can
/// contain arbitrary text.
const METRIC_NAME: &str = "dwell-messages";
/// The maximum size of a scaler request. The limit is small because these requests contain only a few names.
pub const SCALER_REQUEST_BYTES_MAX: usize = 64 * 1024;
/// The interval at which a stream checks the workload for changes. Polling is needed because scheduled messages
/// approach their due time even when no log entry is applied.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of watched queues across all streams on a node. A queue is counted once for each stream that
/// watches it. A single user is limited to half of this number.
const WATCHED_QUEUES_MAX: usize = 200;

/// The KEDA external scaler service. Cheap to clone.
#[derive(Clone)]
pub struct Scaler {
    system: Replica,
    replicas: Replicas,
    catalog_sync: CatalogSync,
    stopping: Shutdown,
    in_flight: PerUserLimits,
    metrics: ScalerMetrics,
    /// The per-user limit on watched queues.
    watched: Shares<FairnessKey>,
}

/// The state of one [`ExternalScaler::stream_is_active`] stream.
struct Watch {
    scaler: Scaler,
    scaled: Scaled,
    scaling: Scaling,
    polls: Interval,
    /// The last value sent to the client.
    last_sent: Option<bool>,
    /// The user that the stream's resource usage counts against.
    fairness_key: FairnessKey,
    _watched: Share<FairnessKey>,
}

/// The namespace of a scaled object.
struct Scaled {
    name: String,
    /// Set if the namespace has partitions. Their leaders answer, because no node may have them all.
    coordinator: Option<Coordinator>,
}

/// This node's replica of a namespace.
#[derive(Clone)]
struct Replica {
    executor: Executor,
    clock: ClusterClock,
}

#[tonic::async_trait]
impl ExternalScaler for Scaler {
    #[tracing::instrument(skip_all, fields(namespace = %request.get_ref().namespace, name = %request.get_ref().name))]
    async fn is_active(&self, request: Request<ScaledObjectRef>) -> Result<Response<IsActiveResponse>, Status> {
        let namespace = self.authorize(&request, request.get_ref())?;
        self.counted(self.answer_is_active(&namespace, request.into_inner()).await)
    }

    #[tracing::instrument(skip_all, fields(namespace = %request.get_ref().namespace, name = %request.get_ref().name))]
    async fn stream_is_active(
        &self,
        request: Request<ScaledObjectRef>,
    ) -> Result<Response<BoxStream<'static, Result<IsActiveResponse, Status>>>, Status> {
        let namespace = self.authorize(&request, request.get_ref())?;
        self.counted(self.watch(namespace, request.into_inner()).map(Watch::into_stream))
    }

    #[tracing::instrument(skip_all, fields(namespace = %request.get_ref().namespace, name = %request.get_ref().name))]
    async fn get_metric_spec(
        &self,
        request: Request<ScaledObjectRef>,
    ) -> Result<Response<GetMetricSpecResponse>, Status> {
        self.authorize(&request, request.get_ref())?;
        self.counted(metric_spec(request.into_inner()))
    }

    #[tracing::instrument(skip_all, fields(metric = %request.get_ref().metric_name))]
    async fn get_metrics(&self, request: Request<GetMetricsRequest>) -> Result<Response<GetMetricsResponse>, Status> {
        let none = ScaledObjectRef::default();
        let namespace = self.authorize(&request, request.get_ref().scaled_object_ref.as_ref().unwrap_or(&none))?;
        self.counted(self.answer_metrics(&namespace, request.into_inner()).await)
    }
}

impl Scaler {
    /// Creates the scaler and registers its metrics.
    pub fn new(system: &Resources, replicas: Replicas, registry: &Registry) -> Result<Scaler, prometheus::Error> {
        let metrics = ScalerMetrics::register(registry)?;
        let Resources { catalog_sync, stopping, in_flight, .. } = system.clone();
        Ok(Scaler {
            system: Replica::new(system),
            replicas,
            catalog_sync,
            stopping,
            in_flight,
            metrics,
            watched: Shares::new(WATCHED_QUEUES_MAX),
        })
    }

    /// Authorizes a request and returns its namespace.
    fn authorize<R>(&self, request: &Request<R>, object: &ScaledObjectRef) -> Result<Scaled, Status> {
        let call = request
            .extensions()
            .get::<CallContext>()
            .ok_or_else(|| ErrorReason::Unauthenticated.status("the call is not authenticated"))?;
        let of_call = call.named_namespace();
        let namespace = validate::scaled_namespace(object, of_call.as_deref());
        let namespace = namespace.map_err(|error| self.count_failure(error.into()))?;
        let namespace = namespace.unwrap_or(DEFAULT_NAMESPACE);
        let caller =
            call.caller.clone().within(namespace).audited("/externalscaler.ExternalScaler", Class::Status, None);
        caller.authorize(object).inspect_err(|status| caller.audit().fail(status))?;
        let coordinator = request.extensions().get::<Option<Coordinator>>().cloned().flatten();
        Ok(Scaled { name: namespace.to_owned(), coordinator })
    }

    async fn workload(&self, scaled: &Scaled, scaling: &Scaling) -> Result<Workload, RequestError> {
        let Some(coordinator) = &scaled.coordinator else {
            return self.replica(&scaled.name).await?.workload(scaling).await;
        };
        let mut total = Workload::default();
        for queue in &scaling.queues {
            let request = GetWorkloadRequest { queue: queue.clone(), lead_time_ms: scaling.lead_time_ms };
            let GetWorkloadResponse { waiting, leased, blocked } = coordinator.get_workload(request).await?;
            total = total + Workload { waiting, leased, blocked };
        }
        Ok(total)
    }

    async fn needs_any(&self, scaled: &Scaled, scaling: &Scaling) -> Result<bool, RequestError> {
        match scaled.coordinator {
            Some(_) => Ok(workload::is_active(self.workload(scaled, scaling).await?, scaling)),
            None => self.replica(&scaled.name).await?.needs_any(scaling).await,
        }
    }

    async fn replica(&self, namespace: &str) -> Result<Replica, RequestError> {
        if namespace == DEFAULT_NAMESPACE {
            return Ok(self.system.clone());
        }
        self.catalog_sync.admit().await?;
        if let Some(replica) = self.replicas.named(namespace) {
            return Ok(Replica::new(&replica.resources));
        }
        let name = namespace.to_owned();
        let is_known = self
            .system
            .executor
            .group()
            .read(Consistency::Stale, move |machine| !machine.catalog().groups_of(&name).is_empty());
        if !is_known.await? {
            return Err(RequestError::no_namespace(namespace));
        }
        let message =
            format!("this node has no replica of namespace `{namespace}`; send the request to a node that has one");
        Err(unavailable(message).into())
    }

    async fn answer_is_active(
        &self,
        namespace: &Scaled,
        object: ScaledObjectRef,
    ) -> Result<IsActiveResponse, RequestError> {
        let scaling = validate::scaling(object)?;
        Ok(IsActiveResponse { result: self.needs_any(namespace, &scaling).await? })
    }

    async fn answer_metrics(
        &self,
        namespace: &Scaled,
        request: GetMetricsRequest,
    ) -> Result<GetMetricsResponse, RequestError> {
        if request.metric_name != METRIC_NAME {
            return Err(Invalid { field: "metricName".into(), problem: format!("must be `{METRIC_NAME}`") }.into());
        }
        let scaling = validate::scaling(request.scaled_object_ref.unwrap_or_default())?;
        let messages = workload::metric(self.workload(namespace, &scaling).await?, &scaling);
        let value = MetricValue {
            metric_name: METRIC_NAME.to_owned(),
            metric_value: signed(messages),
            metric_value_float: messages as f64,
        };
        Ok(GetMetricsResponse { metric_values: vec![value] })
    }

    fn watch(&self, scaled: Scaled, object: ScaledObjectRef) -> Result<Watch, RequestError> {
        let scaling = validate::scaling(object)?;
        let fairness_key = fairness_key();
        let Some(watched) = self.watched.take(fairness_key, scaling.queues.len()) else {
            self.in_flight.count_refusal("watches");
            let message = format!(
                "too many watched queues for this scaler (all scalers on this node share a limit of \
                 {WATCHED_QUEUES_MAX}); use polling instead"
            );
            return Err(ErrorReason::LimitReached.status(message).into());
        };
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.metrics.streams.inc();
        Ok(Watch { scaler: self.clone(), scaled, scaling, polls, last_sent: None, fairness_key, _watched: watched })
    }

    fn counted<T>(&self, answer: Result<T, RequestError>) -> Result<Response<T>, Status> {
        let answer = answer.map_err(|error| self.count_failure(error))?;
        self.metrics.count(Code::Ok);
        Ok(Response::new(answer))
    }

    fn count_failure(&self, error: RequestError) -> Status {
        let status = Status::from(error);
        self.metrics.count(status.code());
        tracing::debug!(%status, "a scaler request failed");
        status
    }
}

impl Replica {
    fn new(resources: &Resources) -> Replica {
        Replica { executor: Executor::new(resources), clock: resources.clock.clone() }
    }

    /// Returns the total backlog of the queues, including messages that will become due within the configured lead
    /// time.
    ///
    /// Each queue is read separately instead of from one consistent view, so that log entries can be applied between
    /// the reads.
    async fn workload(&self, scaling: &Scaling) -> Result<Workload, RequestError> {
        self.check_current()?;
        let clock_ms = self.clock.now_ms();
        let lead_time_ms = scaling.lead_time_ms;
        let mut total = Workload::default();
        for queue in &scaling.queues {
            let name = queue.clone();
            let workload = self.executor.read_permit(Consistency::Stale).await?.read(move |machine, store| {
                // Use the later of the state machine's clock and this node's clock. The state machine's clock may lag
                // because it advances only when log entries are applied, but it can also be ahead.
                machine.workload(store, &name, machine.now_ms().max(clock_ms), lead_time_ms)
            });
            total = total + workload.await??.ok_or_else(|| not_found(queue))?;
        }
        Ok(total)
    }

    /// Returns whether at least one worker is needed. Checks the in-memory message counts first, which usually avoids
    /// reading the state store.
    async fn needs_any(&self, scaling: &Scaling) -> Result<bool, RequestError> {
        self.check_current()?;
        let queues = scaling.queues.clone();
        let at_hand = self.executor.group().read(Consistency::Stale, move |machine| {
            let workloads =
                queues.iter().map(|queue| workload::at_hand(machine, queue).ok_or_else(|| not_found(queue)));
            workloads.sum::<Result<Workload, Refusal>>()
        });
        Ok(workload::is_active(at_hand.await??, scaling) || workload::is_active(self.workload(scaling).await?, scaling))
    }

    /// Fails if this replica is not up to date. A lagging replica could report non-empty queues as empty and cause a
    /// scale-down, whereas an error leaves the worker count unchanged.
    fn check_current(&self) -> Result<(), RequestError> {
        self.executor.check_complete(LAG_MAX).map_err(|reason| RequestError::CatchingUp { reason: reason.to_string() })
    }
}

impl Watch {
    fn into_stream(self) -> BoxStream<'static, Result<IsActiveResponse, Status>> {
        stream::unfold(Some(self), |watch| async {
            let mut watch = watch?;
            match watch.next_change().await {
                Ok(Some(result)) => Some((Ok(IsActiveResponse { result }), Some(watch))),
                Ok(None) => None,
                Err(error) => Some((Err(watch.scaler.count_failure(error)), None)),
            }
        })
        .boxed()
    }

    /// Waits until the scaled object becomes active (needs workers) or inactive, and returns the new value. The first
    /// call returns immediately.
    ///
    /// Returns `None` when this node shuts down. The stream then ends without an error, which makes KEDA reconnect to
    /// another node within seconds.
    async fn next_change(&mut self) -> Result<Option<bool>, RequestError> {
        loop {
            tokio::select! {
                () = self.scaler.stopping.draining() => return Ok(None),
                _ = self.polls.tick() => {}
            }
            // Look up the replica on every poll, because it may have moved to another node.
            let is_active = on_behalf_of(self.fairness_key, self.scaler.needs_any(&self.scaled, &self.scaling)).await?;
            if self.last_sent.replace(is_active) != Some(is_active) {
                return Ok(Some(is_active));
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.scaler.metrics.streams.dec();
    }
}

/// Returns the error for an unknown queue. The name may be misspelled, or the queue may not have been replicated to
/// this node yet. In either case, reporting zero messages would wrongly scale the workers to zero.
fn not_found(queue: &str) -> Refusal {
    Refusal::QueueNotFound { queue: queue.to_owned() }
}

fn metric_spec(object: ScaledObjectRef) -> Result<GetMetricSpecResponse, RequestError> {
    let target = validate::scaling(object)?.messages_per_replica;
    let spec = MetricSpec {
        metric_name: METRIC_NAME.to_owned(),
        target_size: signed(target),
        target_size_float: target as f64,
    };
    Ok(GetMetricSpecResponse { metric_specs: vec![spec] })
}

/// Returns the namespace of a scaler request. KEDA sends the namespace in the request body, so this function buffers
/// the body and restores it for the handler.
pub(super) async fn peek_namespace(call: &Call, requests: &mut Body) -> Result<Option<String>, Status> {
    let body = Limited::new(std::mem::take(requests), PREFIX_BYTES + SCALER_REQUEST_BYTES_MAX);
    let unread = |error: tower::BoxError| match error.downcast::<Status>() {
        Ok(status) => *status,
        Err(_) => ErrorReason::RequestTooLarge
            .status(format!("a scaler request must not exceed {SCALER_REQUEST_BYTES_MAX} bytes")),
    };
    let bytes = body.collect().await.map_err(unread)?.to_bytes();
    *requests = Body::new(Full::new(bytes.clone()));
    // Decoding errors are ignored here because the service rejects malformed requests.
    let message = bytes.get(PREFIX_BYTES..).unwrap_or_default();
    let object = match call.path().ends_with("/GetMetrics") {
        true => GetMetricsRequest::decode(message).ok().and_then(|asked| asked.scaled_object_ref),
        false => ScaledObjectRef::decode(message).ok(),
    };
    let object = object.unwrap_or_default();
    let of_call = call.named_namespace();
    let name = validate::scaled_namespace(&object, of_call.as_deref()).ok().flatten();
    Ok(name.map(str::to_owned))
}
