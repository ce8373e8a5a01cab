//! `dwell import`: brings over what another broker has.

mod drain;
mod plan;
mod source;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use dwell_amqp::definitions::{Definitions, ImportedQueue, ImportedUser};
use dwell_client::{Client, DEFAULT_NAMESPACE, Error, NamespaceSettings, Permission};
use serde_json::json;

use self::plan::Plan;
use crate::arguments::{GlobalArguments, Output};
use crate::output;

/// Since this format of commands a cluster knows passwords of RabbitMQ, and queues that were updated may be declared as before.
const FORMAT_OF_IMPORTS: u32 = 9;

#[derive(Debug, Args)]
pub struct ImportArguments {
    #[command(subcommand)]
    broker: Broker,
}

#[derive(Debug, Subcommand)]
enum Broker {
    /// Make the virtual hosts of a RabbitMQ as namespaces, with their exchanges, queues, bindings and users; then, with `--drain`, move its messages. Again is fine: what is there
    /// stays as it is
    Rabbitmq(RabbitMqArguments),
}

#[derive(Debug, Args)]
struct RabbitMqArguments {
    /// What `rabbitmqctl export_definitions FILE`, or the management API, has written
    #[arg(long, value_name = "FILE")]
    definitions: PathBuf,
    /// Only this virtual host: to the namespace of its name, or to --namespace [default: all; with --drain, that of the URI]
    #[arg(long, value_name = "NAME")]
    vhost: Option<String>,
    /// On how many nodes the namespaces are that are made: 1, 3 or 5 [default: 3, or 1 if the cluster has fewer nodes]
    #[arg(long, value_name = "COUNT")]
    replicas: Option<u32>,
    /// Say what would not be taken over, or otherwise, and do nothing
    #[arg(long)]
    dry_run: bool,
    /// Make nothing, and move the messages that stand in its queues: each is acknowledged there when it is stored here
    #[arg(
        long,
        value_name = "amqp[s]://USER:PASSWORD@HOST:PORT/VHOST",
        env = "RABBITMQ_URI",
        hide_env_values = true,
        conflicts_with = "dry_run"
    )]
    drain: Option<String>,
    /// With amqps://, the authorities that signed its certificate, in PEM [default: those that this machine trusts]
    #[arg(long, value_name = "FILE", requires = "drain")]
    drain_ca: Option<PathBuf>,
}

pub async fn run(global: &GlobalArguments, arguments: ImportArguments) -> anyhow::Result<()> {
    let Broker::Rabbitmq(RabbitMqArguments { definitions: file, vhost, replicas, dry_run, drain, drain_ca }) =
        arguments.broker;
    let text = std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    let unread = || format!("{} has no definitions of RabbitMQ", file.display());
    let vhost = match (vhost, &drain) {
        (None, Some(uri)) => Some(source::vhost_of(uri)?),
        (vhost, _) => vhost,
    };
    let named = Definitions::vhosts(&text).with_context(unread)?;
    let Plan { pairs, left_out } = Plan::new(&named, vhost.as_deref(), global.named_namespace())?;
    let cluster = (!dry_run).then(|| global.of_cluster().streaming_client()).transpose()?;
    let (format, mut made, mut told) = (global.output, Tally::default(), BTreeSet::new());
    for (vhost, namespace) in &pairs {
        let mut definitions = Definitions::read(&text, vhost).with_context(unread)?;
        // Users are the cluster's: what is said of one is said once.
        definitions.remarks.retain(|remark| !remark.starts_with("user ") || told.insert(remark.clone()));
        if drain.is_none() && (pairs.len() > 1 || namespace != DEFAULT_NAMESPACE) {
            let value = json!({ "vhost": vhost, "namespace": namespace });
            output::say(format, format!("virtual host {vhost}, as namespace {namespace}"), value)?;
        }
        match (&cluster, &drain) {
            (None, _) => tell_plan(format, &definitions)?,
            (Some(cluster), Some(uri)) => {
                let connection = source::connect(uri, drain_ca.clone()).await.context("cannot connect to RabbitMQ")?;
                drain::run(format, &cluster.within(namespace), &connection, &definitions.queues).await?
            }
            (Some(cluster), None) => {
                prepare(cluster, namespace, replicas).await.with_context(|| format!("namespace {namespace}"))?;
                import(&cluster.within(namespace), definitions, format, &mut made).await?;
            }
        }
    }
    tell_remarks(format, &left_out)?;
    anyhow::ensure!(made.refused.is_empty(), "{} things were refused: see above", made.refused.len());
    Ok(())
}

/// Sees to it that the namespace is there, and can take what is imported. One that is there stays as it is.
async fn prepare(cluster: &Client, namespace: &str, replicas: Option<u32>) -> anyhow::Result<()> {
    const TOO_OLD: &str = "the cluster is too old for this: upgrade all nodes first";
    if namespace == DEFAULT_NAMESPACE {
        anyhow::ensure!(cluster.leader_status().await?.command_format >= FORMAT_OF_IMPORTS, TOO_OLD);
        return Ok(());
    }
    match cluster.describe_namespace(namespace).await {
        Ok(_) => return Ok(()),
        Err(Error::NotFound(_)) => {}
        Err(error) if error.is_unimplemented() => anyhow::bail!(TOO_OLD),
        Err(error) => return Err(error.into()),
    }
    let settings = replicas.into_iter().fold(NamespaceSettings::default(), NamespaceSettings::replicas);
    cluster.create_namespace(namespace, settings).await?;
    Ok(())
}

