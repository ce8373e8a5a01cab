//! The contents of a namespace, against which objects are planned.

use std::collections::BTreeMap;

use dwell_client::{Binding, Client, DEFAULT_NAMESPACE, Error, Exchange, Policy, PolicyList, Queue, Schedule};
use dwell_proto::v1;
use dwell_proto::v1::file_object::Id;

use crate::id::ObjectId;

/// The objects of a namespace that the user may see. The default value describes a namespace that does not exist.
#[derive(Debug, Clone, Default)]
pub struct NamespaceState {
    /// Whether the namespace exists.
    pub exists: bool,
    /// The policies and the default queue type.
    pub policies: PolicyList,
    /// The exchanges, by name.
    pub exchanges: BTreeMap<String, Exchange>,
    /// The queues, by name.
    pub queues: BTreeMap<String, Queue>,
    /// The bindings, by source exchange and routing key.
    bindings: BTreeMap<(String, String), Vec<Binding>>,
    pub(crate) schedules: BTreeMap<String, Schedule>,
    pub(crate) calendars: BTreeMap<String, v1::Calendar>,
}

impl NamespaceState {
    /// Reads the policies, exchanges, queues and bindings of a namespace.
    ///
    /// # Errors
    /// Fails if a request fails, but not if the namespace does not exist.
    pub async fn read(cluster: &Client, namespace: &str) -> Result<NamespaceState, Error> {
        if namespace != DEFAULT_NAMESPACE {
            match cluster.describe_namespace(namespace).await {
                Ok(_) => {}
                Err(Error::NotFound(_)) => return Ok(NamespaceState::default()),
                Err(error) => return Err(error),
            }
        }
        NamespaceState::read_topology(&cluster.with_namespace(namespace)).await
    }

    /// Reads everything that a file can declare in the client's namespace, which must exist.
    pub(crate) async fn read_all(client: &Client) -> Result<NamespaceState, Error> {
        let mut state = NamespaceState::read_topology(client).await?;
        state.calendars = client.list_calendars("").await?.into_iter().map(|it| (it.name.clone(), it)).collect();
        state.schedules = client.list_schedules("").await?.into_iter().map(|it| (it.name.clone(), it)).collect();
        Ok(state)
    }

    async fn read_topology(client: &Client) -> Result<NamespaceState, Error> {
        let mut state = NamespaceState { exists: true, ..NamespaceState::default() };
        state.policies = client.list_policies().await?;
        state.exchanges = client.list_exchanges("").await?.into_iter().map(|it| (it.name.clone(), it)).collect();
        state.queues = client.list_queues("").await?.into_iter().map(|it| (it.name.clone(), it)).collect();
        for binding in client.list_bindings("").await? {
            // Planned bindings have no `declared_with`, so they match an existing binding with any value.
            state.add_binding(Binding { declared_with: String::new(), ..binding });
        }
        Ok(state)
    }

    pub(crate) fn add_binding(&mut self, binding: Binding) {
        if !self.has_binding(&binding) {
            self.bindings.entry((binding.exchange.clone(), binding.routing_key.clone())).or_default().push(binding);
        }
    }

    pub(crate) fn has_binding(&self, binding: &Binding) -> bool {
        let similar = self.bindings.get(&(binding.exchange.clone(), binding.routing_key.clone()));
        similar.is_some_and(|similar| similar.contains(binding))
    }

    pub(crate) fn bindings(&self) -> impl Iterator<Item = &Binding> {
        self.bindings.values().flatten()
    }

    pub(crate) fn policy(&self, name: &str, operator: bool) -> Option<&Policy> {
        self.policies.policies.iter().find(|policy| policy.name == name && policy.operator == operator)
    }

    pub(crate) fn contains(&self, id: &ObjectId) -> bool {
        match &id.0 {
            Id::Queue(name) => self.queues.contains_key(name),
            Id::Exchange(name) => self.exchanges.contains_key(name),
            Id::Binding(binding) => self.has_binding(&binding.clone().into()),
            Id::Policy(name) => self.policy(name, false).is_some(),
            Id::OperatorPolicy(name) => self.policy(name, true).is_some(),
            Id::Schedule(name) => self.schedules.contains_key(name),
            Id::Calendar(name) => self.calendars.contains_key(name),
        }
    }

    /// Returns the source or the destination of a binding, if it does not exist.
    pub fn missing_end(&self, binding: &Binding) -> Option<ObjectId> {
        ObjectId::ends_of(binding).into_iter().find(|end| !self.contains(end))
    }
}

/// Returns a queue's settings without those of its policies.
pub(crate) fn own_settings(queue: &Queue) -> v1::QueueSettings {
    queue.own_settings.as_ref().or(queue.settings.as_ref()).cloned().unwrap_or_default()
}

/// Returns the name of the queue that holds the messages of a delayed exchange.
pub(crate) fn holding_queue(exchange: &str) -> String {
    format!("{exchange}@delayed")
}

/// Returns a calendar's definition without its imported dates.
pub(crate) fn declaration(calendar: &v1::Calendar) -> v1::CalendarDefinition {
    calendar.declaration.as_ref().or(calendar.definition.as_ref()).cloned().unwrap_or_default()
}
