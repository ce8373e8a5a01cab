//! Records a history during a run.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::event::{Answer, Call, ClusterEvent, Event, Function, History, Kind, Process, Topology, Value};

/// A handle for recording events. Clones append to the same history.
#[derive(Clone)]
pub struct Recorder {
    /// A function that returns the actual time elapsed since the start of the run.
    elapsed: Arc<dyn Fn() -> Duration + Send + Sync>,
    events: Arc<Mutex<Vec<Event>>>,
}

impl fmt::Debug for Recorder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Recorder").field("events", &self.events()).finish_non_exhaustive()
    }
}

/// A call in flight.
#[derive(Debug, Clone, Copy)]
#[must_use = "pass the invocation to `ok`, `fail` or `info` to record its outcome"]
pub struct Invocation {
    index: u64,
    process: Process,
    function: Function,
}

impl Recorder {
    /// Creates a recorder for a run that began at `start`.
    pub fn new(start: Instant) -> Recorder {
        Recorder::with_clock(move || Instant::now().duration_since(start))
    }

    /// Creates a recorder that timestamps events by calling `elapsed`, which must be monotonic.
    pub fn with_clock(elapsed: impl Fn() -> Duration + Send + Sync + 'static) -> Recorder {
        Recorder { elapsed: Arc::new(elapsed), events: Arc::default() }
    }

    /// Returns the time elapsed since the start of the run. Injected clock faults do not affect it.
    pub fn now(&self) -> Duration {
        (self.elapsed)()
    }

    /// Records the start of a call. Must be called before the request is sent.
    pub fn invoke(&self, process: u32, call: Call) -> Invocation {
        let process = Process::Client(process);
        let function = call.function();
        let index = self.push(process, Kind::Invoke, function, Value::Call(call));
        Invocation { index, process, function }
    }

    /// Records that a call took effect.
    pub fn ok(&self, invocation: Invocation, answer: Answer) {
        self.complete(invocation, Kind::Ok, Some(answer), None);
    }

    /// Records that a call failed and will never take effect.
    pub fn fail(&self, invocation: Invocation, error: impl ToString) {
        self.complete(invocation, Kind::Fail, None, Some(error.to_string()));
    }

    /// Records that a call's outcome is unknown: it may have taken effect, or may do so later.
    pub fn info(&self, invocation: Invocation, error: impl ToString) {
        self.complete(invocation, Kind::Info, None, Some(error.to_string()));
    }

    /// Records the queues and exchanges that the workload declared.
    pub fn topology(&self, topology: Topology) {
        self.cluster_event(ClusterEvent::Topology(topology));
    }

    /// Records the start of a fault. Must be called before the fault is injected.
    pub fn fault_started(
        &self,
        fault: impl Into<String>,
        description: impl Into<String>,
        nodes: impl IntoIterator<Item = impl Into<String>>,
    ) {
        let nodes = nodes.into_iter().map(Into::into).collect();
        self.cluster_event(ClusterEvent::StartFault { fault: fault.into(), description: description.into(), nodes });
    }

    /// Records the end of a fault. Must be called after the fault is healed.
    pub fn fault_stopped(&self, fault: impl Into<String>, description: impl Into<String>) {
        self.cluster_event(ClusterEvent::StopFault { fault: fault.into(), description: description.into() });
    }

    /// Records a node's clock error. Call this before skewing the clock, and again with an error of zero after
    /// resetting the clock.
    pub fn clock_error(&self, node: impl Into<String>, error_ms: i64) {
        self.clock_drift(node, error_ms, 0);
    }

    /// Records that a node's clocks run fast by `drift_ppm` parts per million. `error_ms` is the worst-case error that
    /// the node's wall clock will reach.
    pub fn clock_drift(&self, node: impl Into<String>, error_ms: i64, drift_ppm: i64) {
        self.cluster_event(ClusterEvent::Clock { node: node.into(), error_ms, drift_ppm });
    }

    /// Records whether a watermark may block publishes. Call this before filling the disks, and after freeing them.
    pub fn watermark(&self, is_reached: bool) {
        self.cluster_event(ClusterEvent::Watermark { is_reached });
    }

    /// Records that the AMQP workload's queues are empty and will stay empty.
    pub fn amqp_drained(&self) {
        self.cluster_event(ClusterEvent::AmqpDrained);
    }

    /// Records the true wall-clock time. One call per history is sufficient.
    pub fn time_of_day(&self, unix_ms: i64) {
        self.cluster_event(ClusterEvent::TimeOfDay { unix_ms });
    }

    /// Records the smallest size of the cluster during the run. Must be called before any clock fault.
    pub fn members(&self, count: u64) {
        self.cluster_event(ClusterEvent::Members { count });
    }

    /// Records that a node is starting. Must be called before its process is spawned.
    pub fn started(&self, node: impl Into<String>) {
        self.cluster_event(ClusterEvent::Started { node: node.into() });
    }

    /// Records the digest of a node's state machine at log index `applied_index`.
    pub fn digest(&self, node: impl Into<String>, applied_index: u64, digest: impl Into<String>) {
        self.cluster_event(ClusterEvent::Digest { node: node.into(), applied_index, digest: digest.into() });
    }

    /// Records that all faults are healed and that no more will be injected.
    pub fn healed(&self) {
        self.cluster_event(ClusterEvent::Healed);
    }

    /// Discards all events to start a new history of the same cluster. No call may be in flight.
    pub fn reset(&self) {
        self.events.lock().clear();
    }

    /// Returns a copy of the history so far.
    pub fn history(&self) -> History {
        History { events: self.events.lock().clone() }
    }

    /// Returns the number of recorded events.
    pub fn events(&self) -> usize {
        self.events.lock().len()
    }

    fn cluster_event(&self, cluster_event: ClusterEvent) {
        self.push(Process::Nemesis, Kind::Info, cluster_event.function(), Value::ClusterEvent(cluster_event));
    }

    fn complete(&self, invocation: Invocation, kind: Kind, answer: Option<Answer>, error: Option<String>) {
        let value = Value::Answer { call: invocation.index, answer, error };
        self.push(invocation.process, kind, invocation.function, value);
    }

    fn push(&self, process: Process, kind: Kind, function: Function, value: Value) -> u64 {
        let mut events = self.events.lock();
        // Read the clock while holding the lock, so that a later event never has an earlier timestamp.
        let time_ns = u64::try_from(self.now().as_nanos()).unwrap_or(u64::MAX);
        let index = events.len() as u64;
        events.push(Event { index, process, kind, function, time_ns, value });
        index
    }
}
