//! The client API, answered by the leader.

mod backups;
mod cluster;
mod consume;
mod definitions;
mod deliveries;
mod elsewhere;
mod exchanges;
mod inventory;
mod look;
mod membership;
mod messages;
mod namespaces;
mod output;
mod problems;
mod publish_stream;
mod queues;
mod quotas;
mod receive;
mod revise;
mod scaler;
mod schedule_rights;
mod schedules;
mod scrub;
mod settings;
mod time;
mod users;
mod zones;

pub use backups::Backups;
pub use elsewhere::Elsewhere;
pub use scaler::{SCALER_REQUEST_BYTES_MAX, Scaler};

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::announcements::Announcer;
use dwell_consensus::catalog_lease::CatalogLease;
use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::leadership::Tenure;
use dwell_consensus::proposer::{Hurry, ProposeError};
use dwell_flow::{DeliveryMemory, Flow};
use dwell_machine::{
    Command, FORMAT_OF_BUDGETS, FORMAT_OF_KEEPERS, FORMAT_OF_OUTCOMES, FORMAT_OF_RUNS, Nack, Refusal, Reply,
};
use dwell_proto::metadata;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::access::Access;
use crate::asker::{Asker, party};
use crate::following::Following;
use crate::hub::Hub;
use crate::metrics::PublishMetrics;
use crate::namespace::Namespace;
use crate::overview::Overview;
use crate::restoring::Restorations;
use crate::scrubber::Scrubber;
use crate::status::{RequestError, redirected};
use crate::stop::Stopping;
use crate::traces::Traces;
use crate::under_way::UnderWay;
use crate::validate::Limits;
use crate::watermarks::{Exhausted, InFlight, Watermarks};

/// Longest wait for a command to be applied.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// A page of a listing takes no further item once it holds this many bytes.
const PAGE_BYTES_MAX: usize = 1024 * 1024;

/// What every service works with; cheap to clone.
#[derive(Clone)]
pub struct Services {
    /// The namespace that is served.
    pub namespace: Namespace,
    /// The namespace's group.
    pub group: Group,
    /// Where effects of applied entries arrive.
    pub hub: Arc<Hub>,
    /// For checking times.
    pub clock: ClusterClock,
    /// What requests are checked against.
    pub limits: Limits,
    /// What became of published messages.
    pub published: PublishMetrics,
    /// Whether streams are to go elsewhere.
    pub stopping: Stopping,
    /// What this node says of itself.
    pub announcer: Announcer,
    /// When publishes are refused.
    pub watermarks: Watermarks,
    /// Who may do what in the namespace: see [`Access::within`].
    pub access: Access,
    /// Room for requests and answers.
    pub under_way: UnderWay,
    /// The node's memory for messages on their way to consumers.
    pub delivery_memory: DeliveryMemory,
    /// Where traced messages are told of.
    pub traces: Traces,
    /// Which namespaces there are, and where.
    pub overview: Overview,
    /// The right to serve clients from this node's copy of the namespaces and users.
    pub lease: CatalogLease,
    /// Whether this node's replicas follow their leaders.
    pub following: Following,
    /// Takes backups that are to become namespaces.
    pub restorations: Restorations,
    /// Verifies the checksums of this node's replicas.
    pub scrubber: Scrubber,
}

/// One page of a listing.
struct Page<T> {
    items: Vec<T>,
    has_more: bool,
}

impl<T> Page<T> {
    /// Of one item more than fit on the page, which tells whether another page follows.
    fn of(mut items: Vec<T>, page_size: usize) -> Page<T> {
        let has_more = items.len() > page_size;
        items.truncate(page_size);
        Page { items, has_more }
    }

