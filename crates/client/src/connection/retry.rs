//! Retry policies and the retry loop.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dwell_proto::api::Operation;
use dwell_proto::{metadata, v1};
use futures::FutureExt as _;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Request, Status};

use crate::config::login::Login;
use crate::config::options::ClientOptions;
use crate::connection::attempt_error::AttemptError;
use crate::connection::backoff::Backoff;
use crate::connection::dialer::Dialer;
use crate::connection::directory::Directory;
use crate::connection::fence::{NOT_WITHDRAWN, PublishFence, SequenceRange};
use crate::connection::pool::{Connection, Connections};
use crate::connection::scope::Scope;
use crate::types::error::{Error, is_broken_connection, is_transient};

/// The maximum delay that a node adds to a password check after failed login attempts.
const PASSWORD_WAIT: Duration = Duration::from_secs(5);
/// The initial interval at which a forwarded stream checks whether it can reach the leader directly.
const LEADER_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// The limit up to which that interval doubles.
const LEADER_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// The state that all handles and tasks of a client share: options, known nodes and connections.
#[derive(Debug, Clone)]
pub(crate) struct Core {
    pub(crate) options: ClientOptions,
    pub(crate) scope: Scope,
    pub(crate) directory: Arc<Directory>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) fence: Arc<PublishFence>,
    dialer: Dialer,
    /// The address of the gateway's client for which calls are made.
    pub(crate) forwarded_for: Option<SocketAddr>,
    /// The ID of the queue to which calls are pinned.
    pub(crate) queue_id: Option<u64>,
}

/// The retry policy of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    /// Whether to retry on `RESOURCE_EXHAUSTED`, treating it as backpressure rather than a permanent failure.
    pub(crate) wait_when_exhausted: bool,
    /// Whether to retry while the node is overloaded, even without `wait_when_exhausted`.
    pub(crate) wait_when_overloaded: bool,
    /// Whether to retry on `ABORTED`, which the server returns while another cluster change is in progress.
    pub(crate) wait_when_aborted: bool,
    /// Whether the call is read-only. A read has no side effects, so a lost response is not reported as an unknown
    /// outcome.
    pub(crate) only_reads: bool,
    /// If `true`, the call is not idempotent and is never retried after an attempt that may have taken effect.
    pub(crate) only_once: bool,
    /// Whether the call publishes messages, and so waits for the [`PublishFence`].
    pub(crate) publishes: bool,
    /// The extra time that the server may need to respond. It extends both the attempt timeout and the retry deadline.
    pub(crate) server_wait: Duration,
    /// The time for which an attempt may continue after the retry deadline, while data is in transit.
    pub(crate) transfer_grace: Duration,
}

impl Policy {
    /// The policy for reads.
    pub(crate) const READ: Policy = Policy { only_reads: true, ..Policy::WRITE };
    /// The policy for writes that are safe to retry.
    pub(crate) const WRITE: Policy = Policy {
        wait_when_exhausted: true,
        wait_when_overloaded: false,
        wait_when_aborted: false,
        only_reads: false,
        only_once: false,
        publishes: false,
        server_wait: Duration::ZERO,
        transfer_grace: Duration::ZERO,
    };
    /// The policy for leasing messages. Abandoning their download can cost them an attempt, so this policy allows for the
    /// largest message on the slowest link.
    pub(crate) const RECEIVE: Policy = Policy { transfer_grace: Duration::from_secs(300), ..Policy::WRITE };
    /// The retry policy for cluster changes. The server runs only one change at a time, so this policy retries while
    /// another change is in progress.
    pub(crate) const CHANGE: Policy = Policy { wait_when_aborted: true, ..Policy::WRITE };
    /// The retry policy for declarations. `RESOURCE_EXHAUSTED` is not retried, because it means that a fixed limit was
    /// reached.
    pub(crate) const DECLARE: Policy = Policy { wait_when_exhausted: false, ..Policy::WRITE };
    /// The policy for requests that the caller numbers. The caller decides how long to wait for a full queue or a quota.
    pub(crate) const SEQUENCED: Policy = Policy { wait_when_overloaded: true, ..Policy::DECLARE };
    /// The retry policy for changes to users and namespaces.
    ///
    /// The leader waits for the other nodes to confirm such a change, so this policy allows extra time.
    pub(crate) const REVOKE: Policy = Policy { server_wait: Duration::from_secs(7), ..Policy::WRITE };
    /// The policy for calls that are not idempotent.
    pub(crate) const ONCE: Policy = Policy { wait_when_exhausted: false, only_once: true, ..Policy::WRITE };
}

