//! Since which format there is each command: the one place where that is declared.
//!
//! A node that comes upon a command that it does not know stops, since it must not skip it. So a leader proposes none
//! before all members are known to understand it. Who adds a command, or a field to one that older nodes must not
//! overlook, raises [`COMMAND_FORMAT`], and declares the new number here.

use super::{
    Attach, Command, DeclareExchange, DeclareQueue, HeaderType, Identify, Publish, PublishMessage, QueueSettings,
    Revise, ReviseById, Transact, Unbind, UpdateQueue,
};
use crate::machine::Machine;

/// The newest format of commands that this node understands, and announces to the others.
pub const COMMAND_FORMAT: u32 = 16;

/// Since this format a queue remembers how its messages ended, and messages their `dedupe_id`; digests and numbers of
/// revisions came with it.
pub const FORMAT_OF_OUTCOMES: u32 = 5;

/// Since this format a queue that messages come to, or that holds some, is not idle; dead letters push others out where the
/// queue's policy says so, and carry the reason of a rejection; and those that are lost are counted.
pub const FORMAT_OF_LETTERS: u32 = 5;

/// Since this format nobody takes the machine, or somebody else's things, by what he names: it is bounded what routing may cost a command;
/// an entry does so much for dead letters and firings, and leaves the others to later ones; dead letters without a key stay in their
/// queue; headers count in its size; a producer's numbers are its user's, and a consumer's id its queue's; what users make is theirs; and
/// recalling takes a permission of its own.
pub const FORMAT_OF_BUDGETS: u32 = 6;

/// Since this format entries say once what messages and leases have in common, and the digest of a publish is quick to make.
pub const FORMAT_OF_RUNS: u32 = 7;

/// Since this format there is what other protocols need: a message keeps their properties, and may go nowhere without a word against
/// the others of its request; a return need not be a try; a queue may go with its last consumer, or idle with what it holds.
pub const FORMAT_OF_DOORS: u32 = 8;

/// Since this format programs that come from another broker find what they know: a queue that was updated may also be declared with the
/// settings from before, a user may have the password of RabbitMQ, a consumer may go before others, or be the only one, and a queue may be
/// deleted with what is held of it.
pub const FORMAT_OF_IMPORTS: u32 = 9;

/// Since this format a message may go by several keys, or to one queue with the exchange and the key of another way; and exchanges may go
/// with their last binding.
pub const FORMAT_OF_AIMS: u32 = 10;

/// Since this format schedules of which many are due stand in line, and their users take turns; an entry grants so many
/// leases; bytes count in what copies, dead letters, steps of revisions, bindings and schedules cost; consumers count for their own users;
/// and a nack that uses up the last try leaves its reason with the dead letter.
pub const FORMAT_OF_TURNS: u32 = 11;

/// Since this format a dead letter with large headers reaches many queues in parts; and a queue that is deleted lets the dead letters
/// go on that were left to later steps.
pub const FORMAT_OF_PARTS: u32 = 12;

/// Since this format nothing is overtaken, lost or repeated without end by being tried again: a producer may end with a request that is
/// refused, a redrive pushes nothing out, and a consumer that restarts has used up a try. And a request that reaches many queues may make
/// fewer copies.
pub const FORMAT_OF_RETRIES: u32 = 13;

/// Since this format a queue may have a keeper, and a limit on the bytes that are ready; an exchange may be internal, or route messages when
/// they are due; both remember what another protocol declared them with; headers have types; what is given back may wait; and a message
/// keeps its further keys.
pub const FORMAT_OF_KEEPERS: u32 = 14;

/// Since this format there are namespaces besides `default`: their catalog, permissions for them, and machines that keep no users.
pub const FORMAT_OF_NAMESPACES: u32 = 15;

/// Since this format a namespace may begin with the rows of a backup, whose machine time was set more often than its cluster's.
pub const FORMAT_OF_ORIGINS: u32 = 16;

/// What nodes understand that announce nothing: those from before there were announcements.
pub const COMMAND_FORMAT_UNANNOUNCED: u32 = 1;

impl Command {
    /// Returns the command that switches a machine to the rules of [`COMMAND_FORMAT`].
    ///
    /// An empty machine applies the oldest rules, whereas a new cluster adopts the current ones at once. Code that drives a machine
    /// without a cluster, such as a test or a benchmark, must apply this command first.
    pub fn adopt_current_format() -> Command {
        Command::Identify(Identify { format: COMMAND_FORMAT, ..Identify::default() })
    }

