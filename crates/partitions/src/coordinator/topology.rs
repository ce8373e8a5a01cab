//! Changes to queues, exchanges, bindings, policies and calendars, which every partition has.

use dwell_proto::api::Operation;
use dwell_proto::api::reserved_names::REPLY_QUEUE_PREFIX;
use dwell_proto::peer::{SyncTopologyRequest, SyncTopologyResponse};
use dwell_proto::v1::{self, ErrorReason};
use futures::future::join_all;
use tonic::Status;

use super::Coordinator;
use crate::error::{incomplete, is_uncertain, refuse_if};

/// A request that applications repeat whenever they start.
pub trait Declaration: Operation + Clone {
    /// Returns the name of the queue, exchange or calendar. That of a binding is its source.
    fn subject(&self) -> &str;
}

impl Declaration for v1::DeclareQueueRequest {
    fn subject(&self) -> &str {
        &self.queue
    }
}

impl Declaration for v1::DeclareExchangeRequest {
    fn subject(&self) -> &str {
        &self.exchange
    }
}

impl Declaration for v1::BindRequest {
    fn subject(&self) -> &str {
        self.binding.as_ref().map_or("", |binding| &binding.exchange)
    }
}

impl Declaration for v1::DeclareCalendarRequest {
    fn subject(&self) -> &str {
        &self.calendar
    }
}

impl Coordinator {
    /// Lets partition 0 decide a change, and returns when all partitions have applied it.
    pub async fn change_topology<O: Operation>(&self, request: O) -> Result<O::Response, Status> {
        // While a partition is unavailable, each retry of a call would otherwise add to the changes that wait for it.
        self.relay_topology().await.map_err(|status| incomplete(&status))?;

        let response = self.first(request).await?;
        self.relay_topology().await.map_err(|status| incomplete(&status))?;
        Ok(response)
    }

    /// Like [`Self::change_topology`], but does not wait for changes to other objects. Otherwise, one change that cannot
    /// reach a partition would keep all applications from starting.
    ///
    /// For the same reason, the other partitions answer a redeclaration while partition 0 is unavailable.
    pub async fn declare<D: Declaration>(&self, request: D) -> Result<D::Response, Status> {
        let declared = async {
            // A restored partition 0 must not give another change a number that it has lost.
            if self.first(SyncTopologyRequest::default()).await?.is_paused {
                self.relay_topology().await.map_err(|status| incomplete(&status))?;
            }
            self.first(request.clone()).await
        };
        let response = match declared.await {
            Err(status) if is_uncertain(&status) => {
                let subject = request.subject().to_owned();
                return self.call_others(request, Some(subject)).await.pop().ok_or(status);
            }
            declared => declared?,
        };

        self.await_declaration(request.subject().to_owned()).await?;
        Ok(response)
    }

    /// Reads the topology of partition 0, and returns when all partitions have it. A client that finds a binding there
    /// would otherwise rely on it too early.
    pub async fn read_topology<O: Operation>(&self, request: O) -> Result<O::Response, Status> {
        let response = self.first(request).await?;
        self.relay_topology().await?;
        Ok(response)
    }

    /// Lists the exchanges of partition 0, or else those that the others agree on. A lookup of one exchange also waits
    /// until every partition has it.
    ///
    /// A list waits for nothing, because the AMQP gateways read one to authorize each connection.
    pub async fn list_exchanges(&self, request: v1::ListExchangesRequest) -> Result<v1::ListExchangesResponse, Status> {
        let response = match self.first(request.clone()).await {
            Err(status) if is_uncertain(&status) => {
                let subject = request.exact.then(|| request.prefix.clone());
                let mut answers = self.call_others(request, subject).await;
                let is_unanimous = answers.windows(2).all(|pair| names_in(&pair[0]).eq(names_in(&pair[1])));
                return answers.pop().filter(|_| is_unanimous).ok_or(status);
            }
            response => response?,
        };
        if request.exact {
            self.await_declaration(request.prefix).await?;
        }
        Ok(response)
    }