/// The result of a call after all retries.
pub(crate) struct Outcome<T> {
    pub(crate) result: Result<T, Error>,
    /// Whether an earlier attempt may have taken effect.
    pub(crate) repeated: bool,
}

impl<T> Outcome<T> {
    pub(crate) fn map<U>(self, map: impl FnOnce(T) -> U) -> Outcome<U> {
        Outcome { result: self.result.map(map), repeated: self.repeated }
    }

    /// Returns the result of a deletion. `NotFound` becomes `Unknown` if an earlier attempt may have deleted the
    /// resource.
    pub(crate) fn deleted(self) -> Result<T, Error> {
        match self.result {
            Err(Error::NotFound(reason)) if self.repeated => {
                Err(Error::Unknown(format!("{reason}; an earlier attempt to delete it may have succeeded")))
            }
            result => result,
        }
    }
}

impl Core {
    pub(crate) fn new(addresses: Vec<String>, options: ClientOptions, connections: Connections) -> Core {
        let directory = Arc::new(Directory::new(addresses, &options));
        let connections = Arc::new(connections);
        let dialer = Dialer::new(directory.clone(), connections.clone(), options.connect_timeout);
        Core {
            scope: Scope::new(&options.namespace),
            options,
            directory,
            connections,
            fence: Arc::default(),
            dialer,
            forwarded_for: None,
            queue_id: None,
        }
    }

    /// Returns a core that uses the same connections, and names `address` as the origin of its calls.
    pub(crate) fn on_behalf_of(&self, address: SocketAddr) -> Core {
        Core { forwarded_for: Some(address), ..self.clone() }
    }

    /// Returns a core that uses the same connections, and pins its calls to a queue.
    pub(crate) fn pinned_to_queue(&self, queue_id: u64) -> Core {
        Core { queue_id: Some(queue_id), ..self.clone() }
    }

    /// Returns whether both cores derive from the same client, and add the same metadata to their calls.
    pub(crate) fn is_equivalent(&self, other: &Core) -> bool {
        Arc::ptr_eq(&self.directory, &other.directory)
            && (self.forwarded_for, self.queue_id) == (other.forwarded_for, other.queue_id)
    }

    /// Sends `request`, retrying until it succeeds, fails permanently or reaches the retry deadline.
    pub(crate) async fn call<O: Operation + Clone>(&self, policy: Policy, request: O) -> Outcome<O::Response> {
        self.call_with(policy, move || Request::new(request.clone())).await
    }

    /// Like [`Self::call`], but calls the `request` closure just before each attempt is sent.
    pub(crate) async fn call_with<O: Operation>(
        &self,
        policy: Policy,
        request: impl FnMut() -> Request<O>,
    ) -> Outcome<O::Response> {
        let deadline = Instant::now() + self.options.retry_deadline + policy.server_wait;
        if policy.publishes
            && let Err(error) = self.wait_for_fence(deadline).await
        {
            return Outcome { result: Err(error), repeated: false };
        }
        self.retry(policy, deadline, request).await
    }

