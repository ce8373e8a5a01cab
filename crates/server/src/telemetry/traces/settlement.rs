//! Trace spans for the acks, nacks and rejects of sampled messages that this node delivered.

use std::sync::Arc;
use std::time::SystemTime;

use dwell_consensus::types::GroupId;
use dwell_machine::{Command, Lease};
use dwell_proto::v1;
use tonic::Status;

use super::leases::Leased;
use super::span::{Operation, Span, dwell_attribute, message_id, outcome_unknown, refusal};
use super::tracer::{Tracer, Traces};

/// The in-progress trace spans of an ack, nack or reject. If this value is dropped before the request completes, the
/// spans record an unknown outcome.
pub struct SettlementSpans {
    tracer: Arc<Tracer>,
    started: SystemTime,
    operation: Operation,
    leases: Vec<(Lease, Leased)>,
}

impl Traces {
    /// Starts a span for each sampled message that `command` acks, nacks or rejects. Returns `None` if there are no
    /// such messages.
    pub fn start_settlement(&self, group: GroupId, command: &Command) -> Option<Box<SettlementSpans>> {
        let tracer = self.0.as_ref()?;
        let mut known = tracer.leases.lock();
        if known.is_empty() {
            return None;
        }
        let mut take = |leases: &[Lease]| -> Vec<(Lease, Leased)> {
            leases.iter().filter_map(|lease| known.take(group, lease).map(|leased| (*lease, leased))).collect()
        };
        let (operation, leases) = match command {
            Command::Ack(ack) => (Operation::Ack, take(&ack.leases)),
            Command::Nack(nack) if nack.reject => (Operation::Reject, take(&nack.leases)),
            Command::Nack(nack) => (Operation::Nack, take(&nack.leases)),
            Command::Transact(transact) => {
                (Operation::Ack, transact.acks.iter().flat_map(|ack| take(&ack.leases)).collect())
            }
            // Other commands, including lease extensions, do not settle messages.
            _ => return None,
        };
        if leases.is_empty() {
            return None;
        }
        Some(Box::new(SettlementSpans { tracer: tracer.clone(), started: SystemTime::now(), operation, leases }))
    }
}

impl SettlementSpans {
    /// Finishes the spans and records the result of the command. On success, `answer` lists the leases that were no
    /// longer valid.
    pub fn answered(mut self, answer: Result<&[v1::Lease], &Status>) {
        self.finish(|lease| match answer {
            Ok(lost) if lost.iter().any(|lost| lost.token == lease.token && lost.sequence == lease.sequence) => {
                Some(("lease_lost", "the lease was no longer held".to_owned()))
            }
            Ok(_) => None,
            Err(status) => Some(refusal(status)),
        });
    }

    fn finish(&mut self, problem: impl Fn(&Lease) -> Option<(&'static str, String)>) {
        let ended = SystemTime::now();
        for (lease, leased) in std::mem::take(&mut self.leases) {
            self.tracer.exporter.export(Span {
                parent: leased.message.clone(),
                operation: self.operation,
                attributes: vec![message_id(&leased.handle), dwell_attribute("attempt", leased.attempt)],
                namespace: leased.handle.namespace,
                destination: leased.handle.queue,
                started: self.started,
                ended,
                links: vec![leased.message, leased.delivery],
                error: problem(&lease),
            });
        }
    }
}

impl Drop for SettlementSpans {
    fn drop(&mut self) {
        self.finish(|_| Some(outcome_unknown()));
    }
}
