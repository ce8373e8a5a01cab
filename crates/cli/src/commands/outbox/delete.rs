//! `dwell outbox delete`: retires an outbox. It needs no database, so it is part of every build.

use clap::Args;
use serde_json::json;

use crate::arguments::{ConfirmArguments, GlobalArguments};
use crate::output;

#[derive(Debug, Args)]
pub struct DeleteArguments {
    /// Outbox name, as `dwell status` shows it
    outbox: String,
    /// User as whom the relay ran, or '' for none (administrators only)
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    #[command(flatten)]
    confirm: ConfirmArguments,
}

pub async fn run(global: &GlobalArguments, arguments: &DeleteArguments) -> anyhow::Result<()> {
    let DeleteArguments { outbox, owner, confirm } = arguments;
    confirm.ask(&format!("Dwell will no longer warn that outbox `{outbox}` has no relay."))?;
    global.client()?.delete_outbox(outbox, owner.as_deref()).await?;
    output::print(global.output, format!("outbox {outbox}: deleted"), json!({ "outbox": outbox, "deleted": true }))
}
