//! Holding a namespace to its quotas. Its leader does: the quotas are in the system group, and the machine knows nothing of them.

use dwell_consensus::group::Consistency;
use dwell_machine::{Command, FORMAT_OF_BUDGETS, Machine, ProducerSequence, Publish, Reply, of_user};

use super::Services;
use crate::asker::{Asker, on_behalf_of, party};
use crate::namespace::{Quota, QuotaReached};
use crate::status::RequestError;

impl Services {
    /// Refuses messages while the namespace is full. A request that is repeated gets its answer all the same: it may be the very
    /// one that filled the namespace, and it stores nothing again.
    pub(super) async fn check_quotas_of(&self, asker: &Asker, publish: &Publish) -> Result<(), RequestError> {
        let Err(reached) = self.namespace.admit_publish() else { return Ok(()) };
        // A transaction of acks alone makes room.
        if publish.messages.is_empty() {
            return Ok(());
        }
        match &publish.producer {
            // Boxed: every publish would carry what only these need.
            Some(number) if Box::pin(self.is_used(asker, number)).await? => Ok(()),
            _ => Err(self.over_quota(reached)),
        }
    }

    async fn is_used(&self, asker: &Asker, number: &ProducerSequence) -> Result<bool, RequestError> {
        let id = match asker {
            Asker::User(user) if self.group.proposer.understands(FORMAT_OF_BUDGETS) => {
                of_user(user, &number.producer_id)
            }
            _ => number.producer_id.clone(),
        };
        let known =
            self.look(Consistency::Stale).await.at(move |machine, store| machine.producer(store, &id)).await??;
        Ok(known.is_some_and(|known| number.sequence <= known.last_sequence))
    }

    /// Commits a declaration that makes this queue unless it is there. Under a quota queues are made one at a time, so that the
    /// count is exact.
    pub(super) async fn propose_queue(&self, command: Command, queue: String) -> Result<Reply, RequestError> {
        if self.namespace.limit(Quota::Queues) == 0 {
            return self.propose(command).await;
        }
        let is_there = move |machine: &Machine| machine.queue(&queue).is_some();
        // Should it be deleted meanwhile, it gets its own place back: no other one is made until then.
        let shared = self.namespace.declaring().read().await;
        if self.group.read(Consistency::Linearizable, is_there.clone()).await? {
            return self.propose(command).await;
        }
        drop(shared);
        let alone = self.namespace.declaring().clone().write_owned().await;
        let usage = move |machine: &Machine| (!is_there(machine)).then(|| machine.usage());
        if let Some(usage) = self.group.read(Consistency::Linearizable, usage).await? {
            self.namespace.admit_queue(&usage).map_err(|reached| self.over_quota(reached))?;
        }
        // A task of its own: the next one waits for this queue also if its call is given up.
        let services = self.clone();
        let made = tokio::spawn(on_behalf_of(party(), async move {
            let _alone = alone;
            services.propose(command).await
        }));
        made.await.map_err(|_| RequestError::UnexpectedReply)?
    }

    /// Counts the refusal.
    pub(super) fn over_quota(&self, reached: QuotaReached) -> RequestError {
        self.published.count_refusal(reached.quota);
        reached.into()
    }
}
