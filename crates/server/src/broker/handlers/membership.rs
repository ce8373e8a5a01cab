//! Membership and leadership changes.

use dwell_consensus::leader::error::MembershipError;
use dwell_consensus::types::NodeId;
use dwell_proto::v1;

use crate::broker::context::CallContext;
use crate::broker::error::{NamespaceError, RequestError};
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::namespaces::cluster_view::ClusterView;
use crate::namespaces::majority::keeps_majority;

/// Handles requests that change the cluster's membership or leadership.
#[derive(Clone)]
pub struct MembershipHandler {
    executor: Executor,
    cluster_view: ClusterView,
    may_bootstrap_again: bool,
}

impl MembershipHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            cluster_view: resources.cluster_view.clone(),
            may_bootstrap_again: resources.may_bootstrap_again,
        }
    }

    #[tracing::instrument(skip_all, fields(node_id = request.node_id))]
    pub async fn add_member(
        &self,
        _: &CallContext,
        request: v1::AddMemberRequest,
    ) -> Result<v1::AddMemberResponse, RequestError> {
        if self.executor.group().clock.manual().is_some() {
            return Err(RequestError::ManualClock("add a member"));
        }
        let member = validate::add_member(request)?;
        // A cluster that already has peers is not refused, because it may be replacing a failed node.
        let own_id = self.executor.group().node_id;
        if self.may_bootstrap_again && member.node_id != own_id && self.cluster_view.members().len() == 1 {
            return Err(MembershipError::MayBootstrapAgain(own_id).into());
        }
        let added =
            self.executor.group().membership().add_member(member.node_id, member.address, member.catch_up_timeout);
        let changed = added.await?;
        Ok(v1::AddMemberResponse { changed })
    }

    #[tracing::instrument(skip_all, fields(node_id = request.node_id))]
    pub async fn remove_member(
        &self,
        _: &CallContext,
        request: v1::RemoveMemberRequest,
    ) -> Result<v1::RemoveMemberResponse, RequestError> {
        let v1::RemoveMemberRequest { node_id, accept_loss } = request;
        validate::node_id("node_id", node_id)?;
        self.check_removal(node_id, accept_loss).await?;
        let changed = self.executor.group().membership().remove_member(node_id).await?;
        Ok(v1::RemoveMemberResponse { changed })
    }

    #[tracing::instrument(skip_all, fields(node_id = request.node_id))]
    pub async fn transfer_leader(
        &self,
        _: &CallContext,
        request: v1::TransferLeaderRequest,
    ) -> Result<v1::TransferLeaderResponse, RequestError> {
        let v1::TransferLeaderRequest { node_id, from_node_id } = request;
        for (field, id) in [("node_id", node_id), ("from_node_id", from_node_id)] {
            id.map_or(Ok(()), |id| validate::node_id(field, id))?;
        }
        let transferred = self.executor.group().transfer().transfer_leader(node_id, from_node_id).await;
        let leader_id = transferred?;
        Ok(v1::TransferLeaderResponse { leader_id })
    }

    /// Checks that a member can be removed.
    ///
    /// A reachable member must be drained first. An unreachable member's replicas are replaced only after the member is
    /// removed. Every namespace must therefore have a quorum without that member, unless `accept_loss` is set.
    async fn check_removal(&self, node_id: NodeId, accept_loss: bool) -> Result<(), NamespaceError> {
        let catalog = self.cluster_view.refresh().await;
        let mut members = self.cluster_view.members();
        let held: Vec<_> = catalog.namespaces().filter(|record| record.is_on(node_id)).collect();
        if members.remove(&node_id).is_none() || held.is_empty() {
            return Ok(());
        }
        if self.cluster_view.is_reachable(node_id) {
            return Err(NamespaceError::NotDrained { node_id, replicas: held.len() });
        }
        let leads = self.cluster_view.leads();
        let mut lost = held.into_iter().filter(|record| {
            let is_led_without = leads.get(&record.group_id).is_some_and(|(leader, _)| *leader != node_id);
            !is_led_without && !keeps_majority(record, |voter| members.contains_key(voter))
        });
        match lost.next() {
            Some(first) if !accept_loss => {
                Err(NamespaceError::Needed { node_id, name: first.name.clone(), namespaces: 1 + lost.count() })
            }
            _ => Ok(()),
        }
    }
}
