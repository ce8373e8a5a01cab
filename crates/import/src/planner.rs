//! Decides what an import creates, keeps and rejects, without changing the cluster.
//!
//! The importer's permissions and the namespace's quotas are left to the server, which enforces them in a real run.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use dwell_apply::{Action, NamespaceState, Object as Declaration};
use dwell_client::file_object::Id;
use dwell_client::{Binding, DEFAULT_NAMESPACE, NamespaceSettings, Permission, QueueType};
use dwell_server::precheck::{self, USERS_MAX};

use crate::definitions::{Definitions, ImportedUser};
use crate::plan::{Object, Plan};
use crate::state::{ClusterState, grants_anything};

/// Plans the import of virtual hosts. Each planned object is added to the state, so that later decisions account for it.
#[derive(Default)]
pub struct Planner {
    cluster: ClusterState,
    replicas: Option<u32>,
    /// The users that are already planned. A user can appear in several virtual hosts.
    planned_users: BTreeSet<String>,
    /// The warnings about users that an earlier plan contains.
    user_warnings: BTreeSet<String>,
    namespace: String,
    /// The planner for the objects inside that namespace.
    objects: dwell_apply::Planner,
    plan: Plan,
}

impl Planner {
    pub fn new(cluster: ClusterState, replicas: Option<u32>) -> Planner {
        Planner { cluster, replicas, ..Planner::default() }
    }

    /// Plans the import of one virtual host into `namespace`, whose current contents are `state`.
    ///
    /// # Errors
    /// Fails if the namespace cannot be created.
    pub fn plan(&mut self, definitions: Definitions, namespace: &str, state: NamespaceState) -> Result<Plan> {
        let Definitions {
            default_queue_type,
            policies,
            exchanges,
            queues,
            bindings,
            users,
            mut warnings,
            user_warnings,
            drain_warnings,
        } = definitions;
        warnings.extend(drain_warnings);
        warnings.extend(user_warnings.into_iter().filter(|warning| self.user_warnings.insert(warning.clone())));
        self.namespace = namespace.to_owned();
        self.objects = dwell_apply::Planner::without_updates(state);
        self.plan.warnings = warnings;
        self.add_namespace()?;
        self.add_importer_permission();
        if default_queue_type == QueueType::Quorum {
            self.add(Object::DefaultQueueType(default_queue_type));
        }
        policies.into_iter().for_each(|policy| self.declare(Declaration::Policy(Box::new(policy))));
        exchanges.into_iter().for_each(|(name, settings)| self.declare(Declaration::Exchange(name, settings)));
        queues.into_iter().for_each(|queue| self.declare(Declaration::Queue(queue.name, Box::new(queue.settings))));
        for binding in bindings {
            match self.missing_end(&binding) {
                Some(reason) => self.warn(format!("{} skipped: {reason}", Declaration::Binding(binding).id())),
                None => self.declare(Declaration::Binding(binding)),
            }
        }
        for user in users {
            let name = user.name.clone();
            let permission = user.permission.clone();
            if self.planned_users.insert(name.clone()) {
                self.add(Object::User(user));
            }
            if self.cluster.users.contains_key(&name) && grants_anything(&permission) {
                self.add(Object::Permission(name, permission));
            }
        }
        let mut plan = std::mem::take(&mut self.plan);
        plan.warnings.extend(plan.steps.iter().flat_map(|(object, _)| self.target_warnings(object)));
        Ok(plan)
    }

    fn add(&mut self, mut object: Object) {
        let action = match &mut object {
            Object::Namespace(_) => Ok(Action::Create),
            Object::DefaultQueueType(queue_type) => Ok(self.default_queue_type(*queue_type)),
            Object::Declaration(object) => self.objects.decide(object),
            Object::User(user) => self.user(user),
            Object::Permission(user, permission) => self.permission(user, permission),
        };
        self.plan.steps.push((object, action));
    }

    fn declare(&mut self, object: Declaration) {
        self.add(Object::Declaration(object));
        self.plan.warnings.append(&mut self.objects.warnings);
    }

    fn warn(&mut self, warning: String) {
        self.plan.warnings.push(warning);
    }

    fn add_namespace(&mut self) -> Result<()> {
        if self.objects.state.exists || self.namespace == DEFAULT_NAMESPACE {
            return Ok(());
        }
        precheck::namespace(&self.namespace, self.replicas.unwrap_or_default())?;
        if let Some((replicas, nodes)) = self.replicas.zip(self.cluster.nodes) {
            ensure!(
                replicas as usize <= nodes,
                "--replicas must not exceed the node count of {nodes} (got {replicas})"
            );
        }
        let settings = self.replicas.into_iter().fold(NamespaceSettings::default(), NamespaceSettings::replicas);
        self.add(Object::Namespace(settings));
        Ok(())
    }

    /// Grants the importer full access if they have none, as RabbitMQ does for the creator of a virtual host. The grant
    /// is permanent, because draining and the dead letters of the imported queues depend on it.
    fn add_importer_permission(&mut self) {
        let importer = self.cluster.importer.clone();
        if !importer.is_empty() && self.importer_permission().is_none() {
            self.warn(format!(
                "user {importer} runs the import and gains all permissions in namespace {}",
                self.namespace
            ));
            let [configure, write, read, recall] = [".*"; 4].map(str::to_owned);
            let all = Permission { configure, write, read, recall, ..Permission::default() };
            self.add(Object::Permission(importer, all));
        }
    }

    fn importer_permission(&self) -> Option<&Permission> {
        self.cluster.users.get(&self.cluster.importer)?.get(&self.namespace)
    }

