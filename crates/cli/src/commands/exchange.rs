//! `dwell exchange`: manages exchanges and their bindings.

mod binding;

use clap::Subcommand;
use dwell_client::{Exchange, ExchangeKind, ExchangeSettings, HashProperty};
use dwell_http::resources;
use serde_json::{Value, json};

use crate::arguments::{ConfirmArguments, GlobalArguments, ReadArguments, SetIfSome as _, choice_name, one_of};
use crate::output::{self, Listed};
use crate::time::format_time_ms;

#[derive(Debug, Subcommand)]
pub enum ExchangeCommand {
    /// Create an exchange
    ///
    /// Succeeds if the exchange already exists with the same settings.
    #[command(visible_alias = "create")]
    Declare {
        /// Exchange name (1 to 255 bytes)
        exchange: String,
        /// Exchange type
        #[arg(long, value_parser = one_of::<ExchangeKind>(), default_value = "direct")]
        kind: ExchangeKind,
        /// Send unroutable messages to this exchange, which does not have to exist yet
        #[arg(long, value_name = "EXCHANGE")]
        alternate: Option<String>,
        /// Delete the exchange when its last outgoing binding is removed
        #[arg(long)]
        auto_delete: bool,
        /// Reject direct publishes; accept only dead letters and messages from other exchanges
        #[arg(long)]
        internal: bool,
        /// Route delayed messages when they become due, holding them in the queue EXCHANGE@delayed until then
        #[arg(long)]
        routes_when_due: bool,
        /// Hash this header instead of the routing key (consistent-hash exchanges only)
        #[arg(long, value_name = "KEY", conflicts_with = "hash_property")]
        hash_header: Option<String>,
        /// Hash this property instead of the routing key (consistent-hash exchanges only)
        #[arg(long, value_parser = one_of::<HashProperty>(), value_name = "PROPERTY")]
        hash_property: Option<HashProperty>,
    },
    /// List exchanges
    #[command(visible_alias = "ls")]
    List {
        /// List only exchanges whose names start with this prefix
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Delete an exchange and all bindings to and from it
    Delete {
        /// Exchange name
        exchange: String,
        /// Delete the exchange only if it has no bindings
        #[arg(long)]
        if_unused: bool,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    #[command(flatten)]
    Binding(binding::BindingCommand),
}

pub async fn run(global: &GlobalArguments, command: ExchangeCommand) -> anyhow::Result<()> {
    let client = global.client()?;
    match command {
        ExchangeCommand::Declare {
            exchange,
            kind,
            alternate,
            auto_delete,
            internal,
            routes_when_due,
            hash_header,
            hash_property,
        } => {
            let settings = ExchangeSettings::new(kind)
                .auto_delete(auto_delete)
                .internal(internal)
                .routes_when_due(routes_when_due)
                .set_if_some(hash_header, ExchangeSettings::hash_header)
                .set_if_some(hash_property, ExchangeSettings::hash_property)
                .set_if_some(alternate, ExchangeSettings::alternate);
            let declared = client.declare_exchange(&exchange, settings).await?;
            let state = if declared.created { "created" } else { "already exists" };
            let value = json!({ "exchange": exchange, "created": declared.created });
            output::print_declared(global.output, &format!("exchange {exchange}: {state}"), value, &declared.warnings)
        }
        ExchangeCommand::List { prefix, read } => {
            output::list(global.output, &read.client(global)?.list_exchanges(prefix).await?)
        }
        ExchangeCommand::Delete { exchange, if_unused, confirm } => {
            confirm.ask(&format!("This deletes exchange `{exchange}` and all bindings to and from it."))?;
            client.delete_exchange(&exchange, if_unused).await?;
            let value = json!({ "exchange": exchange, "deleted": true });
            output::print(global.output, format!("exchange {exchange}: deleted with its bindings"), value)
        }
        ExchangeCommand::Binding(command) => binding::run(global, command).await,
    }
}

impl Listed<6> for Exchange {
    const COLUMNS: [&str; 6] = ["exchange", "kind", "bindings", "alternate", "created", "warnings"];
    const EMPTY: &str = "no exchanges; create one with `dwell exchange declare EXCHANGE`";

    fn row(&self) -> [String; 6] {
        [
            self.name.clone(),
            kind_with_flags(self),
            self.bindings.to_string(),
            match self.policy_alternate.as_str() {
                "" => self.alternate.clone(),
                alternate => format!("{alternate} (policy {})", self.policy),
            },
            format_time_ms(self.created_at_ms),
            self.warnings.join("; "),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::Exchange::from(self.clone()))
    }
}

fn kind_with_flags(exchange: &Exchange) -> String {
    let header = (!exchange.hash_header.is_empty()).then(|| format!("by header {}", exchange.hash_header));
    let hashed = header.or_else(|| choice_name(exchange.hash_property()).map(|name| format!("by {name}")));
    let flags = [
        (hashed.as_deref().unwrap_or_default(), hashed.is_some()),
        ("auto-delete", exchange.auto_delete),
        ("internal", exchange.internal),
        ("routes when due", exchange.routes_when_due),
    ];
    let set = flags.into_iter().filter_map(|(name, is_set)| is_set.then_some(name));
    std::iter::once(choice_name(exchange.kind()).unwrap_or("unknown")).chain(set).collect::<Vec<_>>().join(", ")
}