    /// Like [`Self::declare`], unless a setting would need one view of the whole queue.
    pub async fn declare_queue(&self, request: v1::DeclareQueueRequest) -> Result<v1::DeclareQueueResponse, Status> {
        refuse_if(request.queue.starts_with(REPLY_QUEUE_PREFIX), "reply queues")?;
        request.settings.as_ref().map_or(Ok(()), check_settings)?;
        self.declare(request).await
    }

    /// See [`Self::declare_queue`].
    pub async fn update_queue(&self, request: v1::UpdateQueueRequest) -> Result<v1::UpdateQueueResponse, Status> {
        request.settings.as_ref().map_or(Ok(()), check_settings)?;
        self.change_topology(request).await
    }

    /// See [`Self::declare_queue`].
    pub async fn set_policy(&self, request: v1::SetPolicyRequest) -> Result<v1::SetPolicyResponse, Status> {
        if let Some(settings) = request.policy.as_ref().and_then(|policy| policy.settings.as_ref()) {
            refuse_if(settings.idle_ttl_ms.is_some(), "queues with an idle TTL")?;
        }
        self.change_topology(request).await
    }

    /// See [`Self::declare_queue`].
    pub async fn declare_exchange(
        &self,
        request: v1::DeclareExchangeRequest,
    ) -> Result<v1::DeclareExchangeResponse, Status> {
        refuse_if(request.auto_delete, "auto-delete exchanges")?;
        self.declare(request).await
    }

    /// Deletes a queue unconditionally. The number of messages is counted just before.
    pub async fn delete_queue(&self, request: v1::DeleteQueueRequest) -> Result<v1::DeleteQueueResponse, Status> {
        refuse_if(request.if_empty || request.if_unused, "`if_empty` and `if_unused`")?;
        let mut messages = 0;
        let count = v1::GetQueueCountsRequest { queue: request.queue.clone() };
        for answer in self.call_each((1..self.count()).map(|partition| (partition, count.clone()))).await {
            match answer {
                Ok(answer) => messages += answer.counts.map_or(0, |it| it.scheduled + it.ready + it.leased),
                Err(status) if is_uncertain(&status) => return Err(status),
                // Partition 0 gives the error that belongs to a deletion.
                Err(_) => {}
            }
        }

        messages += self.change_topology(request).await?.messages;
        Ok(v1::DeleteQueueResponse { messages })
    }

    /// Deletes an exchange, unless that depends on the messages that it holds.
    pub async fn delete_exchange(
        &self,
        request: v1::DeleteExchangeRequest,
    ) -> Result<v1::DeleteExchangeResponse, Status> {
        refuse_if(request.if_empty, "`if_empty`")?;
        self.change_topology(request).await
    }

    /// Returns a calendar with the schedules of all partitions that name it.
    pub async fn get_calendar(&self, request: v1::GetCalendarRequest) -> Result<v1::GetCalendarResponse, Status> {
        let mut answers = self.call_all(request).await?.into_iter();
        let mut merged = answers.next().unwrap_or_default();
        merged.schedules.extend(answers.flat_map(|answer| answer.schedules));
        merged.schedules.sort_unstable();
        Ok(merged)
    }

    /// Resumes all partitions after a restore, once they have the same topology.
    pub async fn resume(&self, request: v1::ResumeNamespaceRequest) -> Result<v1::ResumeNamespaceResponse, Status> {
        self.relay_topology().await?;
        let answers = self.call_all(request).await?;
        Ok(v1::ResumeNamespaceResponse { resumed: answers.iter().any(|answer| answer.resumed) })
    }

    /// Makes all partitions apply the changes that have been decided so far. Any number of nodes can do so at once.
    ///
    /// # Errors
    ///
    /// Fails if a partition has not applied them. The others still have.
    pub async fn relay_topology(&self) -> Result<(), Status> {
        let SyncTopologyResponse { confirmed, applied, is_paused, .. } =
            self.first(SyncTopologyRequest::default()).await?;
        let (source, through) = match is_paused {
            true => self.most_advanced().await?,
            false if confirmed == applied => return Ok(()),
            false => (0, applied),
        };

        let others = (0..self.count()).filter(|partition| *partition != source);
        let relays = others.map(|partition| self.relay(source, partition, through));
        join_all(relays).await.into_iter().try_for_each(|relayed| relayed)?;
        if confirmed < through {
            // Partition 0 comes last, so that its leader repeats this until the others know too.
            let confirm = SyncTopologyRequest { confirm_through: through, ..SyncTopologyRequest::default() };
            let others = (1..self.count()).map(|partition| (partition, confirm.clone()));
            self.call_each(others).await.into_iter().try_for_each(|answer| answer.map(drop))?;
            self.first(confirm).await?;
        }
        Ok(())
    }

