//! KEDA's external scaler, `externalscaler.ExternalScaler`: how many workers a queue needs.
//!
//! Each node answers by itself from what it has applied, leader or not: who scales workers asks often, may be a moment
//! behind, and must be answered while there is no leader.

mod demand;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::Consistency;
use dwell_consensus::proposer::Party;
use dwell_consensus::recovery::RecoveryGate;
use dwell_machine::Refusal;
use dwell_proto::externalscaler::external_scaler_server::ExternalScaler;
use dwell_proto::externalscaler::{
    GetMetricSpecResponse, GetMetricsRequest, GetMetricsResponse, IsActiveResponse, MetricSpec, MetricValue,
    ScaledObjectRef,
};
use dwell_shares::{Share, Shares};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use prometheus::Registry;
use tokio::time::{Interval, MissedTickBehavior, interval};
use tonic::{Code, Request, Response, Status};

use self::demand::Demand;
use super::{Services, named_namespace, signed};
use crate::access::Caller;
use crate::asker::{on_behalf_of, party};
use crate::http::LAG_MAX;
use crate::metrics::ScalerMetrics;
use crate::status::{Invalid, RequestError};
use crate::validate::{self, Scaling};

/// The metric. Kubernetes puts it into paths of URLs, so that it does not hold the names of queues, which may be any text.
const METRIC_NAME: &str = "dwell-messages";
/// Largest request: some names.
pub const SCALER_REQUEST_BYTES_MAX: usize = 64 * 1024;
/// How often a stream looks whether something has changed. Time alone changes it, without anything being applied.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Most queues that all streams of a node look at together, a queue that two of them look at twice. One user has half of them at most.
const WATCHED_QUEUES_MAX: usize = 200;

/// Finds this node's replica of a namespace.
type Lookup = dyn Fn(&str) -> Option<(Services, RecoveryGate)> + Send + Sync;

/// The service; cheap to clone.
#[derive(Clone)]
pub struct Scaler {
    services: Services,
    gate: RecoveryGate,
    lookup: Arc<Lookup>,
    metrics: ScalerMetrics,
    /// The queues that streams look at.
    watched: Shares<Party>,
}

/// A stream of [`ExternalScaler::stream_is_active`].
struct Watch {
    scaler: Scaler,
    namespace: String,
    scaling: Scaling,
    looks: Interval,
    /// What the other end knows.
    told: Option<bool>,
    /// Whose it is.
    party: Party,
    _watched: Share<Party>,
}

/// This node's replica of a namespace.
struct Replica {
    services: Services,
    /// While it is closed to elections the replica has lost its state, and answers nothing.
    gate: RecoveryGate,
}

#[tonic::async_trait]
impl ExternalScaler for Scaler {
    #[tracing::instrument(skip_all, fields(namespace = %request.get_ref().namespace, name = %request.get_ref().name))]
    async fn is_active(&self, request: Request<ScaledObjectRef>) -> Result<Response<IsActiveResponse>, Status> {
        let namespace = self.judged(&request, request.get_ref())?;
        self.counted(self.answer_is_active(&namespace, request.into_inner()).await)
    }

    type StreamIsActiveStream = BoxStream<'static, Result<IsActiveResponse, Status>>;

    #[tracing::instrument(skip_all, fields(namespace = %request.get_ref().namespace, name = %request.get_ref().name))]
    async fn stream_is_active(
        &self,
        request: Request<ScaledObjectRef>,
    ) -> Result<Response<Self::StreamIsActiveStream>, Status> {
        let namespace = self.judged(&request, request.get_ref())?;
        self.counted(self.watch(namespace, request.into_inner()).map(Watch::into_stream))
    }

    #[tracing::instrument(skip_all, fields(namespace = %request.get_ref().namespace, name = %request.get_ref().name))]
    async fn get_metric_spec(
        &self,
        request: Request<ScaledObjectRef>,
    ) -> Result<Response<GetMetricSpecResponse>, Status> {
        self.judged(&request, request.get_ref())?;
        self.counted(metric_spec(request.into_inner()))
    }

