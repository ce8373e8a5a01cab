//! What a channel does with queues.

use std::time::Duration;

use dwell_client::{Error, Filter, Keeper, MessageState, Queue, QueueSettings, Selection};
use tokio::time::{Instant, sleep};

use super::Channel;
use crate::arguments::{QueueFlags, check_quorum, queue_settings, text_argument};
use crate::codec::{Reply, Table};
use crate::equivalence::{self, queue_words};
use crate::exclusive::{self, locked};
use crate::failure::{Code, Failure};

/// Names that begin so are the broker's own.
pub(super) const RESERVED: &str = "amq.";
/// Where a client consumes direct replies, and what it says that replies are to go to.
pub(super) const REPLIES: &str = "amq.rabbitmq.reply-to";
/// Of what a client wants the name to begin with that it leaves to the server.
const PREFIX_BYTES_MAX: usize = 64;
/// Within so long the cluster has noticed that a keeper's process has ended.
const NOTICING: Duration = Duration::from_secs(1);
/// How often a queue is declared again whose keeper is away.
const AWAY_INTERVAL: Duration = Duration::from_millis(250);

impl Channel {
    pub(super) async fn look_for_queue(&mut self, queue: String) -> Result<Reply, Failure> {
        if queue == REPLIES {
            return Ok(Reply::QueueDeclared { queue, messages: 0, consumers: 1 });
        }
        let there = self.accessible(self.named_queue(queue)?).await?;
        Ok(self.declared(there))
    }

    pub(super) async fn declare_queue(
        &mut self,
        queue: String,
        flags: QueueFlags,
        arguments: &Table,
    ) -> Result<Reply, Failure> {
        if queue.starts_with(REPLIES) {
            return self.look_for_queue(queue).await;
        }
        let queue = tidy(queue);
        check_quorum(&queue, flags, arguments)?;
        if queue.starts_with(RESERVED) && self.look_if_there(&queue).await?.is_none() {
            let reason = format!("queue name '{queue}' contains reserved prefix 'amq.*'");
            return Err(Failure::new(Code::AccessRefused, reason));
        }
        let queue = if queue.is_empty() { server_name(arguments)? } else { queue };
        let (settings, words) = (queue_settings(&queue, flags, arguments)?, queue_words(flags, arguments));
        // A client whose node has died comes back by another one, and declares its exclusive queues before these have gone.
        let begun = Instant::now();
        loop {
            match self.try_to_declare(&queue, flags.exclusive, &settings, &words).await {
                Ok(Some(there)) => return Ok(self.declared(there)),
                Ok(None) if begun.elapsed() < exclusive::SESSION_TIMEOUT * 3 / 2 => {}
                Ok(None) => return Err(locked(&queue)),
                Err(failure)
                    if failure.code == Code::ResourceLocked && flags.exclusive && begun.elapsed() < NOTICING => {}
                Err(failure) => return Err(failure),
            }
            sleep(AWAY_INTERVAL).await;
        }
    }

    /// The queue. None: one of this name has just gone, or may be about to.
    async fn try_to_declare(
        &mut self,
        queue: &str,
        exclusive: bool,
        settings: &QueueSettings,
        words: &str,
    ) -> Result<Option<Queue>, Failure> {
        let declared = self.make_queue(queue, settings.clone().declared_with(words)).await;
        let there = match &declared {
            Ok(true) => None,
            Ok(false) | Err(Error::AlreadyExists(_)) => match self.describe(queue).await? {
                None => return Ok(None),
                there => there,
            },
            Err(error) => return Err(error.clone().into()),
        };
        if let Some(there) = &there {
            if self.around.exclusive.is_anothers(there).await {
                return if there.keeper() == Keeper::Away { Ok(None) } else { Err(locked(queue)) };
            }
            if let Err(error) = declared {
                return Err(equivalence::of_queue(there, words, settings).unwrap_or_else(|| error.into()));
            }
        }
        if exclusive {
            match self.around.exclusive.keep(queue, there.as_ref()).await {
                Err(Error::AlreadyExists(_)) => return Err(locked(queue)),
                Err(Error::NotFound(_)) => return Ok(None),
                kept => kept?,
            }
        }
        Ok(Some(there.unwrap_or_else(|| named(queue))))
    }