    fn default_queue_type(&mut self, queue_type: QueueType) -> Action {
        match self.objects.state.policies.default_queue_type() {
            QueueType::Unspecified => return Action::Create,
            current if current != queue_type => {
                self.warn("the namespace keeps its different default queue type".into())
            }
            _ => {}
        }
        Action::Keep
    }

    /// Returns an explanation if a binding's source or destination will not exist after the import.
    fn missing_end(&self, binding: &Binding) -> Option<String> {
        let end = self.objects.state.missing_end(binding)?;
        let hint = matches!(end.0, Id::Exchange(_));
        let end = end.to_string();
        if self.plan.steps.iter().any(|(object, action)| action.is_err() && object.to_string() == end) {
            return Some(format!("{end} is rejected"));
        }
        let hint = if hint { "; if it is internal, RabbitMQ does not export it, so add it to the file" } else { "" };
        Some(format!("{end} is neither in the file nor in the namespace{hint}"))
    }

    /// Plans a user, and removes the password if the cluster would not accept it.
    fn user(&mut self, user: &mut ImportedUser) -> Result<Action> {
        let name = user.name.clone();
        if self.cluster.users.contains_key(&name) {
            self.warn(format!("user {name}: already exists; password and role kept"));
            return Ok(Action::Keep);
        }
        precheck::user(&name, "", "")?;
        ensure!(self.cluster.users.len() < USERS_MAX, "the cluster has reached the limit of {USERS_MAX} users");
        if let Err(error) = precheck::user(&name, &user.password, &user.password_hash) {
            let reason = match user.unsupported_algorithm() {
                Some(algorithm) => format!("{algorithm} hashes are not supported"),
                None => error.to_string(),
            };
            self.warn(format!("user {name} needs a new password (`dwell user set-password {name}`): {reason}"));
            user.password.clear();
            user.password_hash.clear();
        }
        self.cluster.users.entry(name).or_default();
        Ok(Action::Create)
    }

    fn permission(&mut self, user: &str, permission: &Permission) -> Result<Action> {
        let granted = self.cluster.users.entry(user.to_owned()).or_default();
        let Some(existing) = granted.get(&self.namespace) else {
            precheck::permission(user, permission)?;
            granted.insert(self.namespace.clone(), permission.clone());
            return Ok(Action::Create);
        };
        let Permission { configure, write, read, .. } = permission;
        if [&existing.configure, &existing.write, &existing.read] != [configure, write, read] {
            self.warn(format!(
                "user {user}: permissions in namespace {} differ from the file and are kept",
                self.namespace
            ));
        }
        Ok(Action::Keep)
    }

    /// Returns warnings about where an object sends dead letters and unroutable messages.
    fn target_warnings(&self, object: &Object) -> Vec<String> {
        let (dead_letter, key, alternate) = match object {
            Object::Declaration(Declaration::Queue(_, settings)) => {
                let to = settings.values().dead_letter.clone();
                (to.as_ref().map(|to| to.exchange.clone()), to.and_then(|to| to.routing_key), None)
            }
            Object::Declaration(Declaration::Policy(policy)) => {
                let settings = policy.settings.clone().unwrap_or_default();
                (settings.dead_letter_exchange, settings.dead_letter_routing_key, settings.alternate_exchange)
            }
            Object::Declaration(Declaration::Exchange(name, _)) => {
                (None, None, self.objects.state.exchanges.get(name).map(|it| it.alternate.clone()))
            }
            _ => return Vec::new(),
        };
        let importer = &self.cluster.importer;
        let mut warnings = Vec::new();
        match (dead_letter.as_deref(), key) {
            (Some(""), None) if !importer.is_empty() => warnings.push(format!(
                "{object}: a message's routing key can send its dead letter to any queue that the queue's declarer may \
                 write to; imported queues are declared by user {importer}"
            )),
            (Some(""), Some(queue)) if !queue.is_empty() && !self.objects.state.queues.contains_key(&queue) => {
                warnings.push(format!("{object}: dead letters are unroutable until queue {queue} is declared"));
            }
            _ => {}
        }
        for (role, exchange) in [("dead-letter", dead_letter), ("alternate", alternate)] {
            let exchange = exchange.unwrap_or_default();
            if !exchange.is_empty()
                && !exchange.starts_with("amq.")
                && !self.objects.state.exchanges.contains_key(&exchange)
            {
                warnings.push(format!(
                    "{object}: messages are unroutable until its {role} exchange {exchange} is declared"
                ));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the warnings and rejections for `file`.
    fn report(file: Value, cluster: ClusterState, state: NamespaceState) -> String {
        let definitions = Definitions::read(&file.to_string(), "/").unwrap();
        let plan = Planner::new(cluster, None).plan(definitions, "shop", state).unwrap();
        [plan.rejections(), plan.warnings].concat().join("\n")
    }

    #[test]
    fn skipped_bindings_name_the_cause() {
        let bind = |to, kind| json!({ "source": "amq.topic", "destination": to, "destination_type": kind });
        let file = json!({
            "queues": [{ "name": "bad", "arguments": { "x-dead-letter-exchange": "a\tb" } }],
            "bindings": [bind("bad", "queue"), bind("absent", "queue"), bind("hidden", "exchange")],
        });
        let report = report(file, ClusterState::default(), NamespaceState::default());
        assert!(report.contains("queue bad is rejected") && report.contains("queue absent is neither"), "{report}");
        assert_eq!(report.matches("internal").count(), 1, "{report}");
    }
}
