//! `dwell user`: who may call.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand, ValueEnum};
use dwell_client::{Client, DEFAULT_NAMESPACE, Error, Permission, Proofs, User, UserRemoved};
use serde_json::{Value, json};

use crate::arguments::{GlobalArguments, Output};
use crate::commands::permission::PatternArguments;
use crate::output;
use crate::password;
use crate::times::show_ms;

#[derive(Debug, Args)]
pub struct UserArguments {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Make a user of the cluster. The patterns hold in the namespace
    Add {
        /// Its name: letters, digits and . _ @ - : /
        name: String,
        /// May change the cluster and the users, which is no permission on queues
        #[arg(long)]
        administrator: bool,
        #[command(flatten)]
        patterns: PatternArguments,
        #[command(flatten)]
        password: FirstPassword,
        /// In which ways it may prove who it is [default: in any]
        #[arg(long, value_name = "PROOF", value_delimiter = ',')]
        proofs: Vec<Proof>,
    },
    /// List users, with what they may do
    List,
    /// Remove a user, and end its streams. What it declared stays, but its schedules do not fire until somebody else declares
    /// them. The last administrator stays
    Remove {
        /// Its name
        name: String,
        /// Delete what it declared in the namespace as well: schedules, exchanges, and queues with their messages. Needs the permission to configure
        /// those. Also for a user that was removed before
        #[arg(long)]
        purge: bool,
    },
    /// Give a user another password, and end its streams
    SetPassword {
        /// Its name
        name: String,
        #[command(flatten)]
        password: NewPassword,
    },
    /// Say in which ways a user may prove who it is, instead of before
    SetProofs {
        /// Its name
        name: String,
        /// One or more
        #[arg(required = true)]
        proofs: Vec<Proof>,
    },
}

/// A way of proving who one is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Proof {
    /// Its password
    Password,
    /// A token with its name
    Token,
    /// A certificate with its name
    Certificate,
}

fn proofs_of(proofs: &[Proof]) -> Proofs {
    Proofs {
        password: proofs.contains(&Proof::Password),
        token: proofs.contains(&Proof::Token),
        certificate: proofs.contains(&Proof::Certificate),
    }
}

/// Where the new password comes from.
#[derive(Debug, Args)]
pub struct NewPassword {
    /// A file with the new password, 8 to 1024 bytes, in its first line [default: it is asked for at a terminal; elsewhere,
    /// the first line of standard input]
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
}

/// The same, for a user that may do without.
#[derive(Debug, Args)]
pub struct FirstPassword {
    #[command(flatten)]
    password: NewPassword,
    /// It proves who it is by the common name of a certificate, or by a token, alone
    #[arg(long, conflicts_with = "new_password_file")]
    no_password: bool,
}

impl NewPassword {
    fn read(&self, user: &str) -> anyhow::Result<String> {
        password::new(user, self.new_password_file.as_deref())
    }
}

pub async fn run(global: &GlobalArguments, arguments: UserArguments) -> anyhow::Result<()> {
    let client = global.client()?;
    match arguments.command {
        UserCommand::Add { name, administrator, patterns, password, proofs } => {
            let password = (!password.no_password).then(|| password.password.read(&name)).transpose()?;
            anyhow::ensure!(password.as_deref() != Some(""), "the new password is empty");
            let proofs = (!proofs.is_empty()).then(|| proofs_of(&proofs));
            client.add_user(&name, password, administrator, patterns.permission(), proofs).await?;
            output::say(global.output, format!("user {name}: made"), json!({ "user": name, "created": true }))
        }
        UserCommand::List => print_list(global.output, &client.list_users().await?),
        UserCommand::Remove { name, purge: true } => purge(&client, &name, global.output).await,
        UserCommand::Remove { name, purge: false } => {
            let UserRemoved { queues, exchanges, schedules } = client.remove_user(&name).await?;
            let value = json!({
                "user": name, "removed": true, "queues": queues, "exchanges": exchanges, "schedules": schedules
            });
            let left = match (queues, exchanges, schedules) {
                (0, 0, 0) => String::new(),
                _ => format!(
                    "; {queues} queues, {exchanges} exchanges and {schedules} schedules that it declared are left, and the \
                     schedules do not fire until somebody else declares them; --purge deletes them"
                ),
            };
            output::say(global.output, format!("user {name}: removed{left}"), value)
        }
        UserCommand::SetProofs { name, proofs } => {
            client.set_proofs(&name, proofs_of(&proofs)).await?;
            output::say(
                global.output,
                format!("user {name}: may prove who it is so"),
                json!({ "user": name, "proofs_set": true }),
            )
        }
        UserCommand::SetPassword { name, password } => {
            client.set_password(&name, password.read(&name)?).await?;
            let value = json!({ "user": name, "password_set": true });
            output::say(global.output, format!("user {name}: has another password"), value)
        }
    }
}