    /// The same, of items that may be large: the page ends early when it holds [`PAGE_BYTES_MAX`]. It takes one more than fit.
    fn of_large(all: impl IntoIterator<Item = T>, page_size: usize, bytes_of: impl Fn(&T) -> usize) -> Page<T> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        for item in all {
            if items.len() == page_size || bytes >= PAGE_BYTES_MAX {
                return Page { items, has_more: true };
            }
            bytes += bytes_of(&item);
            items.push(item);
        }
        Page { items, has_more: false }
    }

    /// What the next page comes after.
    fn last(&self) -> Option<&T> {
        self.items.last().filter(|_| self.has_more)
    }
}

impl Services {
    /// Creates a flow that counts against the share of `asker` in this namespace.
    fn flow(&self, asker: &Asker) -> Flow {
        self.delivery_memory.flow((self.namespace.name(), asker))
    }

    /// Takes room for so many bytes of messages, unless a node of the namespace has reached a watermark.
    fn admit_bytes(&self, bytes: usize) -> Result<InFlight, Exhausted> {
        self.watermarks.admit(party(), bytes, || self.group.has_exhausted_member())
    }

    /// A numbered command with the digest of what it asks for, once all members compare those.
    fn with_digest(&self, command: Command) -> Command {
        if self.group.proposer.understands(FORMAT_OF_OUTCOMES) {
            command.with_digest(self.digest_format())
        } else {
            command
        }
    }

    /// The newest format that says how digests are made, of those that all members understand.
    fn digest_format(&self) -> u32 {
        if self.group.proposer.understands(FORMAT_OF_RUNS) { FORMAT_OF_RUNS } else { FORMAT_OF_OUTCOMES }
    }

    /// A numbered command as one of its user's, once all members tell their producers apart.
    fn of_asker(&self, asker: &Asker, command: Command) -> Command {
        match asker {
            Asker::User(user) if self.group.proposer.understands(FORMAT_OF_BUDGETS) => command.of_user(user),
            _ => command,
        }
    }

    /// A command without what can be done without, while a member may not know it.
    fn understood(&self, command: Command) -> Command {
        let proposer = &self.group.proposer;
        let is_kept_whole = match &command {
            _ if proposer.understands(FORMAT_OF_KEEPERS) => true,
            // It would be a plain one for good. That is not done for a member that has only not been heard yet.
            Command::DeclareExchange(declare) if declare.internal || declare.routes_when_due => {
                !proposer.is_too_new(&command)
            }
            command => proposer.is_understood(command),
        };
        if is_kept_whole { command } else { command.without_refinements() }
    }

    /// The reason of a nack, or none while a member may not know of those: no message is to come back for it.
    fn known_reason(&self, reason: String, reject: bool) -> String {
        let alike = || Command::Nack(Nack { reason: "any".to_owned(), reject, ..Nack::default() });
        if reason.is_empty() || self.group.proposer.is_understood(&alike()) { reason } else { String::new() }
    }

    /// Commits a command; a refusal is an error.
    async fn propose(&self, command: Command) -> Result<Reply, RequestError> {
        accepted(self.commit(command).await?)
    }

    /// Commits a change of a namespace or user, and waits until no node serves clients from the old state.
    ///
    /// A refusal waits too: "not found" may be the answer to a retry whose first attempt was committed but did not finish waiting.
    async fn propose_everywhere(&self, command: Command) -> Result<Reply, RequestError> {
        let reply = self.commit(command).await?;
        self.lease.barrier().await?;
        accepted(reply)
    }

    /// Fails if this replica is known not to follow its leader, so that a call does not wait for it.
    fn check_following(&self) -> Result<(), RequestError> {
        let Some(fault) = self.following.fault(&self.group) else { return Ok(()) };
        Err(RequestError::NotFollowing { node_id: self.group.node_id, reason: fault.to_string() })
    }

    /// Commits a command. Gives up as [`Self::in_tenure`] does.
    async fn commit(&self, command: Command) -> Result<Reply, RequestError> {
        self.in_tenure(async { self.group.proposer.submit_for(party(), command, Hurry::Now).await.wait().await }).await
    }