/// Makes what one virtual host has, in the client's namespace.
async fn import(client: &Client, definitions: Definitions, format: Output, made: &mut Tally) -> anyhow::Result<()> {
    let Definitions { exchanges, queues, bindings, users, mut remarks } = definitions;
    let refused_before = made.refused.len();
    for (name, settings) in exchanges {
        let declared = client.declare_exchange(&name, settings).await.map(|declared| declared.created);
        made.note(format!("exchange {name}"), declared)?;
    }
    made.tell(format, "exchanges")?;
    for queue in &queues {
        let imported = import_queue(client, queue).await;
        if queue.policy.is_some() && matches!(imported, Ok(false)) {
            remarks.push(format!(
                "queue {}: was there already, and keeps its settings, whatever its policy says",
                queue.name
            ));
        }
        made.note(format!("queue {}", queue.name), imported)?;
    }
    made.tell(format, "queues")?;
    for binding in bindings {
        let name = format!("a binding of {}", binding.exchange);
        made.note(name, client.bind(binding).await.map(|declared| declared.created))?;
    }
    made.tell(format, "bindings")?;
    import_users(client, users, made, &mut remarks).await?;
    made.tell(format, "users")?;
    remarks.extend_from_slice(&made.refused[refused_before..]);
    tell_remarks(format, &remarks)
}

/// One that is there already gets its permission in a namespace other than `default` where it has none: it may have come with
/// another virtual host.
async fn import_users(
    client: &Client,
    users: Vec<ImportedUser>,
    made: &mut Tally,
    remarks: &mut Vec<String>,
) -> anyhow::Result<()> {
    let mut without_permission = BTreeSet::new();
    if client.namespace() != DEFAULT_NAMESPACE && !users.is_empty() {
        let there = client.list_users().await?.into_iter();
        without_permission
            .extend(there.filter(|user| !user.namespaces.contains_key(client.namespace())).map(|user| user.name));
    }
    for user in users {
        let name = user.name.clone();
        let imported = if without_permission.contains(&name) && user.permission != Permission::default() {
            remarks.push(format!("user {name}: was there already, keeps its password, and gets its permission here"));
            client.set_permission(&name, user.permission).await.map(|()| false)
        } else {
            let imported = import_user(client, user).await;
            if matches!(imported, Ok(false)) {
                remarks.push(format!("user {name}: was there already, and keeps its password and what it may do"));
            }
            imported
        };
        made.note(format!("user {name}"), imported)?;
    }
    Ok(())
}

/// True if it was not there before.
async fn import_queue(client: &Client, queue: &ImportedQueue) -> Result<bool, Error> {
    let declared = client.declare_queue(&queue.name, queue.settings.clone()).await?;
    // Somebody may have changed one that was there.
    if let Some(policy) = queue.policy.as_ref().filter(|_| declared.created) {
        client.update_queue(&queue.name, policy.clone()).await?;
    }
    Ok(declared.created)
}

async fn import_user(client: &Client, user: ImportedUser) -> Result<bool, Error> {
    let ImportedUser { name, password_hash, password, administrator, permission } = user;
    let added = match password_hash.is_empty() {
        true => {
            let password = Some(password).filter(|password| !password.is_empty());
            client.add_user(name, password, administrator, permission, None).await
        }
        false => client.import_user(name, password_hash, administrator, permission).await,
    };
    match added {
        Ok(()) => Ok(true),
        Err(Error::AlreadyExists(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// What came of the things of one kind.
#[derive(Debug, Default)]
struct Tally {
    made: usize,
    there: usize,
    /// Of all kinds, with the reasons.
    refused: Vec<String>,
}

impl Tally {
    /// Errors: those that the next thing would meet, too.
    fn note(&mut self, thing: String, outcome: Result<bool, Error>) -> anyhow::Result<()> {
        match outcome {
            Ok(true) => self.made += 1,
            Ok(false) => self.there += 1,
            Err(
                error @ (Error::AlreadyExists(_)
                | Error::InvalidArgument(_)
                | Error::FailedPrecondition(_)
                | Error::NotFound(_)
                | Error::PermissionDenied(_)),
            ) => self.refused.push(format!("{thing} was refused: {error}")),
            Err(error) => return Err(error).context(thing),
        }
        Ok(())
    }

    fn tell(&mut self, format: Output, kind: &str) -> anyhow::Result<()> {
        let (made, there) = (std::mem::take(&mut self.made), std::mem::take(&mut self.there));
        let value = json!({ "kind": kind, "made": made, "there": there });
        output::say(format, format!("{kind}: {made} made, {there} there already"), value)
    }
}

fn tell_plan(format: Output, definitions: &Definitions) -> anyhow::Result<()> {
    let Definitions { exchanges, queues, bindings, users, remarks } = definitions;
    let counts = [exchanges.len(), queues.len(), bindings.len(), users.len()];
    for (kind, count) in ["exchanges", "queues", "bindings", "users"].into_iter().zip(counts) {
        output::say(format, format!("{kind}: {count} to be made"), json!({ "kind": kind, "to_be_made": count }))?;
    }
    tell_remarks(format, remarks)
}

fn tell_remarks(format: Output, remarks: &[String]) -> anyhow::Result<()> {
    remarks.iter().try_for_each(|remark| output::say(format, format!("- {remark}"), json!({ "remark": remark })))
}