    /// Like [`Self::call_with`], for mutations with the sequence `numbers`. Adds those to the fence if the call ends
    /// while an attempt may still take effect. `uses_all` returns whether a response shows that they are used up.
    pub(crate) async fn mutate<O: Operation>(
        &self,
        numbers: SequenceRange<&str>,
        mut request: impl FnMut() -> O,
        uses_all: fn(&O::Response) -> bool,
    ) -> Outcome<O::Response> {
        let deadline = Instant::now() + self.options.retry_deadline;
        if self.fence.has_unsettled()
            && let Err(error) = Box::pin(self.withdraw(deadline)).await
        {
            return Outcome { result: Err(error), repeated: false };
        }

        let mut guard = self.fence.guard(numbers);
        let send = || {
            guard.is_unsettled = true;
            Request::new(request())
        };
        let outcome = self.retry(Policy::WRITE, deadline, send).await;
        guard.is_unsettled = outcome.repeated && !outcome.result.as_ref().is_ok_and(uses_all);
        outcome
    }

    async fn retry<O: Operation>(
        &self,
        policy: Policy,
        deadline: Instant,
        mut request: impl FnMut() -> Request<O>,
    ) -> Outcome<O::Response> {
        let mut backoff = Backoff::default();
        let mut repeated = false;
        let mut last = AttemptError::default();
        loop {
            let (reason, hint) = match self.attempt(policy, &mut request, deadline + policy.transfer_grace).await {
                Attempt::Answered(result) => return Outcome { result, repeated },
                Attempt::NotSent(reason) => (reason, None),
                Attempt::Failed(reason, _) if policy.only_once => {
                    return Outcome { result: Err(Error::Unknown(reason.to_string())), repeated };
                }
                Attempt::Failed(reason, hint) => {
                    repeated = !policy.only_reads;
                    (reason, hint)
                }
            };
            last.update(reason);
            let delay = backoff.next_delay(hint);
            if Instant::now() + delay >= deadline {
                return Outcome { result: Err(self.deadline_error(repeated, last)), repeated };
            }
            tokio::time::sleep(delay).await;
        }
    }

    /// Waits until the mutations that were given up on cannot take effect.
    ///
    /// Fails with [`Error::Unavailable`] at `deadline`, or with a rejection that also applies to the publish.
    pub(crate) async fn wait_for_fence(&self, deadline: Instant) -> Result<(), Error> {
        if !self.fence.is_blocking() {
            return Ok(());
        }

        // Box the waits, so that they take no memory in calls that never need them.
        if Box::pin(timeout_at(deadline, self.fence.wait_for_batches())).await.is_err() {
            return Err(self.deadline_error(false, format!("{NOT_WITHDRAWN} in time").into()));
        }
        Box::pin(self.withdraw(deadline)).await
    }