/// Removes a user, first, so that it declares nothing more; and then what is its.
async fn purge(client: &Client, name: &str, format: Output) -> anyhow::Result<()> {
    let unknown = match client.remove_user(name).await {
        Ok(_) => None,
        Err(error @ Error::NotFound(_)) => Some(error),
        Err(error) => return Err(error.into()),
    };
    let [queues, exchanges, schedules] = delete_declared(client, name).await.with_context(|| {
        format!("user {name} is removed, but not all that it declared: the same command goes on with it")
    })?;
    if let Some(error) = unknown.filter(|_| queues + exchanges + schedules == 0) {
        return Err(error.into());
    }
    let text = format!("user {name}: removed, with {queues} queues, {exchanges} exchanges and {schedules} schedules");
    let purged = json!({ "queues": queues, "exchanges": exchanges, "schedules": schedules });
    output::say(format, text, json!({ "user": name, "removed": true, "purged": purged }))
}

/// How many queues, exchanges and schedules they were.
async fn delete_declared(client: &Client, owner: &str) -> Result<[usize; 3], Error> {
    // Some go by themselves, with their last binding or consumer.
    let count = |deleted| match deleted {
        Ok(()) | Err(Error::NotFound(_)) => Ok(1),
        Err(error) => Err(error),
    };
    let [mut queues, mut exchanges, mut schedules] = [0; 3];
    for schedule in client.list_schedules("").await?.into_iter().filter(|schedule| schedule.owner == owner) {
        schedules += count(client.delete_schedule(schedule.name).await)?;
    }
    for exchange in client.list_exchanges("").await?.into_iter().filter(|exchange| exchange.owner == owner) {
        exchanges += count(client.delete_exchange(exchange.name, false).await)?;
    }
    for queue in client.list_queues("").await?.into_iter().filter(|queue| queue.owner == owner) {
        queues += count(client.delete_queue(queue.name, false, false).await.map(drop))?;
    }
    Ok([queues, exchanges, schedules])
}

/// Prints users, and what they may do: in a table, a row for each namespace.
pub fn print_list(format: Output, users: &[User]) -> anyhow::Result<()> {
    if format == Output::Json {
        return users.iter().try_for_each(|user| output::line(to_json(user)));
    }
    let mut table = output::table(&[
        "user",
        "administrator",
        "namespace",
        "configure",
        "write",
        "read",
        "recall",
        "proofs",
        "made at",
    ]);
    for user in users {
        let in_default = user.permission.clone().unwrap_or_default();
        let others = user.namespaces.iter().map(|(namespace, permission)| (namespace.as_str(), permission));
        for (namespace, permission) in std::iter::once((DEFAULT_NAMESPACE, &in_default)).chain(others) {
            let Permission { configure, write, read, recall } = permission;
            table.add_row([
                user.name.as_str(),
                if user.administrator { "yes" } else { "no" },
                namespace,
                configure,
                write,
                read,
                recall.as_ref().unwrap_or(write),
                &proof_names(user).join(" "),
                &show_ms(user.created_at_ms),
            ]);
        }
    }
    output::print_table(&table)
}

/// In which ways it may prove who it is.
fn proof_names(user: &User) -> Vec<&'static str> {
    let Proofs { password, token, certificate } =
        user.proofs.unwrap_or(Proofs { password: true, token: true, certificate: true });
    let named = [(password && user.has_password, "password"), (token, "token"), (certificate, "certificate")];
    named.into_iter().filter_map(|(is_one, name)| is_one.then_some(name)).collect()
}

/// What it may do in `default` stands at the top.
fn to_json(user: &User) -> Value {
    let mut value = permission_json(&user.permission.clone().unwrap_or_default());
    value["user"] = json!(user.name);
    value["administrator"] = json!(user.administrator);
    value["has_password"] = json!(user.has_password);
    value["proofs"] = json!(proof_names(user));
    value["created_at_ms"] = json!(user.created_at_ms);
    value["namespaces"] =
        user.namespaces.iter().map(|(name, permission)| (name, permission_json(permission))).collect();
    value
}

fn permission_json(permission: &Permission) -> Value {
    json!({
        "configure": permission.configure,
        "write": permission.write,
        "read": permission.read,
        "recall": permission.recall.as_ref().unwrap_or(&permission.write),
    })
}
