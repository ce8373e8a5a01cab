//! The events that the harness records in the test history.

use std::sync::Arc;

use super::fault::Fault;
use super::node_id::NodeId;

/// An action that the harness took, or an observation that it made.
#[derive(Debug, Clone)]
pub struct Event {
    /// The kind of event.
    pub kind: EventKind,
    /// The related fault, if any.
    pub fault: Option<Fault>,
    /// The affected nodes.
    pub nodes: Vec<NodeId>,
    /// A human-readable description.
    pub text: String,
}

/// The kind of an [`Event`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// A fault is about to be injected.
    FaultStarted,
    /// A fault has been healed.
    FaultStopped,
    /// A node's clock offset changes to the given number of milliseconds.
    Clock(i64),
    /// A fault had an observable effect.
    Evidence,
    /// A fault had no observable effect.
    NoEvidence,
    /// A fault was skipped because it could not be injected.
    NotRun,
    /// A node exited unexpectedly.
    Exited,
    /// A node is being restarted after an unexpected exit.
    Restarted,
    /// A node's process is about to start, for any reason.
    Started,
    /// The cluster recovered from a fault, or failed to recover in time.
    Recovery,
}

impl EventKind {
    /// Returns the name used in logs and histories.
    pub fn name(self) -> &'static str {
        match self {
            EventKind::FaultStarted => "start",
            EventKind::FaultStopped => "stop",
            EventKind::Clock(_) => "clock",
            EventKind::Evidence => "evidence",
            EventKind::NoEvidence => "no-evidence",
            EventKind::NotRun => "not-run",
            EventKind::Exited => "exited",
            EventKind::Restarted => "restarted",
            EventKind::Started => "started",
            EventKind::Recovery => "recovery",
        }
    }
}

type Listener = dyn Fn(&Event) + Send + Sync;

/// A sink for harness events. Cheap to clone.
#[derive(Clone)]
pub struct Events(Arc<Listener>);

impl Events {
    /// Creates a sink that calls `listener` synchronously in the task that emits each event.
    pub fn new(listener: impl Fn(&Event) + Send + Sync + 'static) -> Events {
        Events(Arc::new(listener))
    }

    pub(crate) fn emit(&self, kind: EventKind, node: Option<NodeId>, text: impl Into<String>) {
        self.send(Event { kind, fault: None, nodes: node.into_iter().collect(), text: text.into() });
    }

    pub(crate) fn emit_fault(&self, kind: EventKind, fault: Fault, nodes: &[NodeId], text: impl Into<String>) {
        self.send(Event { kind, fault: Some(fault), nodes: nodes.to_vec(), text: text.into() });
    }

    pub(crate) fn emit_clock(&self, node: NodeId, error_ms: i64) {
        let text = format!("{error_ms:+} ms");
        self.send(Event { kind: EventKind::Clock(error_ms), fault: None, nodes: vec![node], text });
    }

    fn send(&self, event: Event) {
        (self.0)(&event);
    }
}

impl std::fmt::Debug for Events {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Events")
    }
}