    async fn withdraw(&self, deadline: Instant) -> Result<(), Error> {
        // A caller that stops polling must not hold up the others, so a task withdraws. Dropping the set aborts it.
        let core = self.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let send = |batch: v1::MutateBatchRequest| {
                core.retry(Policy::WRITE, deadline, move || Request::new(batch.clone())).map(|outcome| outcome.result)
            };
            timeout_at(deadline, core.fence.withdraw(send)).await
        });

        let Some(Ok(Ok(result))) = task.join_next().await else {
            return Err(self.deadline_error(false, format!("{NOT_WITHDRAWN} in time").into()));
        };
        result.map_err(|error| match error {
            Error::Unauthenticated(_) | Error::PermissionDenied(_) | Error::NotFound(_) => error,
            error => self.deadline_error(false, format!("{NOT_WITHDRAWN}: {error}").into()),
        })
    }

    async fn attempt<O: Operation>(
        &self,
        policy: Policy,
        request: &mut impl FnMut() -> Request<O>,
        deadline: Instant,
    ) -> Attempt<O::Response> {
        let connection = match self.dialer.connect().await {
            Ok(connection) => connection,
            Err(reason) => return Attempt::NotSent(reason),
        };
        let mut request = request();
        if let Some(value) = self.forwarded_for.and_then(|address| address.to_string().parse().ok()) {
            request.metadata_mut().insert(metadata::FORWARDED_FOR, value);
        }
        if let Some(queue_id) = self.queue_id {
            request.metadata_mut().insert(metadata::QUEUE_ID, queue_id.into());
        }
        let address = connection.address.as_str();
        let max_wait = self.options.attempt_timeout + policy.server_wait;
        let started = Instant::now();
        match self.attempt_within(max_wait, deadline, connection.channel.clone().send(request)).await {
            Some(Ok(response)) => {
                self.directory.observe(response.metadata());
                Attempt::Answered(Ok(response.into_inner()))
            }
            Some(Err(status)) => {
                let exhausted = policy.wait_when_exhausted && status.code() == Code::ResourceExhausted;
                let aborted = policy.wait_when_aborted && status.code() == Code::Aborted;
                let overloaded =
                    policy.wait_when_overloaded && v1::Failure::from(&status).reason() == v1::ErrorReason::Overloaded;
                if is_transient(&status) || exhausted || overloaded || aborted {
                    self.failed(&connection, &status);
                    let error = AttemptError::of_call(address, &status);
                    if error.is_tls {
                        return Attempt::NotSent(error);
                    }
                    return Attempt::Failed(error, retry_after(status.metadata()));
                }
                self.directory.observe(status.metadata());
                Attempt::Answered(Err(Error::from_status(&status)))
            }
            None => {
                self.directory.unreachable(address);
                Attempt::Failed(format!("{address}: no response within {:.1?}", started.elapsed()).into(), None)
            }
        }
    }

    /// Gives `attempt` the time `max_wait`, and more until `deadline` while data may be in transit on a slow link.
    pub(crate) async fn attempt_within<T>(
        &self,
        max_wait: Duration,
        deadline: Instant,
        attempt: impl Future<Output = T>,
    ) -> Option<T> {
        let limit = deadline.max(Instant::now() + max_wait);
        tokio::select! {
            biased;
            result = attempt => Some(result),
            _ = timeout_at(limit, self.connections.link.patience(max_wait)) => None,
        }
    }

    /// Updates the connection pool and the list of known nodes after a transient failure on `connection`.
    pub(crate) fn failed(&self, connection: &Connection, status: &Status) {
        if is_broken_connection(status) {
            self.connections.forget(connection);
            self.directory.unreachable(&connection.address);
        } else {
            self.directory.not_ready(&connection.address);
        }
        self.directory.observe(status.metadata());
    }

    /// Returns a connection on which to open a stream, discovering the leader first if needed. An error guarantees that
    /// the caller's request was not sent.
    pub(crate) async fn connect_for_stream(&self) -> Result<Connection, AttemptError> {
        if self.options.follow_leader && self.directory.leader().is_none() {
            let connection = self.dialer.connect().await?;
            let address = connection.address.as_str();
            match self.status(&connection, self.options.connect_timeout).await {
                Ok(status) => {
                    // Query a different node next time. Both this node and the node that it believes to be the leader
                    // may be partitioned from the rest of the cluster.
                    self.directory.not_ready(address);
                    self.learn(&status);
                }
                Err(status) if is_broken_connection(&status) => {
                    self.failed(&connection, &status);
                    return Err(AttemptError::of_call(address, &status));
                }
                // The status request failed, but the node is reachable and may still accept the stream.
                Err(_) => return Ok(connection),
            }
        }
        self.dialer.connect().await
    }

    /// Returns `true` if a stream that was just opened on `connection` should be reopened on the leader.
    pub(crate) fn should_move(&self, connection: &Connection) -> bool {
        let leader = self.directory.leader();
        leader.is_some_and(|leader| leader != connection.address && !self.dialer.is_pending_or_failed(&leader))
    }

    /// Waits until a stream on `connection` can move to a direct connection to the leader. Never returns if
    /// `connection` is such a connection already, or if `follow_leader` is disabled.
    pub(crate) async fn leader_reachable(self: Arc<Self>, connection: &Connection) {
        let mut interval = LEADER_CHECK_INTERVAL_MIN;
        loop {
            tokio::time::sleep(interval).await;
            interval = (interval * 2).min(LEADER_CHECK_INTERVAL_MAX);
            let Some(leader) = self.directory.reported_leader().filter(|leader| *leader != connection.address) else {
                return std::future::pending().await;
            };
            // Box the check, so that it takes no memory in streams that never need it.
            if Box::pin(self.responds_as_leader(&leader)).await {
                self.directory.learn_leader(&leader);
                return;
            }
        }
    }

    async fn responds_as_leader(&self, address: &str) -> bool {
        let Ok(connection) = self.dialer.wait_for(address).await else { return false };
        let status = self.status(&connection, self.options.attempt_timeout).await;
        status.is_ok_and(|status| status.leader_id == Some(status.node_id))
    }

    /// Returns a connection whose calls are executed by the node at `address`, if it belongs to `cluster` or that is
    /// `None`. If the client cannot connect to the address, another node relays them.
    pub(crate) async fn connect_to_node(
        &self,
        address: &str,
        cluster: Option<AsciiMetadataValue>,
    ) -> Result<Connection, AttemptError> {
        let connection = self.dialer.direct_or(address, || self.relay_to(address, cluster.clone()).boxed()).await?;
        Ok(connection.expecting(cluster))
    }

    async fn relay_to(&self, address: &str, cluster: Option<AsciiMetadataValue>) -> Result<Connection, AttemptError> {
        let mut connection = self.dialer.fallback().await?.expecting(cluster);
        connection.channel.relay_to = Some(address.parse().map_err(|_| format!("invalid address {address:?}"))?);
        // Test the route with a read, so that a relay that cannot reach the member counts as a failed connection.
        match self.status(&connection, self.options.attempt_timeout).await {
            Ok(_) => Ok(connection),
            Err(status) => Err(format!("through {}", AttemptError::of_call(&connection.address, &status)).into()),
        }
    }

    /// Makes a single attempt to fetch the cluster status. The caller is responsible for retries.
    async fn status(&self, connection: &Connection, timeout: Duration) -> Result<v1::GetClusterStatusResponse, Status> {
        let answer = connection.channel.clone().call(v1::GetClusterStatusRequest {});
        let max_wait = timeout + self.login_wait();
        match tokio::time::timeout(max_wait, answer).await {
            Ok(response) => response,
            Err(_) => {
                let reason = format!("no status within {max_wait:?}");
                // Use `Status::from_error` so that callers treat a hung node like a broken connection.
                Err(Status::from_error(reason.into()))
            }
        }
    }

    /// Returns the extra time that the first call may need for authentication. Keepalive pings still detect a hung node
    /// during this time.
    pub(crate) fn login_wait(&self) -> Duration {
        if matches!(self.options.login, Some(Login::Password { .. })) { PASSWORD_WAIT } else { Duration::ZERO }
    }

    /// Updates the known members and leader from a cluster status.
    pub(crate) fn learn(&self, status: &v1::GetClusterStatusResponse) {
        let members = status.members.iter().map(|member| member.client_address.as_str());
        self.directory.learn_cluster(&status.cluster_id);
        self.directory.learn_members(members);
        let leader = status.members.iter().find(|member| Some(member.node_id) == status.leader_id);
        if let Some(leader) = leader {
            self.directory.learn_leader(&leader.client_address);
        }
    }

    /// Returns the error to report when the retry deadline expires.
    pub(crate) fn deadline_error(&self, sent: bool, last: AttemptError) -> Error {
        let deadline = self.options.retry_deadline;
        let cause = last.failure;
        match sent {
            true => Error::Timeout { deadline, cause },
            false if last.is_tls => Error::Tls(cause.message),
            false => Error::Unavailable { deadline, cause },
        }
    }
}

enum Attempt<T> {
    Answered(Result<T, Error>),
    /// The attempt failed and had no effect.
    NotSent(AttemptError),
    /// The attempt failed, but may have taken effect.
    Failed(AttemptError, Option<Duration>),
}

/// Returns the server's retry-after hint, if any.
pub(crate) fn retry_after(response: &MetadataMap) -> Option<Duration> {
    let value = response.get(metadata::RETRY_AFTER_MS)?.to_str().ok()?;
    value.parse().ok().map(Duration::from_millis)
}
