//! The objects that a file or an import declares, and the requests that declare them.

use dwell_client::{
    Binding, Client, Error, ErrorReason, ExchangeSettings, Failure, Policy, QueueSettings, ScheduleDefinition,
};
use dwell_proto::v1;
use dwell_proto::v1::file_object::Id;

use crate::id::ObjectId;

/// An object in a namespace, with its definition.
#[derive(Debug, Clone)]
pub enum Object {
    /// A calendar with its name.
    Calendar(String, v1::CalendarDefinition),
    /// A policy or an operator policy.
    Policy(Box<Policy>),
    /// An exchange with its name.
    Exchange(String, ExchangeSettings),
    /// A queue with its name.
    Queue(String, Box<QueueSettings>),
    /// A binding.
    Binding(Binding),
    /// A schedule.
    Schedule {
        /// The schedule's name.
        name: String,
        /// The recurrence and the message.
        definition: Box<v1::ScheduleDefinition>,
        /// Whether the schedule starts paused, if it is created.
        paused: bool,
    },
}

/// The action that makes an object match its declaration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Creates the object.
    Create,
    /// Leaves the existing object unchanged.
    Keep,
    /// Repeats the object's declaration, so that the server compares the values that it does not report.
    Verify,
    /// Changes the object. Each entry describes a difference.
    Update(Vec<String>),
}

impl Object {
    /// Returns the kind and the name of the object.
    pub fn id(&self) -> ObjectId {
        ObjectId(match self {
            Object::Calendar(name, _) => Id::Calendar(name.clone()),
            Object::Policy(policy) if policy.operator => Id::OperatorPolicy(policy.name.clone()),
            Object::Policy(policy) => Id::Policy(policy.name.clone()),
            Object::Exchange(name, _) => Id::Exchange(name.clone()),
            Object::Queue(name, _) => Id::Queue(name.clone()),
            Object::Binding(binding) => Id::Binding(binding.clone().into()),
            Object::Schedule { name, .. } => Id::Schedule(name.clone()),
        })
    }

    /// Performs `action`. An object that has versions gets `version`. Returns the server's warnings, except for those
    /// about the routes of new objects, which may be declared next.
    ///
    /// # Errors
    /// Fails if the request fails, or has no effect because the object has a higher version.
    pub async fn declare(&self, client: &Client, action: &Action, version: u32) -> Result<Vec<String>, Error> {
        match self {
            _ if *action == Action::Keep => Ok(Vec::new()),
            Object::Calendar(name, definition) => {
                let declared = client.declare_calendar(name, definition.clone(), version).await?;
                self.unless_superseded(declared.superseded, ErrorReason::CalendarConflict, declared.warnings)
            }
            Object::Policy(policy) => client.set_policy(Policy::clone(policy)).await.map(|()| Vec::new()),
            Object::Exchange(name, settings) => {
                client.declare_exchange(name, settings.clone()).await.map(|_| Vec::new())
            }
            Object::Binding(binding) => client.bind(binding.clone()).await.map(|_| Vec::new()),
            Object::Queue(name, settings) => {
                let declared = client.declare_queue(name, versioned(settings, action, version)).await?;
                let warnings = if declared.created { Vec::new() } else { declared.warnings };
                self.unless_superseded(declared.superseded, ErrorReason::QueueConflict, warnings)
            }
            Object::Schedule { name, definition, paused } => {
                let definition = ScheduleDefinition::from(v1::ScheduleDefinition::clone(definition));
                let definition = definition.version(version).paused(*paused && *action == Action::Create);
                let declared = match client.declare_schedule(name, definition.clone()).await {
                    // Two runs that declare an interval at once get different anchors. A repetition takes the stored one.
                    Err(Error::AlreadyExists(_)) => client.declare_schedule(name, definition).await?,
                    declared => declared?,
                };
                self.unless_superseded(declared.superseded, ErrorReason::ScheduleConflict, declared.warnings)
            }
        }
    }

    fn unless_superseded(
        &self,
        is_superseded: bool,
        reason: ErrorReason,
        warnings: Vec<String>,
    ) -> Result<Vec<String>, Error> {
        if is_superseded {
            let text = format!("{} has a higher version: {}", self.id(), warnings.join("; "));
            return Err(Error::AlreadyExists(Failure::new(reason, text)));
        }
        Ok(warnings)
    }
}

/// Adds the version to a queue's settings. AMQP options cannot have one, but an existing queue keeps its options.
fn versioned(settings: &QueueSettings, action: &Action, version: u32) -> QueueSettings {
    if settings.values().amqp.is_none() {
        return settings.clone().version(version);
    }
    match action {
        Action::Create => settings.clone(),
        _ => QueueSettings::from(v1::QueueSettings { amqp: None, ..settings.values().clone() }).version(version),
    }
}

/// Returns whether the cluster refused one object, and may still accept others.
pub fn is_rejection(error: &Error) -> bool {
    let is_refused = matches!(
        error,
        Error::AlreadyExists(_)
            | Error::InvalidArgument(_)
            | Error::FailedPrecondition(_)
            | Error::NotFound(_)
            | Error::PermissionDenied(_)
    );
    match error.reason() {
        Some(ErrorReason::LimitReached) => true,
        Some(ErrorReason::ConcurrentChange) => false,
        _ => is_refused,
    }
}