    /// Waits for a proposal's reply. Gives up when the node's tenure ends, or after [`COMMIT_TIMEOUT`]: a leader that is
    /// cut off from the others keeps its proposals until it hears of another one. They may be applied after all.
    async fn in_tenure(
        &self,
        proposal: impl Future<Output = Result<Reply, ProposeError>>,
    ) -> Result<Reply, RequestError> {
        let mut tenure = Tenure::current(&self.group.leadership);
        let reply = tokio::select! {
            biased;
            reply = proposal => reply,
            () = tenure.ended() => Err(ProposeError::Unknown("the leadership ended meanwhile".into())),
            () = tokio::time::sleep(COMMIT_TIMEOUT) => Err(ProposeError::Unknown(format!("no majority answered{}", self.group.unreachable_suffix()))),
        };
        if let Ok(Reply::Refused(Refusal::ShareUsedUp { good, .. })) = &reply {
            // Without what explains it to people.
            self.under_way.count_refusal(good.split(',').next().unwrap_or(good));
        }
        Ok(reply?)
    }

    /// Names, to a client whose stream fails with UNAVAILABLE, the leader that comes after `tenure`, so that it need not
    /// ask around.
    async fn redirected(&self, status: Status, tenure: &Tenure) -> Status {
        if status.code() != Code::Unavailable {
            return status;
        }
        redirected(status, tenure, &self.stopping).await
    }

    /// Commits a command that has nothing to tell but that it was done.
    async fn done(&self, command: Command) -> Result<(), RequestError> {
        match self.propose(command).await? {
            Reply::Done => Ok(()),
            _ => Err(RequestError::UnexpectedReply),
        }
    }
}

/// Turns a refusal into an error.
fn accepted(reply: Reply) -> Result<Reply, RequestError> {
    match reply {
        Reply::Refused(refusal) => Err(refusal.into()),
        reply => Ok(reply),
    }
}

/// How current the caller wants its answer.
pub fn consistency(metadata: &MetadataMap) -> Consistency {
    match metadata.get(metadata::CONSISTENCY) {
        Some(value) if value == metadata::CONSISTENCY_STALE => Consistency::Stale,
        _ => Consistency::Linearizable,
    }
}

/// The namespace that a call names, unchecked. For the services that are of the node, or of the cluster.
fn named_namespace(metadata: &MetadataMap) -> Option<String> {
    let named = metadata.get(metadata::NAMESPACE).filter(|named| !named.is_empty())?;
    Some(String::from_utf8_lossy(named.as_bytes()).into_owned())
}

/// Times and durations are signed in the API, so that a negative one can be refused by name.
fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// A page token that names what the page before ended with.
fn after(page_token: String) -> Option<String> {
    (!page_token.is_empty()).then_some(page_token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_says_what_the_next_one_comes_after_if_there_is_more() {
        let page = Page::of(vec![1, 2, 3], 2);
        assert_eq!((&page.items[..], page.last()), (&[1, 2][..], Some(&2)));
        let page = Page::of(vec![1, 2], 2);
        assert_eq!((&page.items[..], page.last()), (&[1, 2][..], None));
    }

    #[test]
    fn a_page_of_large_items_ends_early_and_has_one_at_least() {
        let page = |page_size, bytes| Page::of_large(vec![1, 2, 3], page_size, move |_| bytes);
        assert_eq!((page(2, 1).items, page(2, 1).last()), (vec![1, 2], Some(&2)));
        assert_eq!((page(3, PAGE_BYTES_MAX / 2).items, page(3, PAGE_BYTES_MAX / 2).last()), (vec![1, 2], Some(&2)));
        assert_eq!((page(3, usize::MAX / 4).items, page(3, usize::MAX / 4).last()), (vec![1], Some(&1)));
        assert_eq!((page(3, 1).items, page(3, 1).last()), (vec![1, 2, 3], None));
    }
}
