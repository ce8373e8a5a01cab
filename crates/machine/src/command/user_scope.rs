//! Associates commands and producer IDs with the user who sent them.

use super::kind::Command;
use super::push::PushSettings;
use super::queue::{DeclareQueue, UpdateQueue};

impl Command {
    /// Associates the command with `user`. The user becomes the owner of any resource that the command creates. The
    /// producer ID is prefixed with the user name, so that different users can safely use the same ID.
    pub fn scoped_to_user(mut self, user: &str) -> Command {
        if let Some(producer) = self.producer_mut() {
            producer.producer_id = scoped_to_user(user, &producer.producer_id);
        }
        if let Some(owner) = self.owner_mut() {
            user.clone_into(owner);
        }
        if let Some(push) = self.push_mut() {
            user.clone_into(&mut push.owner);
        }
        if let Some(actor) = self.actor_mut() {
            user.clone_into(actor);
        }
        self
    }

    /// Records the ID of the user who sends the command, if it declares a schedule or has push settings.
    pub fn with_owner_id(mut self, id: u64) -> Command {
        if let Command::DeclareSchedule(declare) = &mut self {
            declare.owner_id = id;
        }
        if let Some(push) = self.push_mut() {
            push.owner_id = id;
        }
        self
    }

    fn push_mut(&mut self) -> Option<&mut PushSettings> {
        match self {
            Command::DeclareQueue(DeclareQueue { settings, .. })
            | Command::UpdateQueue(UpdateQueue { settings, .. }) => settings.push.as_deref_mut(),
            _ => None,
        }
    }

    /// Returns the user whom the history names, or `None` if the command does not act on stored messages.
    pub(crate) fn actor_mut(&mut self) -> Option<&mut String> {
        match self {
            Command::Publish(command) => command.user_mut(),
            Command::Transact(command) => command.publish.user_mut(),
            Command::Mutate(command) => Some(&mut command.user),
            Command::MutateById(command) => Some(&mut command.user),
            Command::MutateMatching(command) => Some(&mut command.user),
            Command::MoveMatching(command) => Some(&mut command.user),
            Command::Pinned(pinned) => pinned.command.as_mut()?.actor_mut(),
            _ => None,
        }
    }

    /// Returns the command's owner field, or `None` if the command creates nothing that has an owner.
    fn owner_mut(&mut self) -> Option<&mut String> {
        match self {
            Command::DeclareQueue(declare) => Some(&mut declare.owner),
            Command::DeclareExchange(declare) => Some(&mut declare.owner),
            Command::DeclareSchedule(declare) => Some(&mut declare.owner),
            Command::DeclareCalendar(declare) => Some(&mut declare.owner),
            Command::Attach(attach) => Some(&mut attach.user),
            _ => None,
        }
    }
}

/// The separator between the user name and the producer ID. This character is not allowed in either string.
const USER_SEPARATOR: char = '\n';

/// Returns a producer ID that is scoped to a user. An empty name is the anonymous user, whose IDs have no prefix.
pub fn scoped_to_user(user: &str, producer_id: &str) -> String {
    if user.is_empty() { producer_id.to_owned() } else { format!("{user}{USER_SEPARATOR}{producer_id}") }
}

/// Splits a scoped producer ID into the user name and the ID that the client sent.
pub fn split_producer_id(producer_id: &str) -> (&str, &str) {
    producer_id.rsplit_once(USER_SEPARATOR).unwrap_or(("", producer_id))
}