    #[tracing::instrument(skip_all, fields(metric = %request.get_ref().metric_name))]
    async fn get_metrics(&self, request: Request<GetMetricsRequest>) -> Result<Response<GetMetricsResponse>, Status> {
        let none = ScaledObjectRef::default();
        let namespace = self.judged(&request, request.get_ref().scaled_object_ref.as_ref().unwrap_or(&none))?;
        self.counted(self.answer_metrics(&namespace, request.into_inner()).await)
    }
}

impl Scaler {
    /// Registers its metrics. `services` and `gate` are the system group's; `lookup` finds those of this node's replica of
    /// another namespace.
    pub fn new(
        services: Services,
        gate: RecoveryGate,
        lookup: impl Fn(&str) -> Option<(Services, RecoveryGate)> + Send + Sync + 'static,
        registry: &Registry,
    ) -> Result<Scaler, prometheus::Error> {
        let metrics = ScalerMetrics::register(registry)?;
        Ok(Scaler { services, gate, lookup: Arc::new(lookup), metrics, watched: Shares::new(WATCHED_QUEUES_MAX) })
    }

    /// The namespace that a request is about, if its user may ask that there.
    fn judged<R: Any>(&self, request: &Request<R>, object: &ScaledObjectRef) -> Result<String, Status> {
        let of_call = named_namespace(request.metadata());
        let namespace = validate::scaled_namespace(object, of_call.as_deref());
        let namespace = namespace.map_err(|error| self.unanswered(error.into()))?;
        let namespace = namespace.unwrap_or(self.services.namespace.name());
        Caller::of(request.extensions())?.within(namespace).may(request.get_ref())?;
        Ok(namespace.to_owned())
    }

    async fn replica(&self, namespace: &str) -> Result<Replica, RequestError> {
        if namespace == self.services.namespace.name() {
            return Ok(Replica { services: self.services.clone(), gate: self.gate.clone() });
        }
        self.services.lease.holder().acquire().await?;
        if let Some((services, gate)) = (self.lookup)(namespace) {
            return Ok(Replica { services, gate });
        }
        let (name, namespace) = (namespace.to_owned(), namespace.to_owned());
        let is_known =
            self.services.group.read(Consistency::Stale, move |machine| machine.catalog().get(&name).is_some());
        Err(if is_known.await? {
            RequestError::NoReplica { namespace }
        } else {
            RequestError::NoNamespace { namespace }
        })
    }

    async fn answer_is_active(
        &self,
        namespace: &str,
        object: ScaledObjectRef,
    ) -> Result<IsActiveResponse, RequestError> {
        let scaling = validate::scaling(object)?;
        Ok(IsActiveResponse { result: self.replica(namespace).await?.needs_any(&scaling).await? })
    }

    async fn answer_metrics(
        &self,
        namespace: &str,
        request: GetMetricsRequest,
    ) -> Result<GetMetricsResponse, RequestError> {
        if request.metric_name != METRIC_NAME {
            return Err(Invalid { field: "metricName".into(), problem: format!("must be `{METRIC_NAME}`") }.into());
        }
        let scaling = validate::scaling(request.scaled_object_ref.unwrap_or_default())?;
        let messages = self.replica(namespace).await?.demand(&scaling).await?.messages(&scaling);
        let value = MetricValue {
            metric_name: METRIC_NAME.to_owned(),
            metric_value: signed(messages),
            metric_value_float: messages as f64,
        };
        Ok(GetMetricsResponse { metric_values: vec![value] })
    }

