//! Cluster administration: membership, leadership, status, state digests and snapshots.

use std::time::Duration;

use dwell_proto::{metadata, v1};
use futures::future::join_all;
use tokio::time::Instant;
use tonic::metadata::{AsciiMetadataValue, MetadataValue};
use tonic::{Code, Status};

use crate::client::{Client, PAGE};
use crate::connection::attempt_error::AttemptError;
use crate::connection::backoff::Backoff;
use crate::connection::channel::Channel;
use crate::connection::retry::Policy;
use crate::types::error::{Error, is_broken_connection};
use crate::types::message::milliseconds;

/// How far past the end of the log each attempt schedules the state digest, in log entries.
///
/// All nodes compute their digest at the same future log index. A busy cluster may pass that index before every node
/// has received the request, so each retry uses a larger margin.
const MARGINS: [u64; 5] = [20, 200, 2_000, 20_000, 60_000];
/// The timeout for a membership change or leadership transfer, excluding the time that a new node needs to catch up.
const CHANGE_WAIT: Duration = Duration::from_secs(20);
/// The maximum number of leader redirects to follow.
const LEADER_HOPS_MAX: usize = 4;
/// The timeout for computing a state digest. It is long because the node must read all of its stored data.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(1_800);
/// The timeout for creating a snapshot. It is longer than the server-side timeout for the same request.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(660);

/// The state digests of all members at the same log index.
#[derive(Debug, Clone)]
pub struct ClusterDigest {
    /// The log index at which the digests were computed.
    pub index: u64,
    /// Each member's digest, sorted by node ID.
    pub nodes: Vec<NodeDigest>,
}

/// One member's response to a digest request.
#[derive(Debug, Clone)]
pub struct NodeDigest {
    /// The member that was queried.
    pub member: v1::Member,
    /// The digest, or the error if the request failed.
    pub result: Result<v1::GetStateDigestResponse, Error>,
}

impl ClusterDigest {
    /// Returns `true` if all members responded with the same digest.
    pub fn is_equal(&self) -> bool {
        let mut digests = self.nodes.iter().map(|node| node.result.as_ref().ok().map(|digest| &digest.digest));
        let Some(Some(first)) = digests.next() else { return false };
        digests.all(|digest| digest == Some(first))
    }

    /// Returns `true` if the digest request should be retried at a later log index. That is the case if some node had
    /// already passed the requested index and no node timed out.
    fn missed(&self) -> bool {
        let errors = || self.nodes.iter().filter_map(|node| node.result.as_ref().err());
        errors().any(|error| matches!(error, Error::FailedPrecondition(_)))
            && !errors().any(|error| matches!(error, Error::Server { code: Code::DeadlineExceeded, .. }))
    }
}

impl Client {
    /// Adds a node as a voting member, waiting up to `catch_up_timeout` for it to catch up.
    ///
    /// A new node must be running and waiting to join. If the node is already a member, this call updates its
    /// addresses. Returns `false` if nothing changed.
    ///
    /// # Errors
    ///
    /// - [`Error::FailedPrecondition`] if the node does not catch up in time (the call can be retried), or too few
    ///   voters are reachable.
    /// - [`Error::AlreadyExists`] if another member uses one of the addresses.
    pub async fn add_member(
        &self,
        node_id: u64,
        peer_address: impl Into<String>,
        client_address: impl Into<String>,
        catch_up_timeout: Duration,
    ) -> Result<bool, Error> {
        let message = v1::AddMemberRequest {
            node_id,
            peer_address: peer_address.into(),
            client_address: client_address.into(),
            catch_up_timeout_ms: milliseconds(catch_up_timeout),
        };
        let policy = Policy { server_wait: CHANGE_WAIT + catch_up_timeout, ..Policy::CHANGE };
        Ok(self.core.call(policy, message).await.result?.changed)
    }

    /// Removes a member from the cluster. Returns `false` if the node was not a member.
    ///
    /// If the node is the leader, it transfers leadership first.
    ///
    /// # Errors
    ///
    /// Returns [`Error::FailedPrecondition`] if the node is the last voter or still needs to be drained. The same error
    /// is returned if too few other voters are reachable, or if a namespace would be lost along with the node.
    pub async fn remove_member(&self, node_id: u64) -> Result<bool, Error> {
        self.remove(v1::RemoveMemberRequest { node_id, accept_loss: false }).await
    }