    /// Returns when every partition has the declarations of `subject` that partition 0 has so far.
    ///
    /// A client that learns that a queue or exchange exists goes on to publish, and a partition that lacks it would find
    /// no route for the messages.
    pub(super) async fn await_declaration(&self, subject: String) -> Result<(), Status> {
        let query = SyncTopologyRequest { subject: Some(subject), ..SyncTopologyRequest::default() };
        let relayed =
            async { if self.first(query).await?.is_subject_pending { self.relay_topology().await } else { Ok(()) } };
        relayed.await.map_err(|status| incomplete(&status))
    }

    /// Returns the partition that has the most changes, and their number. Partitions are not restored to quite the same
    /// moment, so that may not be partition 0.
    async fn most_advanced(&self) -> Result<(usize, u64), Status> {
        let numbers = self.call_all(SyncTopologyRequest::default()).await?.into_iter().map(|answer| answer.applied);
        Ok(numbers.enumerate().max_by_key(|(_, applied)| *applied).unwrap_or_default())
    }

    async fn relay(&self, source: usize, partition: usize, through: u64) -> Result<(), Status> {
        let mut applied = self.call(partition, SyncTopologyRequest::default()).await?.applied;
        while applied < through {
            let read = SyncTopologyRequest { read_after: Some(applied), ..SyncTopologyRequest::default() };
            let changes = self.call(source, read).await?.changes;
            let reached =
                self.call(partition, SyncTopologyRequest { changes, ..SyncTopologyRequest::default() }).await?;
            if reached.applied == applied {
                return Err(diverged(partition, applied, through));
            }
            applied = reached.applied;
        }
        Ok(())
    }

    /// Returns the responses of the partitions that can stand in for partition 0.
    ///
    /// The node that has failed often has other partitions too. If any does not answer, there are no responses unless
    /// it is known to have the declarations of `subject`.
    async fn call_others<O: Operation + Clone>(&self, request: O, subject: Option<String>) -> Vec<O::Response> {
        let answers = self.call_each((1..self.count()).map(|partition| (partition, request.clone()))).await;
        let witness = answers.iter().position(Result::is_ok).map(|position| position + 1);
        if let Some(witness) = witness
            && subject.is_some()
            && answers.iter().any(Result::is_err)
        {
            let known = self.call(witness, SyncTopologyRequest { subject, ..SyncTopologyRequest::default() }).await;
            if !known.is_ok_and(|known| !known.is_subject_pending && !known.is_paused) {
                return Vec::new();
            }
        }
        answers.into_iter().flatten().collect()
    }
}

fn names_in(page: &v1::ListExchangesResponse) -> impl Iterator<Item = &str> {
    page.exchanges.iter().map(|exchange| exchange.name.as_str())
}

fn check_settings(settings: &v1::QueueSettings) -> Result<(), Status> {
    refuse_if(settings.rate_limit.is_some(), "a queue-wide `rate_limit`, but only `group_rate_limit`")?;
    refuse_if(settings.concurrency_max > 0, "a queue-wide `concurrency_max`, but only `group_concurrency_max`")?;
    refuse_if(settings.single_active_consumer, "queues with a single active consumer")?;
    refuse_if(settings.auto_delete, "auto-delete queues")?;
    refuse_if(settings.idle_ttl_ms > 0, "exclusive queues, or queues with an idle TTL")
}

fn diverged(partition: usize, applied: u64, expected: u64) -> Status {
    ErrorReason::BackupIncompatible.status(format!(
        "partition {partition} has only {applied} of {expected} topology changes, and the next one is no longer stored; \
         restore from the archive, or from a backup during which fewer changes were made"
    ))
}