    /// The format that a node must understand in order to apply this command.
    pub fn format(&self) -> u32 {
        match self {
            Command::Identify(identify) if identify.format > 2 => identify.format,
            _ if self.is_of_keepers() => FORMAT_OF_KEEPERS,
            Command::Publish(publish) | Command::Transact(Transact { publish, .. })
                if publish.messages.iter().any(|message| message.aim.is_some()) =>
            {
                FORMAT_OF_AIMS
            }
            Command::DeclareExchange(declare) if declare.auto_delete => FORMAT_OF_AIMS,
            Command::Publish(publish) | Command::Transact(Transact { publish, .. })
                if publish.messages.iter().any(PublishMessage::is_of_a_door) =>
            {
                FORMAT_OF_DOORS
            }
            Command::DeclareSchedule(declare) if declare.definition.message.is_of_a_door() => FORMAT_OF_DOORS,
            Command::Nack(nack) if !nack.reject && !nack.reason.is_empty() => FORMAT_OF_TURNS,
            Command::Nack(nack) if nack.untried => FORMAT_OF_DOORS,
            Command::DeclareQueue(DeclareQueue { settings, .. })
            | Command::UpdateQueue(UpdateQueue { settings, .. })
                if settings.are_of_a_door() =>
            {
                FORMAT_OF_DOORS
            }
            Command::Publish(Publish { producer: Some(producer), .. })
            | Command::Transact(Transact { publish: Publish { producer: Some(producer), .. }, .. })
            | Command::Revise(Revise { producer: Some(producer), .. })
            | Command::ReviseById(ReviseById { producer: Some(producer), .. })
                if producer.digest_rule > 0 =>
            {
                FORMAT_OF_RUNS
            }
            Command::DeleteQueue(delete) if delete.if_none_waits => FORMAT_OF_IMPORTS,
            Command::Attach(attach) if attach.priority != 0 || attach.exclusive => FORMAT_OF_IMPORTS,
            Command::Publish(publish) if !publish.is_of_the_first_format() => FORMAT_OF_OUTCOMES,
            Command::Transact(transact) if !transact.publish.is_of_the_first_format() => FORMAT_OF_OUTCOMES,
            Command::Revise(revise) if revise.producer.is_some() => FORMAT_OF_OUTCOMES,
            Command::ReviseById(revise) if revise.producer.is_some() => FORMAT_OF_OUTCOMES,
            Command::DeclareQueue(DeclareQueue { owner, .. })
            | Command::DeclareExchange(DeclareExchange { owner, .. })
            | Command::Attach(Attach { user: owner, .. })
                if !owner.is_empty() =>
            {
                FORMAT_OF_BUDGETS
            }
            Command::DeclareSchedule(declare) if !declare.owner.is_empty() => FORMAT_OF_BUDGETS,
            Command::PutUser(put) if put.other_namespace().is_some() => FORMAT_OF_NAMESPACES,
            Command::PutUser(put) if put.has_imported_password() => FORMAT_OF_IMPORTS,
            Command::PutUser(put) if !put.is_of_the_first_format() => FORMAT_OF_BUDGETS,
            Command::DeclareSchedule(declare) if declare.definition.message.unique => FORMAT_OF_OUTCOMES,
            Command::DeclareSchedule(declare) if !declare.is_of_the_first_format() => 4,
            Command::Attach(attach) if attach.rules > 0 => 5,
            Command::Detach(detach) if detach.in_order || detach.begun.is_some() => 5,
            Command::Receive(receive) if receive.bytes_max > 0 => 5,
            Command::Nack(nack) if !nack.reason.is_empty() => FORMAT_OF_LETTERS,
            Command::DeclareQueue(DeclareQueue { settings, .. }) if settings.work_timeout_ms > 0 => 5,
            Command::UpdateQueue(update) if update.fields.iter().any(|field| field == "work_timeout_ms") => 5,
            Command::DeclareQueue(DeclareQueue { settings, .. })
            | Command::UpdateQueue(UpdateQueue { settings, .. })
                if settings.delivery_limit == QueueSettings::TRIED_ONCE =>
            {
                5
            }
            Command::DeclareQueue(_)
            | Command::DeleteQueue(_)
            | Command::Publish(_)
            | Command::Attach(_)
            | Command::Detach(_)
            | Command::SetCredit(_)
            | Command::Receive(_)
            | Command::Ack(_)
            | Command::Nack(_)
            | Command::Extend(_)
            | Command::Release(_)
            | Command::DetachAll(_)
            | Command::UpdateQueue(_)
            | Command::DeclareExchange(_)
            | Command::DeleteExchange(_)
            | Command::Bind(_)
            | Command::Unbind(_)
            | Command::Revise(_)
            | Command::ReviseById(_)
            | Command::ReviseMatching(_)
            | Command::Transact(_)
            | Command::DeclareSchedule(_)
            | Command::DeleteSchedule(_)
            | Command::ControlSchedule(_) => 1,
            Command::Identify(_) => 2,
            Command::PutUser(_) | Command::RemoveUser(_) => 3,
            Command::SetMachineTime(_) => 4,
            Command::RenewZones(_) => 4,
            Command::RedriveMatching(_) => FORMAT_OF_LETTERS,
            Command::FireSchedules(_) => FORMAT_OF_TURNS,
            Command::CreateNamespace(create) if create.origin != 0 => FORMAT_OF_ORIGINS,
            Command::CreateNamespace(_)
            | Command::UpdateNamespace(_)
            | Command::DeleteNamespace(_)
            | Command::PlaceNamespace(_)
            | Command::SettleNamespace(_)
            | Command::DrainNode(_) => FORMAT_OF_NAMESPACES,
        }
    }

