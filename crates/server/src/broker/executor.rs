//! Proposes commands to a Raft group and reads its state machine, on behalf of the current call.

use std::time::Duration;

use dwell_consensus::group::{Consistency, Group, ReadError};
use dwell_consensus::proposer::{Batching, FairnessKey, ProposeError};
use dwell_consensus::raft::leadership::Tenure;
use dwell_machine::{Command, Inspector, Lookup, Machine, ProducerView, Refusal, Reply};
use dwell_pools::Share;
use dwell_proto::SEQUENCE_USED;
use dwell_proto::v1::ErrorReason;
use dwell_storage::state::StateStore;

use crate::admission::per_user_limits::PerUserLimits;
use crate::admission::principal::fairness_key;
use crate::broker::error::RequestError;
use crate::broker::producer_order::ProducerOrder;
use crate::broker::resources::Resources;
use crate::namespaces::completeness::{self, Incomplete};
use crate::namespaces::replica_health::ReplicaHealth;
use crate::status::{failure_of, unavailable};

/// The maximum time to wait for the disk before a command is proposed.
const PREFETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time to wait for a proposed command to be applied.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle for proposing commands and reading state.
#[derive(Clone)]
pub struct Executor {
    group: Group,
    in_flight: PerUserLimits,
    replica_health: ReplicaHealth,
    producer_order: ProducerOrder,
    prefetch_timeout: Duration,
    is_partition: bool,
}

impl Executor {
    pub fn new(resources: &Resources) -> Self {
        Self {
            group: resources.group.clone(),
            in_flight: resources.in_flight.clone(),
            replica_health: resources.replica_health.clone(),
            producer_order: resources.producer_order.clone(),
            prefetch_timeout: PREFETCH_TIMEOUT,
            is_partition: resources.namespace.partition().is_some(),
        }
    }