    fn watch(&self, namespace: String, object: ScaledObjectRef) -> Result<Watch, RequestError> {
        let scaling = validate::scaling(object)?;
        let party = party();
        let Some(watched) = self.watched.take(party, scaling.queues.len()) else {
            self.services.under_way.count_refusal("watches");
            return Err(RequestError::TooManyWatched { max: WATCHED_QUEUES_MAX });
        };
        let mut looks = interval(LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.metrics.streams.inc();
        Ok(Watch { scaler: self.clone(), namespace, scaling, looks, told: None, party, _watched: watched })
    }

    fn counted<T>(&self, answer: Result<T, RequestError>) -> Result<Response<T>, Status> {
        let answer = answer.map_err(|error| self.unanswered(error))?;
        self.metrics.count(Code::Ok);
        Ok(Response::new(answer))
    }

    fn unanswered(&self, error: RequestError) -> Status {
        let status = Status::from(error);
        self.metrics.count(status.code());
        tracing::debug!(%status, "a scaler was not answered");
        status
    }
}

impl Replica {
    /// What there is, and what becomes due within the lead time.
    ///
    /// Queue by queue, and not as of one entry: entries are applied in between, which otherwise would wait for all of it.
    async fn demand(&self, scaling: &Scaling) -> Result<Demand, RequestError> {
        self.check_current()?;
        let clock_ms = self.services.clock.now_ms();
        let lead_time_ms = scaling.lead_time_ms;
        let mut total = Demand::default();
        for queue in &scaling.queues {
            let name = queue.clone();
            let demand = self.services.look(Consistency::Stale).await.at(move |machine, store| {
                // Machine time stands still while nothing happens, and may be ahead of this node's clock.
                Demand::soon(machine, store, &name, machine.now_ms().max(clock_ms), lead_time_ms)
            });
            total = total + demand.await??.ok_or_else(|| not_found(queue))?;
        }
        Ok(total)
    }

    /// Should there be any replica? Mostly it is enough to look at counts in memory.
    async fn needs_any(&self, scaling: &Scaling) -> Result<bool, RequestError> {
        self.check_current()?;
        let queues = scaling.queues.clone();
        let at_hand = self.services.group.read(Consistency::Stale, move |machine| {
            let demands = queues.iter().map(|queue| Demand::at_hand(machine, queue).ok_or_else(|| not_found(queue)));
            demands.sum::<Result<Demand, Refusal>>()
        });
        Ok(at_hand.await??.is_active(scaling) || self.demand(scaling).await?.is_active(scaling))
    }

    /// A node that has most of its log still to apply would report queues empty that are not, and have workers taken
    /// away. No answer changes nothing.
    fn check_current(&self) -> Result<(), RequestError> {
        if self.gate.is_recovering() {
            return Err(RequestError::CatchingUp { reason: "it recovers from damage of its files".into() });
        }
        self.services.check_following()?;
        let status = self.services.group.status();
        let lag = status.committed_index.saturating_sub(status.applied_index);
        if lag > LAG_MAX {
            return Err(RequestError::CatchingUp { reason: format!("{lag} log entries are still to be applied") });
        }
        Ok(())
    }
}

impl Watch {
    fn into_stream(self) -> BoxStream<'static, Result<IsActiveResponse, Status>> {
        stream::unfold(Some(self), |watch| async {
            let mut watch = watch?;
            match watch.next_change().await {
                Ok(Some(result)) => Some((Ok(IsActiveResponse { result }), Some(watch))),
                Ok(None) => None,
                Err(error) => Some((Err(watch.scaler.unanswered(error)), None)),
            }
        })
        .boxed()
    }

    /// Waits until there is something else to tell than was told last; the first time that is at once. `None`: this node
    /// stops, and KEDA is to watch another one. After a stream that ends without an error it does so within seconds.
    async fn next_change(&mut self) -> Result<Option<bool>, RequestError> {
        loop {
            tokio::select! {
                () = self.scaler.services.stopping.draining() => return Ok(None),
                _ = self.looks.tick() => {}
            }
            // Anew each time: it may have been moved away.
            let replica = self.scaler.replica(&self.namespace).await?;
            let is_active = on_behalf_of(self.party, replica.needs_any(&self.scaling)).await?;
            if self.told.replace(is_active) != Some(is_active) {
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

/// An error and not zero: it may have been written wrong, or this node may not have heard of it yet, and zero would take
/// all workers away.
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