    /// Removes a member whose data has been lost.
    ///
    /// Unlike `remove_member`, this method succeeds even if a namespace cannot operate without the node. Such a
    /// namespace remains leaderless until you delete it.
    pub async fn remove_lost_member(&self, node_id: u64) -> Result<bool, Error> {
        self.remove(v1::RemoveMemberRequest { node_id, accept_loss: true }).await
    }

    async fn remove(&self, request: v1::RemoveMemberRequest) -> Result<bool, Error> {
        let policy = Policy { server_wait: CHANGE_WAIT, ..Policy::CHANGE };
        Ok(self.core.call(policy, request).await.result?.changed)
    }

    /// Transfers leadership to `node_id`, or to the most up-to-date voter if `None`. Returns the new leader's ID.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the node is not a member.
    /// - [`Error::FailedPrecondition`] if the node cannot become leader.
    pub async fn transfer_leader(&self, node_id: Option<u64>) -> Result<u64, Error> {
        let from_node_id = match node_id {
            Some(_) => None,
            // Include the current leader's ID in the request, so that a retry does not transfer leadership a second
            // time.
            None => Some(self.wait_for_leader().await?.node_id),
        };
        self.transfer(node_id, from_node_id).await
    }

    /// Transfers leadership to the most up-to-date voter if `node_id` is the leader, and does nothing otherwise.
    ///
    /// Returns the ID of the leader after the call.
    ///
    /// # Errors
    ///
    /// Returns [`Error::FailedPrecondition`] if no other voter can take over.
    pub async fn transfer_leader_from(&self, node_id: u64) -> Result<u64, Error> {
        self.transfer(None, Some(node_id)).await
    }

    async fn transfer(&self, node_id: Option<u64>, from_node_id: Option<u64>) -> Result<u64, Error> {
        let policy = Policy { server_wait: CHANGE_WAIT, ..Policy::CHANGE };
        let outcome = self.core.call(policy, v1::TransferLeaderRequest { node_id, from_node_id });
        Ok(outcome.await.result?.leader_id)
    }

    /// Returns the cluster status as reported by the leader.
    ///
    /// Queries the known nodes in turn and follows their leader hints until a node identifies itself as the leader. A
    /// node may have no hint if it has not joined the cluster yet or has been removed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no leader is found.
    pub async fn leader_status(&self) -> Result<v1::GetClusterStatusResponse, Error> {
        let mut last = None;
        for address in self.core.directory.addresses() {
            match self.follow_to_leader(&address).await {
                Ok(Some(status)) => {
                    self.core.learn(&status);
                    return Ok(status);
                }
                Ok(None) => {}
                Err(error) => last = Some(error),
            }
        }
        Err(last.unwrap_or_else(|| Error::Unavailable {
            deadline: self.core.options.connect_timeout,
            cause: "no node reports a leader".into(),
        }))
    }

    /// Like [`Self::leader_status`], but retries while the cluster is unavailable, as other calls do.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no leader is found within the retry deadline.
    pub async fn wait_for_leader(&self) -> Result<v1::GetClusterStatusResponse, Error> {
        let started = Instant::now();
        let deadline = self.core.options.retry_deadline;
        let mut backoff = Backoff::default();
        loop {
            match self.leader_status().await {
                Err(Error::Unavailable { cause, .. }) if started.elapsed() >= deadline => {
                    return Err(Error::Unavailable { deadline, cause });
                }
                Err(Error::Unavailable { .. }) => tokio::time::sleep(backoff.next_delay(None)).await,
                status => return status,
            }
        }
    }

