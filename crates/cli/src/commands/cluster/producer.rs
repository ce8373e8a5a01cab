//! `dwell cluster producer`: lists and deletes durable producers.

use clap::Subcommand;
use dwell_client::DurableProducer;
use serde_json::{Value, json};

use crate::arguments::{ConfirmArguments, GlobalArguments, ReadArguments};
use crate::output::{self, Listed, json_fields};
use crate::time::format_time_ms;

#[derive(Debug, Subcommand)]
pub enum ProducerCommand {
    /// List your durable producers, or those of all users if you are an administrator
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Delete a durable producer that is no longer in use
    Delete {
        /// Producer ID
        producer: String,
        /// User to whom the producer belongs, or '' for none (administrators only)
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
}

pub async fn run(global: &GlobalArguments, command: ProducerCommand) -> anyhow::Result<()> {
    match command {
        ProducerCommand::List { read } => {
            let producers = read.client(global)?.list_producers().await?;
            output::list(global.output, &producers)
        }
        ProducerCommand::Delete { producer, owner, confirm } => {
            confirm
                .ask(&format!("This deletes producer `{producer}`. If it runs again, it can publish duplicates."))?;
            global.client()?.delete_producer(&producer, owner.as_deref()).await?;
            let value = json!({ "producer_id": producer, "deleted": true });
            output::print(global.output, format!("producer {producer}: deleted"), value)
        }
    }
}

impl Listed<5> for DurableProducer {
    const COLUMNS: [&str; 5] = ["producer", "owner", "next sequence", "last seen", "position"];
    const EMPTY: &str = "no durable producers that you may list";

    fn row(&self) -> [String; 5] {
        [
            self.producer_id.clone(),
            self.user.clone(),
            self.next_sequence.to_string(),
            format_time_ms(self.last_seen_at_ms),
            self.position.escape_ascii().to_string(),
        ]
    }

    fn to_json(&self) -> Value {
        json_fields! {
            self => producer_id, user, next_sequence, last_seen_at_ms;
            "position": self.position.escape_ascii().to_string(),
        }
    }
}
