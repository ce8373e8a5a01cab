//! The plan for importing one virtual host. A dry run prints it, and a real run executes it first.

use std::fmt;

use anyhow::Context as _;
use dwell_admin::Report;
use dwell_apply::{Action, Object as Declaration, is_rejection};
use dwell_client::{Client, Error, NamespaceSettings, Permission, QueueType};
use serde_json::json;

use crate::definitions::ImportedUser;

/// The kinds of object that the summary counts.
const KINDS: [&str; 6] = ["policies", "exchanges", "queues", "bindings", "users", "permissions"];

/// Something that an import can create.
#[derive(Debug)]
pub enum Object {
    Namespace(NamespaceSettings),
    DefaultQueueType(QueueType),
    /// A policy, an exchange, a queue or a binding.
    Declaration(Declaration),
    User(ImportedUser),
    Permission(String, Permission),
}

impl Object {
    fn kind(&self) -> Option<&'static str> {
        Some(match self {
            Object::Declaration(Declaration::Policy(_)) => "policies",
            Object::Declaration(Declaration::Exchange(..)) => "exchanges",
            Object::Declaration(Declaration::Queue(..)) => "queues",
            Object::Declaration(Declaration::Binding(_)) => "bindings",
            Object::Namespace(_) | Object::DefaultQueueType(_) | Object::Declaration(_) => return None,
            Object::User(_) => "users",
            Object::Permission(..) => "permissions",
        })
    }

    /// Creates the object in the namespace of `client`. Cluster-wide objects are created through `cluster`.
    async fn create(&self, cluster: &Client, client: &Client) -> Result<(), Error> {
        match self {
            Object::Namespace(settings) => {
                cluster.create_namespace(client.namespace(), settings.clone()).await.map(drop)
            }
            Object::DefaultQueueType(queue_type) => client.set_default_queue_type(*queue_type).await,
            Object::Declaration(object) => object.declare(client, &Action::Create, 0).await.map(drop),
            Object::User(user) if user.password_hash.is_empty() => {
                let password = Some(user.password.clone()).filter(|password| !password.is_empty());
                cluster.add_user(&user.name, password, user.administrator, Permission::default(), None).await
            }
            Object::User(user) => {
                cluster.import_user(&user.name, &user.password_hash, user.administrator, Permission::default()).await
            }
            Object::Permission(user, permission) => client.set_permission(user, permission.clone()).await.map(drop),
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Object::Namespace(_) => write!(formatter, "the namespace"),
            Object::DefaultQueueType(_) => write!(formatter, "the default queue type"),
            Object::Declaration(object) => write!(formatter, "{}", object.id()),
            Object::User(user) => write!(formatter, "user {}", user.name),
            Object::Permission(user, _) => write!(formatter, "permissions of user {user}"),
        }
    }
}

#[derive(Debug, Default)]
pub struct Plan {
    /// The objects in creation order, each with its action or the reason for its rejection.
    pub steps: Vec<(Object, anyhow::Result<Action>)>,
    /// One warning for each definition that is skipped or changes its meaning.
    pub warnings: Vec<String>,
}

impl Plan {
    /// Creates the objects. The cluster can still reject some, for example because of a permission or a quota.
    ///
    /// # Errors
    /// Fails only if the error would also affect the remaining objects, for example if the cluster is unavailable.
    pub async fn execute(&mut self, cluster: &Client, namespace: &str) -> anyhow::Result<()> {
        let client = cluster.with_namespace(namespace);
        for (object, action) in self.steps.iter_mut().filter(|(_, action)| matches!(action, Ok(Action::Create))) {
            match object.create(cluster, &client).await {
                Err(error) if is_rejection(&error) && !matches!(object, Object::Namespace(_)) => {
                    *action = Err(error.into())
                }
                created => created.with_context(|| format!("cannot create {object}"))?,
            }
        }
        Ok(())
    }

    /// Returns one message for each rejected object.
    pub fn rejections(&self) -> Vec<String> {
        let rejected = self.steps.iter().filter_map(|(object, action)| Some((object, action.as_ref().err()?)));
        rejected.map(|(object, reason)| format!("{object} rejected: {reason}")).collect()
    }

    pub fn print(&self, report: &dyn Report, dry_run: bool) -> anyhow::Result<()> {
        let (key, created, existed) =
            if dry_run { ("to_create", "to create", "exist") } else { ("created", "created", "existed") };
        for kind in KINDS {
            let [new, kept] = [Action::Create, Action::Keep].map(|wanted| {
                let steps = self.steps.iter().filter(|(object, _)| object.kind() == Some(kind));
                steps.filter(|(_, action)| action.as_ref().ok() == Some(&wanted)).count()
            });
            let text = format!("{kind}: {new} {created}, {kept} already {existed}");
            report.result(&text, json!({ "kind": kind, key: new, "existing": kept }))?;
        }
        print_warnings(report, &self.warnings)?;
        print_warnings(report, &self.rejections())
    }
}

pub fn print_warnings(report: &dyn Report, warnings: &[String]) -> anyhow::Result<()> {
    warnings.iter().try_for_each(|warning| report.result(&format!("- {warning}"), json!({ "warning": warning })))
}