    /// Returns the Raft group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Waits for a read permit for the current call.
    ///
    /// Each permit means a wait behind all of the user's pending reads. A call that clients make in bursts must take
    /// only one, or hold a [`Self::scan_slot`].
    pub async fn read_permit(&self, consistency: Consistency) -> Result<ReadPermit<'_>, ReadError> {
        self.permit_for(fairness_key(), consistency).await
    }

    /// Waits for a permit to look up a message. AMQP and push deliveries load messages this way, so these reads have
    /// their own wait queue, in which a backlog does not delay the user's other calls.
    pub async fn message_permit(&self, consistency: Consistency) -> Result<ReadPermit<'_>, ReadError> {
        self.permit_for(FairnessKey::named(("messages", fairness_key())), consistency).await
    }

    /// Loads the rows of a query into the cache, so that it does not block the state machine on the disk. Call this
    /// before waiting for the query's permit.
    pub async fn prefetch(&self, lookup: Lookup) {
        self.group.reads().prefetch_query(fairness_key(), lookup).await;
    }

    async fn permit_for(&self, key: FairnessKey, consistency: Consistency) -> Result<ReadPermit<'_>, ReadError> {
        // Confirm leadership without a permit, so that any number of reads can share a round trip to the followers.
        self.group.reads().await_current(consistency).await?;
        Ok(ReadPermit { group: &self.group, turn: self.in_flight.acquire_read(key).await })
    }

    /// Waits for a slot for a call that builds its response from several reads. Those reads can be stale, because the
    /// replica is already current enough. To avoid a deadlock, the caller must not hold a permit or another slot.
    ///
    /// Without slots, the calls of a burst would advance in lockstep. Each would hold a partial response in memory, and
    /// all of them could time out halfway.
    pub async fn scan_slot(&self, consistency: Consistency) -> Result<Share<FairnessKey>, ReadError> {
        // Confirm leadership first, so that a namespace without a quorum holds none of the node's slots.
        self.group.reads().await_current(consistency).await?;
        Ok(self.in_flight.acquire_scan(fairness_key()).await)
    }

    /// Runs `inspect_with` on the local state machine, and returns a warning for each configuration problem found.
    pub async fn warnings<P: ToString + Send + 'static>(
        &self,
        inspect_with: impl FnOnce(&Machine, &mut Inspector<'_>) -> Option<Vec<P>> + Send + 'static,
    ) -> Result<Vec<String>, RequestError> {
        let problems = self
            .read_permit(Consistency::Stale)
            .await?
            .read(|machine, _| inspect_with(machine, &mut Inspector::new(machine)));
        Ok(texts(problems.await?.unwrap_or_default()))
    }

    /// Commits a command, and returns an error if the state machine rejects it.
    pub async fn propose(&self, command: Command) -> Result<Reply, RequestError> {
        accepted(self.commit(command).await?)
    }

    /// Returns an error if this replica has a known replication fault. This lets a request fail fast instead of waiting
    /// for the replica to catch up.
    pub fn check_following(&self) -> Result<(), RequestError> {
        let Some(fault) = self.replica_health.fault(&self.group) else { return Ok(()) };
        Err(unavailable(format!("node {} cannot replicate from its leader: {fault}", self.group.node_id)).into())
    }

    /// Fails if this replica is known to lack data, other than the last `lag_max` committed log entries.
    pub fn check_complete(&self, lag_max: u64) -> Result<(), Incomplete> {
        let index = self.group.progress().known_committed_index().saturating_sub(lag_max);
        completeness::check(&self.group, &self.replica_health, index)
    }

    /// Fails if this replica is known to lack data, and does not catch up promptly.
    pub async fn await_complete(&self) -> Result<(), RequestError> {
        let complete = completeness::await_complete(&self.group, &self.replica_health).await;
        complete.map_err(|reason| {
            let message = format!("the replica on node {} is incomplete: {reason}", self.group.node_id);
            ErrorReason::ReplicaIncomplete.status(message).into()
        })
    }

    /// Commits a command. Fails on a timeout or a loss of leadership, as described in [`Self::in_tenure`].
    pub async fn commit(&self, mut command: Command) -> Result<Reply, RequestError> {
        if let Some(producer) = command.producer_mut().filter(|it| !it.position.is_empty()) {
            let id = producer.producer_id.clone();
            let sequence = producer.sequence;
            // Box this future, so that it does not enlarge that of every other command.
            return Box::pin(self.commit_in_order(command, id, sequence)).await;
        }

        // A coordinator can complete a divided request only if it knows which refusals are final.
        let is_part = self.is_partition && matches!(command.unpinned(), Command::Publish(_) | Command::Mutate(_));
        self.before_proposal(self.group.reads().prefetch(fairness_key(), &[&command])).await?;
        let proposal =
            async { self.group.proposer.submit_for(fairness_key(), command, Batching::Immediate).await.wait().await };
        let reply = self.in_tenure(proposal).await?;
        if is_part { accepted_from_durable(reply) } else { Ok(reply) }
    }

    /// Commits a durable producer's command after its predecessor. A refusal that uses up the sequence number is
    /// returned as an error that says so.
    async fn commit_in_order(&self, command: Command, id: String, sequence: u64) -> Result<Reply, RequestError> {
        let call = self.producer_order.enter(&id, sequence);
        if call.proposed() == 0 {
            call.advance(self.producer(Consistency::Stale, id.clone()).await?.map_or(0, |it| it.last_sequence));
        }

        let preparation = async {
            // Prefetch before waiting for the predecessor, so that the producer's calls read concurrently.
            self.group.reads().prefetch(fairness_key(), &[&command]).await;
            call.wait().await
        };
        let is_next = self.before_proposal(preparation).await?;

        let proposal = async {
            let pending = self.group.proposer.submit_for(fairness_key(), command, Batching::Immediate).await;
            if is_next {
                call.advance(sequence);
            }
            pending.wait().await
        };
        let reply = self.in_tenure(proposal).await?;
        if matches!(&reply, Reply::Refused(refusal) if !refusal.uses_sequence()) {
            return Ok(reply);
        }
        // The predecessor may have been proposed by another leader, or on a stream.
        call.advance(sequence);
        accepted_from_durable(reply)
    }

    /// Commits commands in order, and appends their replies to `replies`. All are submitted before the first reply is
    /// awaited, so that they share log entries.
    ///
    /// # Errors
    /// Fails as described in [`Self::in_tenure`]. The commands without a reply may then still be applied.
    pub async fn commit_all(&self, commands: Vec<Command>, replies: &mut Vec<Reply>) -> Result<(), RequestError> {
        self.before_proposal(self.group.reads().prefetch(fairness_key(), &Vec::from_iter(&commands))).await?;
        self.while_leader(async {
            let mut submitted = Vec::with_capacity(commands.len());
            for command in commands {
                submitted.push(self.group.proposer.submit_for(fairness_key(), command, Batching::Immediate).await);
            }

            for pending in submitted {
                let reply = pending.wait().await?;
                self.count_quota_refusal(&reply);
                replies.push(reply);
            }
            Ok(())
        })
        .await
    }

    /// Returns the state of the producer with this scoped ID, if it is known.
    pub async fn producer(&self, consistency: Consistency, id: String) -> Result<Option<ProducerView>, RequestError> {
        Ok(self.group.reads().read_rows(consistency, move |machine, store| machine.producer(store, &id)).await??)
    }

    /// Waits for the prefetching that precedes a proposal.
    ///
    /// # Errors
    /// Fails if this node loses leadership or [`PREFETCH_TIMEOUT`] elapses. Nothing has been proposed in either case.
    async fn before_proposal<T>(&self, preparation: impl Future<Output = T>) -> Result<T, RequestError> {
        // Most commands prefetch nothing, so this future is rarely started.
        let deposed = async { Tenure::current(&self.group.leadership).ended().await };
        tokio::select! {
            biased;
            value = preparation => Ok(value),
            () = deposed => Err(ProposeError::NotLeader.into()),
            () = tokio::time::sleep(self.prefetch_timeout) => {
                let message = format!(
                    "the leader could not read the request's messages from disk within {:?}, and did not apply it; \
                     make fewer calls at once, or retry with backoff",
                    self.prefetch_timeout
                );
                Err(unavailable(message).into())
            }
        }
    }

    /// Waits for a proposal's reply.
    ///
    /// # Errors
    /// Fails if this node loses leadership or [`COMMIT_TIMEOUT`] elapses. In both cases, the command may still be
    /// applied. The timeout is needed because a partitioned leader keeps its proposals pending until it learns of a new
    /// leader.
    pub async fn in_tenure(
        &self,
        proposal: impl Future<Output = Result<Reply, ProposeError>>,
    ) -> Result<Reply, RequestError> {
        let reply = self.while_leader(proposal).await?;
        self.count_quota_refusal(&reply);
        Ok(reply)
    }

    async fn while_leader<T>(
        &self,
        proposal: impl Future<Output = Result<T, ProposeError>>,
    ) -> Result<T, RequestError> {
        let mut tenure = Tenure::current(&self.group.leadership);
        let result = tokio::select! {
            biased;
            result = proposal => result,
            () = tenure.ended() => Err(ProposeError::Unknown("this node lost leadership during the request".into())),
            () = tokio::time::sleep(COMMIT_TIMEOUT) => Err(ProposeError::Unknown(format!("no majority answered{}", self.group.health().unreachable_suffix()))),
        };
        Ok(result?)
    }

    fn count_quota_refusal(&self, reply: &Reply) {
        if let Reply::Refused(Refusal::UserQuotaExceeded { good, .. }) = reply {
            // The text after the comma is an explanation for users and does not belong in the metric label.
            self.in_flight.count_refusal(good.split(',').next().unwrap_or(good));
        }
    }

    /// Commits a command whose reply carries no data.
    pub async fn execute(&self, command: Command) -> Result<(), RequestError> {
        match self.propose(command).await? {
            Reply::Done => Ok(()),
            _ => Err(RequestError::UnexpectedReply),
        }
    }
}