    /// Returns the cluster status as reported by the node at `address`, without retries or failover.
    ///
    /// If the client cannot connect to a member's advertised address, another node relays the call. The same applies to
    /// digests, snapshots, scrubs and backups. Calls to an address passed to [`Client::connect`] are never relayed.
    ///
    /// Once the client knows its cluster, only nodes that have joined that cluster answer these calls. The addresses
    /// passed to [`Client::connect`] are exempt unless [the cluster is pinned](crate::ClientOptions::pin_cluster).
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if the node does not respond within the attempt timeout (plus five seconds with
    /// password authentication), or has not joined the client's cluster.
    pub async fn cluster_status(&self, address: &str) -> Result<v1::GetClusterStatusResponse, Error> {
        self.status_in(self.core.directory.cluster_at(address), address).await
    }

    /// Like [`Self::cluster_status`], but a new member also answers before it has received the cluster ID with its
    /// first data. Until then, its status has an empty `cluster_id`, and it refuses relayed calls.
    pub async fn member_status(&self, member: &v1::Member) -> Result<v1::GetClusterStatusResponse, Error> {
        if !member.holds_data {
            match self.status_in(None, &member.client_address).await {
                Ok(status) if status.cluster_id.is_empty() => return Ok(status),
                Err(error @ Error::Unavailable { .. }) => return Err(error),
                // The answer may come from another cluster.
                _ => {}
            }
        }
        self.cluster_status(&member.client_address).await
    }

    async fn status_in(
        &self,
        cluster: Option<AsciiMetadataValue>,
        address: &str,
    ) -> Result<v1::GetClusterStatusResponse, Error> {
        let ask = |channel: Channel| channel.call(v1::GetClusterStatusRequest {});
        self.call_node_in(cluster, address, self.core.options.attempt_timeout + self.core.login_wait(), ask).await
    }

    /// Returns the cluster status from the first node that responds. As a side effect, the client learns the addresses
    /// of all cluster members.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no node responds.
    pub async fn discover(&self) -> Result<v1::GetClusterStatusResponse, Error> {
        let mut last = None;
        for address in self.core.directory.addresses() {
            match self.probe(&address).await {
                Ok(status) => {
                    self.core.learn(&status);
                    return Ok(status);
                }
                // Keep the earlier error, because an error response from one node is more informative than a failure to
                // reach another.
                Err(Error::Unavailable { .. } | Error::Timeout { .. }) if last.is_some() => {}
                Err(error) => last = Some(error),
            }
        }
        Err(last.unwrap_or(Error::Closed))
    }

    /// Checks that the cluster accepts this client's credentials. Transient failures are retried.
    ///
    /// # Errors
    ///
    /// - [`Error::Unauthenticated`] if the credentials are rejected.
    /// - [`Error::Unavailable`] if the cluster is unavailable.
    pub async fn check_login(&self) -> Result<(), Error> {
        self.core
            .call_with(Policy { server_wait: self.core.login_wait(), ..Policy::READ }, login_request)
            .await
            .result
            .map(drop)
    }

    /// Like [`Self::cluster_status`], but also learns the cluster ID. After a failure, calls and relays prefer another
    /// node.
    async fn probe(&self, address: &str) -> Result<v1::GetClusterStatusResponse, Error> {
        let status = self.cluster_status(address).await.inspect_err(|_| self.core.directory.not_ready(address))?;
        self.core.directory.learn_cluster(&status.cluster_id);
        Ok(status)
    }

    async fn follow_to_leader(&self, address: &str) -> Result<Option<v1::GetClusterStatusResponse>, Error> {
        let mut status = self.probe(address).await?;
        for _ in 0..LEADER_HOPS_MAX {
            if status.leader_id == Some(status.node_id) {
                return Ok(Some(status));
            }
            let leader = status.members.iter().find(|member| Some(member.node_id) == status.leader_id);
            let Some(leader) = leader else { return Ok(None) };
            status = self.probe(&leader.client_address).await?;
        }
        Ok(None)
    }

    /// Returns a digest of the data stored on the node at `address`, without retries or failover.
    ///
    /// The digest is computed at log index `at_index`, or at the next entry if `None`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::FailedPrecondition`] if the node is already past `at_index`.
    pub async fn state_digest(
        &self,
        address: &str,
        at_index: Option<u64>,
    ) -> Result<v1::GetStateDigestResponse, Error> {
        self.call_node(address, DIGEST_TIMEOUT, |channel| channel.call(v1::GetStateDigestRequest { at_index })).await
    }

    /// Creates a snapshot on the node at `address` and waits for it to complete. Does not retry or fail over.
    pub async fn create_snapshot(&self, address: &str) -> Result<v1::CreateSnapshotResponse, Error> {
        self.call_node(address, SNAPSHOT_TIMEOUT, |channel| channel.call(v1::CreateSnapshotRequest {})).await
    }

    /// Returns the gRPC and AMQP client connections of the node at `address`, oldest first. Does not retry.
    ///
    /// # Errors
    ///
    /// Returns [`Error::PermissionDenied`] unless the user is an administrator.
    pub async fn list_connections(&self, address: &str) -> Result<Vec<v1::ClientConnection>, Error> {
        let max_wait = self.core.options.attempt_timeout + self.core.login_wait();
        let mut connections = Vec::new();
        let mut page_token = 0;
        loop {
            let request = v1::ListConnectionsRequest { page_size: PAGE, page_token, ..Default::default() };
            let page: v1::ListConnectionsResponse =
                self.call_node(address, max_wait, |channel| channel.call(request)).await?;
            connections.extend(page.connections);
            page_token = page.next_page_token;
            if page_token == 0 {
                return Ok(connections);
            }
        }
    }

    /// Makes a potentially long-running call to one node, directly or through another node, without retries.
    pub(crate) async fn call_node<T, A: Future<Output = Result<T, Status>>>(
        &self,
        address: &str,
        max_wait: Duration,
        ask: impl FnOnce(Channel) -> A,
    ) -> Result<T, Error> {
        self.call_node_in(self.core.directory.cluster_at(address), address, max_wait, ask).await
    }

    /// Like [`Self::call_node`], but the node must belong to `cluster`. With `None`, any node answers.
    async fn call_node_in<T, A: Future<Output = Result<T, Status>>>(
        &self,
        cluster: Option<AsciiMetadataValue>,
        address: &str,
        max_wait: Duration,
        ask: impl FnOnce(Channel) -> A,
    ) -> Result<T, Error> {
        let unavailable = |error: AttemptError| Error::Unavailable {
            deadline: self.core.options.connect_timeout,
            cause: error.failure,
        };
        let connection = self.core.connect_to_node(address, cluster).await.map_err(unavailable)?;
        match tokio::time::timeout(max_wait, ask(connection.channel.clone())).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(status)) if is_broken_connection(&status) => {
                self.core.connections.forget(&connection);
                Err(unavailable(AttemptError::of_call(address, &status)))
            }
            Ok(Err(status)) if status.code() == Code::Unavailable => {
                Err(unavailable(AttemptError::of_call(address, &status)))
            }
            Ok(Err(status)) => Err(Error::from_status(&status)),
            Err(_) => Err(Error::Unavailable {
                deadline: max_wait,
                cause: format!("{address}: no response within {max_wait:?}").into(),
            }),
        }
    }

    /// Collects every member's state digest at the same log index. Unequal digests mean that replicas have diverged.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if there is no leader.
    pub async fn digest(&self) -> Result<ClusterDigest, Error> {
        let mut digest = self.digest_ahead(MARGINS[0]).await?;
        for margin in &MARGINS[1..] {
            if !digest.missed() {
                break;
            }
            digest = self.digest_ahead(*margin).await?;
        }
        Ok(digest)
    }

    async fn digest_ahead(&self, margin: u64) -> Result<ClusterDigest, Error> {
        let status = self.wait_for_leader().await?;
        let index = status.last_log_index + margin;
        let mut nodes = join_all(status.members.into_iter().map(async |member| {
            let result = self.state_digest(&member.client_address, Some(index)).await;
            NodeDigest { member, result }
        }))
        .await;
        nodes.sort_by_key(|node| node.member.node_id);
        Ok(ClusterDigest { index, nodes })
    }
}

