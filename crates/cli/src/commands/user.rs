//! `dwell user`: manages users, their permissions and their console sessions.

mod change;
mod owned_work;
mod session;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand, ValueEnum};
use dwell_client::{AddUserRequest, AuthMethods, Client, DEFAULT_NAMESPACE, Error, Permission, User, UserRemoved};
use serde_json::{Value, json};

use self::change::print_change;
use self::owned_work::{OwnedWork, namespaces_of};
use crate::arguments::{ConfirmArguments, GlobalArguments, password};
use crate::errors::unconfirmed::Unconfirmed;
use crate::output::{self, OutputFormat, add_fields, json_fields};
use crate::time::format_time_ms;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user
    ///
    /// Users are cluster-wide. The permission patterns apply to the selected namespace.
    ///
    /// Each pattern is a regular expression that must match the whole name of a queue, exchange or schedule.
    Add {
        /// User name (letters, digits and `. _ @ - : /`)
        name: String,
        /// Allow the user to manage the cluster and its users (grants no access to queues)
        #[arg(long)]
        administrator: bool,
        /// Allow the user to take backups, which contain all data, without being an administrator
        #[arg(long)]
        backup: bool,
        #[command(flatten)]
        patterns: PatternArguments,
        #[command(flatten)]
        password: FirstPassword,
        /// Comma-separated authentication methods to allow [default: all]
        #[arg(long, value_name = "METHOD", value_delimiter = ',')]
        auth_methods: Vec<AuthMethod>,
    },
    /// List users and their permissions
    #[command(visible_alias = "ls")]
    List,
    /// Replace a user's permissions in the namespace
    ///
    /// Each pattern is a regular expression that must match the whole name of a queue, exchange or schedule.
    ///
    /// Exits with status 3 if a node has not confirmed the change.
    SetPermissions {
        /// User name
        name: String,
        #[command(flatten)]
        patterns: PatternArguments,
    },
    /// Revoke all of a user's permissions in the namespace
    ///
    /// Exits with status 3 if a node has not confirmed the change.
    ClearPermissions {
        /// User name
        name: String,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    /// Remove a user and close their streams
    ///
    /// Queues, exchanges and schedules that the user declared are kept. The user's schedules and push URLs are
    /// suspended until someone declares or sets them again, and are listed.
    ///
    /// The last administrator and the users in `certificate_users` cannot be removed. Exits with status 3 if a node has
    /// not confirmed the removal.
    Remove {
        /// User name
        name: String,
        /// Also delete the schedules, exchanges and queues that the user declared in this namespace, including messages
        ///
        /// Requires the configure permission on those objects. Works even if the user has already been removed.
        #[arg(long)]
        purge: bool,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    /// Change a user's password, and end their streams and console sessions
    ///
    /// Exits with status 3 if a node has not confirmed the change.
    SetPassword {
        /// User name
        name: String,
        #[command(flatten)]
        password: NewPassword,
    },
    /// Replace the authentication methods that a user may use
    ///
    /// Exits with status 3 if a node has not confirmed the change.
    SetAuthMethods {
        /// User name
        name: String,
        /// Authentication methods to allow
        #[arg(required = true)]
        auth_methods: Vec<AuthMethod>,
    },
    /// List and end console sessions
    #[command(subcommand)]
    Session(session::SessionCommand),
}

/// Permission patterns. Each is a regular expression that must match the whole name of a queue, exchange or schedule.
#[derive(Debug, Args)]
pub struct PatternArguments {
    /// Allow declaring, updating and deleting matching objects [default: none]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    configure: String,
    /// Allow publishing to matching queues and exchanges [default: none]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    write: String,
    /// Allow consuming and browsing messages in matching queues [default: none]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    read: String,
    /// Allow recalling, rescheduling, expiring, retrying and moving any user's messages in matching queues
    /// [default: none]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    recall: String,
    /// Allow seeing the settings, counts and health of matching objects, but no messages [default: none]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    view: String,
    /// Allow inspecting the messages of matching queues and schedules, without changing them [default: none]
    #[arg(long, value_name = "PATTERN", default_value = "", hide_default_value = true)]
    browse: String,
}

impl PatternArguments {
    /// Converts the patterns into a permission.
    fn permission(self) -> Permission {
        let PatternArguments { configure, write, read, recall, view, browse } = self;
        Permission { configure, write, read, recall, view, browse }
    }
}

/// An authentication method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum AuthMethod {
    /// User name and password
    Password,
    /// Token (JWT) issued for the user
    Token,
    /// Client certificate issued for the user
    Certificate,
}

fn to_auth_methods(auth_methods: &[AuthMethod]) -> AuthMethods {
    AuthMethods {
        password: auth_methods.contains(&AuthMethod::Password),
        token: auth_methods.contains(&AuthMethod::Token),
        certificate: auth_methods.contains(&AuthMethod::Certificate),
    }
}