/// Returns an error if `reply` indicates that the state machine rejected the command.
pub fn accepted(reply: Reply) -> Result<Reply, RequestError> {
    match reply {
        Reply::Refused(refusal) => Err(refusal.into()),
        reply => Ok(reply),
    }
}

/// Like [`accepted`], for a command with a position. The error says whether the command has used up its sequence number.
pub fn accepted_from_durable(reply: Reply) -> Result<Reply, RequestError> {
    match reply {
        Reply::Refused(refusal) if refusal.uses_sequence() => {
            Err(RequestError::Status(failure_of(RequestError::from(refusal)).with(SEQUENCE_USED, "true").into()))
        }
        reply => accepted(reply),
    }
}

/// A permit for one expensive read. These reads are limited because they block the state machine from applying log
/// entries. Permits are shared fairly between users. A permit is issued once the replica is current enough for the read.
pub struct ReadPermit<'a> {
    group: &'a Group,
    turn: Share<FairnessKey>,
}

impl ReadPermit<'_> {
    /// Runs `read` on the state machine and its store, like `Reads::read_rows`.
    pub async fn read<V: Send + 'static>(
        self,
        read: impl FnOnce(&Machine, &StateStore) -> V + Send + 'static,
    ) -> Result<V, ReadError> {
        let ReadPermit { group, turn } = self;
        // The read runs to completion even if the request is cancelled. Move the permit into the closure so that it is
        // held until the read finishes.
        let (value, _turn) =
            group.reads().read_rows(Consistency::Stale, move |machine, store| (read(machine, store), turn)).await?;
        Ok(value)
    }
}

/// Pairs each item in `views` with the configuration warnings that `inspect_with` reports for it.
pub fn inspected<V, P: ToString>(views: Vec<V>, mut inspect_with: impl FnMut(&V) -> Vec<P>) -> Vec<(V, Vec<String>)> {
    let inspect = |view| {
        let problems = texts(inspect_with(&view));
        (view, problems)
    };
    views.into_iter().map(inspect).collect()
}

/// Returns the warning for each of `problems`.
pub fn texts(problems: Vec<impl ToString>) -> Vec<String> {
    problems.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests;