    /// True if it was not there.
    async fn make_queue(&mut self, queue: &str, settings: QueueSettings) -> Result<bool, Error> {
        let (client, bytes_max) = (&self.around.account.client, settings.values().ready_bytes_max);
        let declared = match client.declare_queue(queue, settings.clone()).await {
            // It is from before there was a limit on the bytes that are ready, or a member of the cluster is.
            Err(Error::AlreadyExists(_) | Error::FailedPrecondition(_)) if bytes_max > 0 => {
                client.declare_queue(queue, settings.ready_bytes_max(0).bytes_max(bytes_max)).await
            }
            declared => declared,
        };
        let created = declared?.created;
        // A leader that is older still passes over what it does not know.
        let is_unlimited =
            |there: Queue| there.settings.is_some_and(|has| has.ready_bytes_max == 0 && has.bytes_max == 0);
        if created && bytes_max > 0 && client.describe_queue(queue).await.is_ok_and(is_unlimited) {
            client.update_queue(queue, QueueSettings::default().bytes_max(bytes_max)).await?;
        }
        Ok(created)
    }

    fn declared(&mut self, queue: Queue) -> Reply {
        self.last_queue.clone_from(&queue.name);
        Reply::QueueDeclared { messages: ready(&queue), consumers: queue.consumers, queue: queue.name }
    }

    /// Makes a queue for direct replies, and answers its name. It goes with its consumer, and has no keeper: whoever answers a request may
    /// look whether somebody waits for it still.
    pub(super) async fn declare_replies(&mut self) -> Result<String, Failure> {
        let queue = format!("{REPLIES}.{}", random_name());
        let flags = QueueFlags { durable: false, exclusive: true, auto_delete: true };
        self.make_queue(&queue, queue_settings(&queue, flags, &Table::default())?).await?;
        Ok(queue)
    }