    /// Whether nodes before [`FORMAT_OF_KEEPERS`] would overlook something of it.
    fn is_of_keepers(&self) -> bool {
        match self {
            Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => {
                publish.messages.iter().any(|message| !message.content.header_types.is_empty())
            }
            Command::DeclareSchedule(declare) => !declare.definition.message.content.header_types.is_empty(),
            Command::Bind(binding) | Command::Unbind(Unbind { binding }) => !binding.header_types.is_empty(),
            Command::DeclareQueue(declare) => declare.settings.ready_bytes_max > 0 || !declare.declared_with.is_empty(),
            Command::UpdateQueue(update) => update.fields.iter().any(|field| field == "ready_bytes_max"),
            Command::DeclareExchange(declare) => {
                declare.internal || declare.routes_when_due || !declare.declared_with.is_empty()
            }
            Command::Attach(attach) => attach.keeper || attach.cancelled,
            Command::SetCredit(set) => set.cancel,
            Command::Nack(nack) => nack.untried && nack.delay_ms > 0,
            _ => false,
        }
    }

    /// The same without what came with [`FORMAT_OF_KEEPERS`] and can be done without: no message is lost for want of it. The API tells
    /// which that is.
    pub fn without_refinements(mut self) -> Command {
        match &mut self {
            Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => {
                publish.messages.iter_mut().for_each(|message| message.content.header_types.clear());
            }
            Command::Bind(binding) | Command::Unbind(Unbind { binding }) => {
                // Without its type, one that asks for any value would ask for the empty one.
                binding.header_types.retain(|_, kind| *kind == HeaderType::Void as i32);
            }
            Command::DeclareSchedule(declare) => declare.definition.message.content.header_types.clear(),
            Command::DeclareQueue(declare) => declare.declared_with.clear(),
            Command::SetCredit(set) => set.cancel = false,
            Command::DeclareExchange(declare) => {
                (declare.internal, declare.routes_when_due) = (false, false);
                declare.declared_with.clear();
            }
            _ => {}
        }
        self
    }

    /// Its name, for people.
    pub fn name(&self) -> &'static str {
        match self {
            _ if matches!(self.format(), FORMAT_OF_DOORS | FORMAT_OF_AIMS) || self.is_of_keepers() => {
                "do what other protocols need"
            }
            Command::Identify(_) => "identify the cluster",
            Command::PutUser(put) if put.other_namespace().is_some() => "give a permission for a namespace",
            Command::PutUser(_) => "change a user",
            Command::CreateNamespace(create) if create.origin != 0 => "restore a namespace",
            Command::CreateNamespace(_) => "create a namespace",
            Command::UpdateNamespace(_) => "change a namespace",
            Command::DeleteNamespace(_) => "delete a namespace",
            Command::PlaceNamespace(_) | Command::SettleNamespace(_) => "move a namespace",
            Command::DrainNode(_) => "drain a node",
            Command::DeleteQueue(_) => "delete a queue with what is held of it",
            Command::Attach(_) => "let a consumer go before others, or be the only one",
            Command::RemoveUser(_) => "remove a user",
            Command::SetMachineTime(_) => "set machine time",
            Command::RenewZones(_) => "renew the time zones",
            Command::DeclareSchedule(declare) if !declare.is_of_the_first_format() => "declare this schedule",
            Command::DeclareQueue(_) | Command::UpdateQueue(_) => "give a queue a work timeout",
            Command::Nack(_) => "reject for a reason",
            Command::RedriveMatching(_) => "redrive messages",
            Command::FireSchedules(_) => "fire schedules in turn",
            Command::DeclareSchedule(declare) if declare.definition.message.unique => "declare this schedule",
            Command::Revise(_) | Command::ReviseById(_) => "revise under a producer's number",
            Command::Publish(_) | Command::Transact(_) => "publish a unique message, or a request that is remembered",
            _ => "a command of the first format",
        }
    }
}