/// Builds the status request that is used to verify credentials. Unlike a plain status request, it is refused
/// by a node that is still loading the users or was removed from the cluster.
fn login_request() -> tonic::Request<v1::GetClusterStatusRequest> {
    let mut request = tonic::Request::new(v1::GetClusterStatusRequest {});
    request.metadata_mut().insert(metadata::CONSISTENCY, MetadataValue::from_static(metadata::CONSISTENCY_CURRENT));
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster_digest(nodes: impl IntoIterator<Item = Result<&'static [u8], Error>>) -> ClusterDigest {
        let nodes = nodes.into_iter().map(|result| NodeDigest {
            member: v1::Member::default(),
            result: result.map(|digest| v1::GetStateDigestResponse { digest: digest.into(), ..Default::default() }),
        });
        ClusterDigest { index: 1, nodes: nodes.collect() }
    }

    #[test]
    fn digests_are_equal_only_if_all_nodes_respond_and_match() {
        assert!(cluster_digest([Ok(&b"a"[..]), Ok(b"a"), Ok(b"a")]).is_equal());
        assert!(!cluster_digest([Ok(&b"a"[..]), Ok(b"b"), Ok(b"a")]).is_equal());
        assert!(!cluster_digest([Ok(&b"a"[..]), Err(Error::Closed)]).is_equal());
        assert!(!cluster_digest([Err(Error::Closed)]).is_equal());
        assert!(!cluster_digest([]).is_equal());
    }

    #[test]
    fn digest_is_retried_if_a_node_was_past_the_index() {
        assert!(cluster_digest([Ok(&b"a"[..]), Err(Error::FailedPrecondition("past".into()))]).missed());
        assert!(!cluster_digest([Ok(&b"a"[..]), Err(Error::Closed)]).missed());
        let stalled = Error::from_status(&Status::deadline_exceeded("stalled"));
        assert!(!cluster_digest([Err(stalled), Err(Error::FailedPrecondition("past".into()))]).missed());
    }
}