/// Options that specify where a new password is read from.
#[derive(Debug, Args)]
pub struct NewPassword {
    /// Read the new password (8 to 1024 bytes) from the first line of this file [default: prompt, or standard input]
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
}

/// The password options for a new user. A password is optional.
#[derive(Debug, Args)]
pub struct FirstPassword {
    #[command(flatten)]
    password: NewPassword,
    /// Create the user without a password, for certificate or token authentication only
    #[arg(long, conflicts_with = "new_password_file")]
    no_password: bool,
}

impl NewPassword {
    fn read(&self, user: &str) -> anyhow::Result<String> {
        password::new(user, self.new_password_file.as_deref())
    }
}

pub async fn run(global: &GlobalArguments, command: UserCommand) -> anyhow::Result<()> {
    let client = global.client()?;
    match command {
        UserCommand::Add { name, administrator, backup, patterns, password, auth_methods } => {
            let password = (!password.no_password).then(|| password.password.read(&name)).transpose()?;
            anyhow::ensure!(password.as_deref() != Some(""), "the new password is empty");
            let auth_methods = (!auth_methods.is_empty()).then(|| to_auth_methods(&auth_methods));
            let request = AddUserRequest {
                user: name.clone(),
                password: password.unwrap_or_default(),
                administrator,
                backup,
                permission: Some(patterns.permission()),
                auth_methods,
                ..Default::default()
            };
            client.add_user_with(request).await?;
            output::print(global.output, format!("user {name}: created"), json!({ "user": name, "created": true }))
        }
        UserCommand::List => print_list(global.output, &client.list_users().await?),
        UserCommand::SetPermissions { name, patterns } => {
            set_permission(global, &client, &name, patterns.permission(), "updated").await
        }
        UserCommand::ClearPermissions { name, confirm } => {
            let namespace = global.namespace();
            confirm.ask(&format!("This revokes all permissions of user `{name}` in namespace `{namespace}`."))?;
            set_permission(global, &client, &name, Permission::default(), "cleared").await
        }
        UserCommand::Remove { name, purge: true, confirm } => {
            confirm.ask(&format!(
                "This removes user `{name}`, and deletes the schedules, exchanges and queues that they declared in \
                 namespace `{}`, with all their messages.",
                global.namespace()
            ))?;
            purge(&client, &name, global.output).await
        }
        UserCommand::Remove { name, purge: false, confirm } => {
            confirm.ask(&format!(
                "This removes user `{name}` and their permissions, and suspends their schedules and push URLs."
            ))?;
            let namespaces = namespaces_of(&client, &name).await?;
            let UserRemoved { queues, exchanges, schedules, unconfirmed_node_ids } = client.remove_user(&name).await?;
            let suspended = OwnedWork::list(&client, &name, namespaces).await;
            let mut value = json!({
                "user": name, "removed": true, "queues": queues, "exchanges": exchanges, "schedules": schedules
            });
            let left = match (queues, exchanges, schedules) {
                (0, 0, 0) => String::new(),
                _ => format!(
                    "; in namespace `{DEFAULT_NAMESPACE}`, kept {} that the user declared (use --purge to delete them)",
                    objects_text(queues, exchanges, schedules)
                ),
            };
            suspended.add_to(&mut value);
            print_change(global.output, format!("user {name}: removed{left}{suspended}"), value, unconfirmed_node_ids)
        }
        UserCommand::SetAuthMethods { name, auth_methods } => {
            let unconfirmed = client.set_auth_methods(&name, to_auth_methods(&auth_methods)).await?;
            let value = json!({ "user": name, "auth_methods_set": true });
            print_change(global.output, format!("user {name}: authentication methods updated"), value, unconfirmed)
        }
        UserCommand::SetPassword { name, password } => {
            let unconfirmed = client.set_password(&name, password.read(&name)?).await?;
            let value = json!({ "user": name, "password_set": true });
            print_change(global.output, format!("user {name}: password changed"), value, unconfirmed)
        }
        UserCommand::Session(command) => session::run(global, &client, command).await,
    }
}

async fn set_permission(
    global: &GlobalArguments,
    client: &Client,
    name: &str,
    permission: Permission,
    verb: &str,
) -> anyhow::Result<()> {
    let unconfirmed = client.set_permission(name, permission).await?;

    let value = json!({ "user": name, "namespace": client.namespace(), "permission_set": true });
    let place = global.named_namespace().map(|namespace| format!(" in namespace {namespace}")).unwrap_or_default();
    print_change(global.output, format!("user {name}: permissions {verb}{place}"), value, unconfirmed)
}

fn objects_text<T: std::fmt::Display>(queues: T, exchanges: T, schedules: T) -> String {
    let queues = output::plural(queues, "queue");
    let exchanges = output::plural(exchanges, "exchange");
    format!("{queues}, {exchanges} and {}", output::plural(schedules, "schedule"))
}