impl Machine {
    /// The newest format of which the state shows that commands were applied: every member has understood them, and need
    /// not be asked again. A cluster that has an id, or users, or zones that were renewed, or whose machine time was set, keeps
    /// them; what it has of schedules may go again.
    pub fn command_format_applied(&self) -> u32 {
        if self.meta.command_format > 0 {
            return self.meta.command_format;
        }
        if self.time_settings() > 0 || self.renewal.is_some() || self.has_schedule_with_grammar() {
            return 4;
        }
        match (self.users.is_empty(), self.cluster_id()) {
            (false, _) => 3,
            (true, Some(_)) => 2,
            (true, None) => COMMAND_FORMAT_UNANNOUNCED,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{
        Batch, BatchError, Cron, DeclareSchedule, DetachAll, Identify, Pattern, ProducerSequence, Publish,
        PublishMessage, RemoveUser, Revise, Transact,
    };
    use super::*;

    #[test]
    fn no_command_is_newer_than_what_this_node_announces() {
        let newest = Command::Identify(Identify { format: COMMAND_FORMAT, ..Identify::default() }).format();
        assert_eq!((Command::DetachAll(DetachAll {}).format(), newest), (COMMAND_FORMAT_UNANNOUNCED, COMMAND_FORMAT));
        assert!(Command::RemoveUser(RemoveUser::default()).format() < newest);
        assert_eq!(Command::Identify(Identify::default()).format(), 2);
    }

    #[test]
    fn an_entry_that_adopts_a_newer_format_is_not_for_this_node() {
        let adopted = |format| {
            let identify = Command::Identify(Identify { format, ..Identify::default() });
            Batch::decode(Batch::encode(1, [identify])).map(|(_, commands)| commands.len())
        };
        assert!(matches!(adopted(COMMAND_FORMAT), Ok(1)));
        assert!(matches!(adopted(COMMAND_FORMAT + 1), Err(BatchError::Format(_))));
    }

    fn declared(grammar: u32, rules: u32) -> Command {
        let mut declare = DeclareSchedule { rules, ..DeclareSchedule::default() };
        declare.definition.recurrence.pattern = Some(Pattern::Cron(Cron { grammar, ..Cron::default() }));
        Command::DeclareSchedule(Box::new(declare))
    }

    #[test]
    fn a_schedule_that_an_older_node_would_read_otherwise_is_not_for_it() {
        let formats = [(0, 0), (1, 0), (0, 1), (1, 1)].map(|(grammar, rules)| declared(grammar, rules).format());
        assert_eq!(formats, [1, 4, 4, 4]);
    }

    #[test]
    fn what_an_older_node_would_overlook_of_a_request_is_not_for_it() {
        let publish = |digest, unique| {
            let producer =
                Some(ProducerSequence { producer_id: "p".into(), sequence: 1, digest, ..Default::default() });
            Publish { messages: vec![PublishMessage { unique, ..PublishMessage::default() }], producer }
        };
        let formats = [(0, false), (7, false), (0, true)].map(|(digest, unique)| {
            let publish = publish(digest, unique);
            let transact = Command::Transact(Transact { acks: Vec::new(), publish: publish.clone() });
            assert_eq!(transact.format(), Command::Publish(publish.clone()).format());
            transact.format()
        });
        assert_eq!(formats, [1, 5, 5]);
        let revise = |producer| Command::Revise(Revise { producer, ..Revise::default() }).format();
        assert_eq!([revise(None), revise(publish(0, false).producer)], [1, 5]);
        let mut declare = DeclareSchedule::default();
        declare.definition.message.unique = true;
        assert_eq!(declare.in_first_format(), None);
        assert_eq!(Command::DeclareSchedule(Box::new(declare)).format(), 5);
    }
}