    /// None if it is not there.
    async fn describe(&mut self, queue: &str) -> Result<Option<Queue>, Failure> {
        match self.around.account.client.describe_queue(queue).await {
            Ok(there) => Ok(Some(there)),
            // Who may only write there is not told how much there is.
            Err(Error::PermissionDenied(_)) => Ok(Some(named(queue))),
            Err(error @ Error::NotFound(_)) if !error.is_no_namespace() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The same. Errors: `RESOURCE_LOCKED` if it is another connection's own.
    pub(super) async fn look_if_there(&mut self, queue: &str) -> Result<Option<Queue>, Failure> {
        match self.describe(queue).await? {
            Some(there) if self.around.exclusive.is_anothers(&there).await => Err(locked(queue)),
            there => Ok(there),
        }
    }

    /// The same, of one that must be there. Errors: `NOT_FOUND`, too.
    pub(super) async fn accessible(&mut self, queue: String) -> Result<Queue, Failure> {
        self.look_if_there(&queue).await?.ok_or_else(|| not_found(&queue))
    }

    pub(super) async fn purge(&mut self, queue: String) -> Result<Reply, Failure> {
        let queue = self.accessible(self.ordinary_queue(queue)?).await?.name;
        let ready = Selection::matching(&queue, Filter::new().state(MessageState::Ready));
        let purging = self.around.account.client.recall_matching(ready).await;
        let purged = purging.map_err(|error| of_queue(&queue, error))?.finish().await?;
        Ok(Reply::QueuePurged { messages: u32::try_from(purged.revised).unwrap_or(u32::MAX) })
    }

    pub(super) async fn delete_queue(
        &mut self,
        queue: String,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<Reply, Failure> {
        let queue = self.ordinary_queue(queue)?;
        let Some(there) = self.look_if_there(&queue).await? else { return Ok(Reply::QueueDeleted { messages: 0 }) };
        if there.is_holding_queue {
            let reason = format!("queue '{queue}' in vhost '/' holds what its exchange delays, and goes with that");
            return Err(Failure::new(Code::AccessRefused, reason));
        }
        let client = &self.around.account.client;
        let deleted = match if_empty {
            true => client.delete_queue_if_none_waits(&queue, if_unused).await,
            false => client.delete_queue(&queue, false, if_unused).await,
        };
        match deleted {
            Ok(_) | Err(Error::NotFound(_)) => self.around.exclusive.forget(&queue).await,
            Err(Error::FailedPrecondition(_)) => {
                let is_in_use = if_unused && (there.consumers > 0 || !if_empty);
                let reason = format!("queue '{queue}' in vhost '/' {}", if is_in_use { "in use" } else { "not empty" });
                return Err(Failure::new(Code::PreconditionFailed, reason));
            }
            Err(error) => return Err(error.into()),
        }
        Ok(Reply::QueueDeleted { messages: ready(&there) })
    }

    /// As [`Self::named_queue`], to take from. Errors: `ACCESS_REFUSED` for one of direct replies, whose name all know who answer.
    pub(super) fn ordinary_queue(&self, queue: String) -> Result<String, Failure> {
        let queue = self.named_queue(queue)?;
        if queue.strip_prefix(REPLIES).is_some_and(|rest| rest.starts_with('.')) {
            return Err(Failure::new(
                Code::AccessRefused,
                format!("queue '{queue}' in vhost '/' is for direct replies"),
            ));
        }
        Ok(queue)
    }

    /// This name; for none, that of the queue that was declared last. Errors: `NOT_FOUND` if there was none.
    pub(super) fn named_queue(&self, queue: String) -> Result<String, Failure> {
        match (queue.is_empty(), self.last_queue.is_empty()) {
            (false, _) => Ok(tidy(queue)),
            (true, false) => Ok(self.last_queue.clone()),
            (true, true) => Err(Failure::new(Code::NotFound, "no previously declared queue")),
        }
    }
}

/// A queue of which nothing else is known.
fn named(queue: &str) -> Queue {
    Queue { name: queue.to_owned(), ..Queue::default() }
}

fn ready(queue: &Queue) -> u32 {
    u32::try_from(queue.counts.unwrap_or_default().ready).unwrap_or(u32::MAX)
}

/// A name for a queue whose client has none.
fn server_name(arguments: &Table) -> Result<String, Failure> {
    let prefix = text_argument(arguments, "x-name-prefix").filter(|prefix| !prefix.is_empty());
    if prefix.as_ref().is_some_and(|prefix| prefix.len() > PREFIX_BYTES_MAX || prefix.starts_with(RESERVED)) {
        let reason = format!(
            "invalid arg 'x-name-prefix': must have at most {PREFIX_BYTES_MAX} bytes, and not begin with '{RESERVED}'"
        );
        return Err(Failure::new(Code::PreconditionFailed, reason));
    }
    Ok(format!("{}-{}", prefix.as_deref().unwrap_or("amq.gen"), random_name()))
}

/// 128 random bits: a name that nobody else has.
pub(super) fn random_name() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Why something was not done to a queue, as RabbitMQ says it.
pub(super) fn of_queue(queue: &str, error: Error) -> Failure {
    match error {
        Error::NotFound(_) if !error.is_no_namespace() => not_found(queue),
        error => error.into(),
    }
}

fn not_found(queue: &str) -> Failure {
    Failure::new(Code::NotFound, format!("no queue '{queue}' in vhost '/'"))
}

/// Line ends are taken out of names.
pub(super) fn tidy(name: String) -> String {
    if name.contains(['\r', '\n']) { name.replace(['\r', '\n'], "") } else { name }
}
