//! The operations that report and end the pause of a restored namespace.

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_machine::{Command, Identify, Machine, ResumeNamespace};
use dwell_proto::v1;

use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::owner_gate::OwnerGate;
use crate::broker::resources::Resources;
use crate::maintenance::restore::pause_to_proto;

/// Handles requests about a namespace's pause.
#[derive(Clone)]
pub struct PauseHandler {
    executor: Executor,
    clock: ClusterClock,
    owner_gate: OwnerGate,
}

impl PauseHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            clock: resources.clock.clone(),
            owner_gate: resources.owner_gate.clone(),
        }
    }

    #[tracing::instrument(skip_all)]
    pub async fn get_pause_status(
        &self,
        call: &CallContext,
        _: v1::GetPauseStatusRequest,
    ) -> Result<v1::GetPauseStatusResponse, RequestError> {
        if call.consistency() == Consistency::Linearizable {
            self.record_accepted_loss().await?;
        }
        let permit = self.executor.read_permit(call.consistency()).await?;
        let now_ms = self.clock.now_ms();
        let caller = call.caller.clone();
        let read = permit.read(move |machine, store| {
            caller.with_permissions(|meets| machine.pause_status(store, now_ms, |name| meets(&Requirement::List(name))))
        });
        let pause = read.await??.map(pause_to_proto);
        Ok(v1::GetPauseStatusResponse { pause })
    }

    #[tracing::instrument(skip_all)]
    pub async fn resume_namespace(
        &self,
        _: &CallContext,
        _: v1::ResumeNamespaceRequest,
    ) -> Result<v1::ResumeNamespaceResponse, RequestError> {
        self.record_accepted_loss().await?;
        let is_paused = self.executor.group().read(Consistency::Linearizable, Machine::is_paused).await?;
        if is_paused {
            // Resuming fires the schedules that are due.
            self.owner_gate.wait(self.executor.group()).await?;
            self.executor.execute(Command::ResumeNamespace(ResumeNamespace {})).await?;
        }
        Ok(v1::ResumeNamespaceResponse { resumed: is_paused })
    }

    /// Waits for the pause that an accepted data loss may start. It starts with the leader's first proposal, which a
    /// read could otherwise overtake.
    async fn record_accepted_loss(&self) -> Result<(), RequestError> {
        if self.executor.group().recovery().gate().accepted_loss().term().is_some() {
            self.executor.propose(Command::Identify(Identify::default())).await?;
        }
        Ok(())
    }
}
