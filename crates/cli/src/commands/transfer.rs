//! `dwell export` and `dwell import messages`: move messages as JSON Lines.

use clap::Args;
use dwell_client::MessageState;

use crate::arguments::filter::ConditionArguments;
use crate::arguments::{GlobalArguments, ReadArguments, one_of};

#[derive(Debug, Args)]
pub struct ExportArguments {
    /// Queue name
    queue: String,
    /// Select messages in this state (repeatable)
    #[arg(long = "state", value_parser = one_of::<MessageState>(), default_values = ["scheduled", "ready", "leased"])]
    states: Vec<MessageState>,
    #[command(flatten)]
    conditions: ConditionArguments,
    #[command(flatten)]
    read: ReadArguments,
}

#[derive(Debug, Args)]
pub struct ImportArguments {
    /// Queue name
    queue: String,
    /// Name under which the cluster records the progress; use a new one for each input to the same queue
    #[arg(long, default_value = "default")]
    name: String,
}

#[cfg(not(feature = "transfer"))]
pub async fn export(_: &GlobalArguments, _: ExportArguments) -> anyhow::Result<()> {
    Err(crate::errors::missing_feature::MissingFeature { command: "export", feature: "transfer" }.into())
}

#[cfg(not(feature = "transfer"))]
pub async fn import(_: &GlobalArguments, _: ImportArguments) -> anyhow::Result<()> {
    Err(crate::errors::missing_feature::MissingFeature { command: "import messages", feature: "transfer" }.into())
}

#[cfg(feature = "transfer")]
pub async fn export(global: &GlobalArguments, arguments: ExportArguments) -> anyhow::Result<()> {
    use dwell_transfer::{ExportError, Exported, export_messages};

    use crate::output::{escape, notice, plural};

    let ExportArguments { queue, states, conditions, read } = arguments;
    let client = read.client(global)?;
    let filter = conditions.filter(global.zone())?;
    let Exported { written, unselected, superseded, expiring } =
        match export_messages(&client, &queue, &states, &filter, escape::Lines::new(std::io::stdout())).await {
            Err(ExportError::Cluster(error)) => return Err(error.into()),
            Err(ExportError::Output(error)) => return Err(error.into()),
            result => result?,
        };
    notice(global.output, &format!("exported {}", plural(written, "message")));
    for (count, reason) in [
        (unselected, "in other states; see --state"),
        (superseded, "that another message with the same ID supersedes"),
        (expiring, "that would expire before delivery"),
    ] {
        if count > 0 {
            notice(global.output, &format!("left out {} {reason}", plural(count, "message")));
        }
    }
    Ok(())
}

#[cfg(feature = "transfer")]
pub async fn import(global: &GlobalArguments, arguments: ImportArguments) -> anyhow::Result<()> {
    use dwell_transfer::{ImportError, import_messages};

    use crate::output::{self, json_fields, plural};

    let client = global.task_client()?;
    let counts = match import_messages(&client, &arguments.queue, &arguments.name, std::io::stdin()).await {
        Err(ImportError::Cluster(error)) => return Err(error.into()),
        result => result?,
    };
    let mut text = format!("imported {}", plural(counts.imported, "message"));
    if counts.skipped > 0 {
        text += &format!(", skipped {} imported earlier under the same --name", counts.skipped);
    }
    if counts.duplicates > 0 {
        text += &format!(", discarded {}", plural(counts.duplicates, "duplicate"));
    }
    output::print(global.output, text, json_fields! { counts => imported, skipped, duplicates })
}
