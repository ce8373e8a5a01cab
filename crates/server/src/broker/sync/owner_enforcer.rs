//! Suspends the schedules and push queues whose owners have lost access, and lifts the suspension when it returns.
//!
//! The leader of every namespace compares the stored suspensions with [`Access::suspension`] whenever the users, the
//! work or the leadership change. It therefore does not matter how an owner lost access, or who led at the time. The
//! same task replicates the [`WriteGrants`].

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::{Consistency, Group};
use dwell_machine::{Command, OwnedWork, SetSuspension, Suspension, WorkKind};
use futures::future::try_join_all;
use tokio::sync::{Notify, watch};

use crate::auth::Access;
use crate::broker::error::RequestError;
use crate::broker::owner_gate::{Checked, OwnerGate};
use crate::broker::resources::Resources;
use crate::broker::sync::write_grants::WriteGrants;
use crate::namespaces::cluster_view::ClusterView;
use crate::namespaces::namespace::Namespace;

/// The number of schedules or queues to check per batch. Reading a batch blocks the state machine.
const STEP: usize = 200;
/// How long to wait before retrying if the work cannot be read or if the user cache may be stale.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The minimum time between the checks that declarations cause, so that a burst of them shares one.
const DECLARATION_INTERVAL: Duration = Duration::from_millis(100);

/// The task that keeps a replica in line with the users while this node leads it.
pub struct OwnerEnforcer {
    group: Group,
    access: Access,
    catalog_sync: CatalogSync,
    cluster_view: ClusterView,
    namespace: Namespace,
    gate: OwnerGate,
    work_declared: Arc<Notify>,
    write_grants: WriteGrants,
}

impl OwnerEnforcer {
    pub fn new(resources: &Resources) -> Self {
        Self {
            group: resources.group.clone(),
            access: resources.access.clone(),
            catalog_sync: resources.catalog_sync.clone(),
            cluster_view: resources.cluster_view.clone(),
            namespace: resources.namespace.clone(),
            gate: resources.owner_gate.clone(),
            work_declared: resources.dispatcher.work_declared(),
            write_grants: WriteGrants::new(resources),
        }
    }

    /// Runs until the Raft group stops.
    pub async fn run(self) {
        let never_changes = watch::Sender::new(());
        let mut users = self.access.changes().unwrap_or_else(|| never_changes.subscribe());
        let mut leadership = self.group.leadership.clone();
        // The first check uses a linearizable read, because a new leader may not have applied all declarations yet.
        // Later checks use stale reads to avoid waking an idle Raft group.
        let mut consistency = Consistency::Linearizable;
        if self.access.is_on() {
            self.catalog_sync.started().await;
        }
        loop {
            users.mark_unchanged();
            let leads = leadership.borrow_and_update().is_local;
            let outcome = if leads { self.enforce(consistency).await.ok() } else { None };
            // Open the gate even if the cache may be stale, so that timers do not depend on `default`.
            self.gate.set(outcome.map(|_| Checked { users: users.clone(), leadership: leadership.clone() }));
            let is_done = !leads || outcome == Some(true);
            if is_done {
                consistency = Consistency::Stale;
            }
            tokio::select! {
                changed = leadership.changed() => match changed {
                    Ok(()) => consistency = Consistency::Linearizable,
                    Err(_) => return,
                },
                Ok(()) = users.changed(), if leads => {}
                () = self.next_declaration(), if leads && self.access.is_on() => {}
                () = tokio::time::sleep(RETRY_AFTER), if !is_done => {}
            }
        }
    }

    /// Waits for new work. A declaration can be authorized before a revocation, and be applied after its check.
    async fn next_declaration(&self) {
        tokio::time::sleep(DECLARATION_INTERVAL).await;
        self.work_declared.notified().await;
    }

    /// Brings the namespace in line with the user cache. Returns false if that cache may be stale.
    async fn enforce(&self, consistency: Consistency) -> Result<bool, RequestError> {
        let mut is_complete = self.write_grants.replicate(consistency).await?;
        if !self.access.is_on() {
            return Ok(is_complete);
        }
        if matches!(consistency, Consistency::Linearizable) {
            // A new leader of `default` may only just have applied a change to the users.
            self.access.refresh().await;
        }
        for kind in [WorkKind::Push, WorkKind::Schedule] {
            let mut next = Some(0);
            while let Some(after) = next {
                let read = self.group.read(Consistency::Stale, move |machine| machine.owned_work(kind, after, STEP));
                let batch = read.await?;
                next = batch.get(STEP - 1).map(|last| last.id);
                is_complete &= self.update(batch).await?;
            }
        }
        Ok(is_complete)
    }

    /// Corrects the suspensions in `batch`. Returns false if the user cache may be stale, and some had to be left.
    async fn update(&self, mut batch: Vec<OwnedWork>) -> Result<bool, RequestError> {
        batch.retain(|work| self.access.suspension(work) != work.suspension);
        if batch.is_empty() {
            return Ok(true);
        }
        let is_current = self.access.catch_up().await && self.cluster_view.current().await.is_some();
        let known_until_ms = self.access.known_until_ms().await;
        let changes = batch.into_iter().filter_map(|work| {
            let suspension = self.access.suspension(&work);
            // A stale cache may lack the revocation that an earlier leader enforced, or the permission of a new owner.
            let is_certain = is_current || suspension.is_some() && work.owned_since_ms <= known_until_ms;
            (is_certain && suspension != work.suspension).then(|| self.propose(work, suspension))
        });
        let changes: Vec<_> = changes.collect();
        try_join_all(changes).await?;
        Ok(is_current)
    }

    async fn propose(&self, work: OwnedWork, suspension: Option<Suspension>) -> Result<(), RequestError> {
        let namespace = self.namespace.name();
        let kind = work.kind();
        let OwnedWork { name, owner, .. } = work;
        let noun = match kind {
            WorkKind::Schedule => "schedule",
            WorkKind::Push => "push",
        };
        match suspension {
            Some(suspension) => {
                let reason = suspension.explain(kind, &owner.name);
                tracing::warn!(namespace, name, reason, "suspending a {noun}");
            }
            None => tracing::info!(namespace, name, "lifting the suspension of a {noun}"),
        }
        let command = SetSuspension { kind: kind.into(), name, owner, suspension: suspension.map(i32::from) };
        // There is no timeout, because an abandoned proposal could be applied after the next comparison.
        self.group.proposer.propose(Command::SetSuspension(command)).await?;
        Ok(())
    }
}