/// Removes a user and deletes the queues, exchanges and schedules that the user declared. The user is removed first, to
/// prevent new declarations during the cleanup.
async fn purge(client: &Client, name: &str, format: OutputFormat) -> anyhow::Result<()> {
    let namespaces = namespaces_of(client, name).await?;
    let removed = match client.remove_user(name).await {
        Err(error) if !matches!(error, Error::NotFound(_)) => return Err(error.into()),
        removed => removed.map(|removed| removed.unconfirmed_node_ids),
    };
    let [queues, exchanges, schedules] = delete_declared(client, name).await.with_context(|| {
        let unconfirmed = removed.as_ref().ok().cloned().and_then(|nodes| Unconfirmed::check(nodes).err());
        let unconfirmed = unconfirmed.map(|error| format!(" ({error})")).unwrap_or_default();
        format!(
            "user {name} was removed{unconfirmed}, but some of their objects remain; run the command again to finish"
        )
    })?;
    let suspended = OwnedWork::list(client, name, namespaces).await;
    let text = format!("user {name}: removed along with {}{suspended}", objects_text(queues, exchanges, schedules));
    let purged = json!({ "queues": queues, "exchanges": exchanges, "schedules": schedules });
    let mut value = json!({ "user": name, "removed": true, "purged": purged });
    suspended.add_to(&mut value);
    match removed {
        Ok(unconfirmed) => print_change(format, text, value, unconfirmed),
        Err(unknown) if queues + exchanges + schedules == 0 => Err(unknown.into()),
        // An earlier command removed the user, and reported which nodes had not confirmed that.
        Err(_) => output::print(format, text, value),
    }
}

/// Deletes the objects that `owner` declared. Returns the number of queues, exchanges and schedules deleted.
async fn delete_declared(client: &Client, owner: &str) -> Result<[usize; 3], Error> {
    // Treat `NotFound` as success. An auto-delete queue or exchange disappears when its last consumer or binding is
    // removed, so it may already be gone.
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

/// Prints users and their permissions. The table has one row for each combination of user and namespace.
fn print_list(format: OutputFormat, users: &[User]) -> anyhow::Result<()> {
    if format == OutputFormat::Json {
        return users.iter().try_for_each(|user| output::line(to_json(user)));
    }
    let mut table = output::table(&[
        "user",
        "administrator",
        "backup",
        "namespace",
        "configure",
        "write",
        "read",
        "recall",
        "view",
        "browse",
        "auth methods",
        "created",
    ]);
    for user in users {
        let in_default = user.permission.clone().unwrap_or_default();
        let others = user.namespaces.iter().map(|(namespace, permission)| (namespace.as_str(), permission));
        // A user without any permission still needs a row.
        let shows_default = in_default != Permission::default() || user.namespaces.is_empty();
        for (namespace, permission) in
            shows_default.then_some((DEFAULT_NAMESPACE, &in_default)).into_iter().chain(others)
        {
            let Permission { configure, write, read, recall, view, browse } = permission;
            table.add_row([
                user.name.as_str(),
                if user.administrator { "yes" } else { "no" },
                if user.backup || user.administrator { "yes" } else { "no" },
                namespace,
                configure,
                write,
                read,
                recall,
                view,
                browse,
                &auth_method_names(user).join(" "),
                &format_time_ms(user.created_at_ms),
            ]);
        }
    }
    output::print_table(&table)
}

/// Returns the names of the authentication methods that the user can use.
fn auth_method_names(user: &User) -> Vec<&'static str> {
    let AuthMethods { password, token, certificate } =
        user.auth_methods.unwrap_or(AuthMethods { password: true, token: true, certificate: true });
    let named = [
        (password && user.has_password, "password"),
        (token, "token"),
        (certificate, "certificate"),
        (!user.oidc_issuer.is_empty(), "oidc"),
    ];
    named.into_iter().filter_map(|(is_one, name)| is_one.then_some(name)).collect()
}

/// Converts a user to JSON. The permissions for the `default` namespace appear as top-level fields.
fn to_json(user: &User) -> Value {
    let mut value = permission_json(&user.permission.clone().unwrap_or_default());
    add_fields!(value, user => administrator, backup, has_password, created_at_ms);
    value["user"] = json!(user.name);
    value["auth_methods"] = json!(auth_method_names(user));
    if !user.oidc_issuer.is_empty() {
        add_fields!(value, user => oidc_issuer, oidc_subject);
    }
    value["namespaces"] =
        user.namespaces.iter().map(|(name, permission)| (name, permission_json(permission))).collect();
    value
}

fn permission_json(permission: &Permission) -> Value {
    json_fields! {
        permission => configure, write, read, view, browse;
        "recall": permission.recall,
    }
}
