//! `dwell exchange bind`, `unbind` and `bindings`.

use clap::{Args, Subcommand};
use dwell_client::{Binding, Destination, HeaderType};
use dwell_http::resources;
use dwell_proto::enums::ApiEnum as _;
use serde_json::{Value, json};

use crate::arguments::message::parse_header;
use crate::arguments::{ConfirmArguments, GlobalArguments, ReadArguments};
use crate::output::render::value_name;
use crate::output::{self, Listed};

#[derive(Debug, Subcommand)]
pub enum BindingCommand {
    /// Add a binding from an exchange to a queue or another exchange (idempotent)
    Bind(BindingArguments),
    /// Remove a binding
    ///
    /// The arguments must exactly match those used to add the binding.
    Unbind {
        #[command(flatten)]
        binding: BindingArguments,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    /// List bindings in creation order
    Bindings {
        /// List only the bindings of this exchange
        #[arg(default_value = "", hide_default_value = true)]
        exchange: String,
        /// List only the bindings to this queue
        #[arg(long, conflicts_with = "exchange")]
        queue: Option<String>,
        #[command(flatten)]
        read: ReadArguments,
    },
}

#[derive(Debug, Args)]
pub struct BindingArguments {
    /// Source exchange
    exchange: String,
    /// Destination queue
    #[arg(required_unless_present = "to_exchange", conflicts_with = "to_exchange")]
    queue: Option<String>,
    /// Route to this exchange instead of a queue
    #[arg(long, value_name = "EXCHANGE")]
    to_exchange: Option<String>,
    /// Routing key, topic pattern (`*` matches one word, `#` zero or more) or consistent-hash weight
    #[arg(long, visible_alias = "key", value_name = "KEY", default_value = "", hide_default_value = true)]
    routing_key: String,
    /// Header that a message must have to match (headers exchanges only; repeatable)
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = parse_header)]
    headers: Vec<(String, String)>,
    /// Required type of a --header value, such as `text` or `integer`; to match any value, use `void` and leave the
    /// --header value empty
    #[arg(long = "header-type", value_name = "KEY=TYPE", value_parser = parse_type)]
    header_types: Vec<(String, HeaderType)>,
    /// Match messages that have any of the headers, instead of all of them
    #[arg(long)]
    match_any: bool,
}

impl BindingArguments {
    fn binding(self) -> Binding {
        let mut binding = match self.to_exchange {
            Some(to) => Binding::to_exchange(self.exchange, to),
            None => Binding::to_queue(self.exchange, self.queue.unwrap_or_default()),
        };
        binding.routing_key = self.routing_key;
        binding.headers = self.headers.into_iter().collect();
        binding.header_types = self.header_types.into_iter().collect();
        binding.match_any = self.match_any;
        binding
    }
}

pub async fn run(global: &GlobalArguments, command: BindingCommand) -> anyhow::Result<()> {
    let client = global.client()?;
    match command {
        BindingCommand::Bind(one) => {
            let binding = one.binding();
            let declared = client.bind(binding.clone()).await?;
            let state = if declared.created { "created" } else { "already exists" };
            let mut value = binding.to_json();
            value["created"] = json!(declared.created);
            let text = format!("binding {}: {state}", describe(&binding));
            output::print_declared(global.output, &text, value, &declared.warnings)
        }
        BindingCommand::Unbind { binding, confirm } => {
            let binding = binding.binding();
            let route = describe(&binding);
            confirm.ask(&format!("This removes the binding {route}. Messages that match no other may be lost."))?;
            let existed = client.unbind(binding.clone()).await?;
            let state = if existed { "removed" } else { "does not exist" };
            let mut value = binding.to_json();
            value["existed"] = json!(existed);
            output::print(global.output, format!("binding {route}: {state}"), value)
        }
        BindingCommand::Bindings { queue: Some(queue), read, .. } => {
            output::list(global.output, &read.client(global)?.list_queue_bindings(queue).await?)
        }
        BindingCommand::Bindings { exchange, queue: None, read } => {
            output::list(global.output, &read.client(global)?.list_bindings(exchange).await?)
        }
    }
}

impl Listed<4> for Binding {
    const COLUMNS: [&str; 4] = ["exchange", "destination", "routing key", "headers"];
    const EMPTY: &str = "no bindings; create one with `dwell exchange bind EXCHANGE QUEUE`";

    fn row(&self) -> [String; 4] {
        [self.exchange.clone(), destination(self), self.routing_key.clone(), headers(self)]
    }

    fn to_json(&self) -> Value {
        let mut value = json!(resources::Binding::from(dwell_proto::v1::Binding::from(self.clone())));
        // The HTTP API has the exchange in the request's path.
        value["exchange"] = json!(self.exchange);
        value
    }
}

fn destination(binding: &Binding) -> String {
    match &binding.destination {
        Destination::Queue(queue) => format!("queue {queue}"),
        Destination::ToExchange(exchange) => format!("exchange {exchange}"),
    }
}

fn headers(binding: &Binding) -> String {
    let headers = binding.headers.iter().map(|(key, value)| match binding.header_types.get(key) {
        Some(kind) => format!("{key}={value} ({})", value_name(*kind)),
        None => format!("{key}={value}"),
    });
    headers.collect::<Vec<_>>().join(if binding.match_any { " or " } else { " and " })
}

fn parse_type(text: &str) -> Result<(String, HeaderType), String> {
    let (key, name) = parse_header(text)?;
    let unknown = || format!("the type must be one of {} (got `{name}`)", HeaderType::public_names());
    Ok((key, HeaderType::from_public_name(&name).ok_or_else(unknown)?))
}

fn describe(binding: &Binding) -> String {
    format!("from {} to {}", binding.exchange, destination(binding))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binding_shows_its_headers_and_match_mode() {
        let binding = Binding::to_queue("x", "q").header("a", "1").header("b", "2");
        assert_eq!(headers(&binding), "a=1 and b=2");
        assert_eq!(headers(&binding.clone().match_any()), "a=1 or b=2");
        let (key, kind) = parse_type("b=integer").unwrap();
        assert_eq!(headers(&binding.clone().typed_header(key, kind, "2")), "a=1 and b=2 (integer)");
        assert_eq!(describe(&binding), "from x to queue q");
        assert_eq!(binding.to_json()["to_exchange"], Value::Null);
    }
}
