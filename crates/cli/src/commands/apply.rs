//! `dwell apply`: declares the objects of a namespace from a file.

use std::path::PathBuf;

use clap::Args;
use dwell_apply::{File, Options};

use crate::arguments::GlobalArguments;
use crate::output;

pub const EXIT_STATUS: &str = "Exits with status 1 unless every change was made, or with --dry-run, seems possible. \
    A file with a lower version than the last applied one changes nothing, and succeeds.";

#[derive(Debug, Args)]
pub struct ApplyArguments {
    /// YAML or JSON file, such as the output of `dwell namespace export`
    #[arg(required_unless_present = "schema")]
    file: Option<PathBuf>,
    /// Show the differences without changing anything
    ///
    /// Your permissions and the quotas are not checked, so a real run may refuse more.
    #[arg(long)]
    dry_run: bool,
    /// Delete the objects that this file declared earlier and no longer has
    ///
    /// A queue that holds messages is never deleted.
    #[arg(long)]
    prune: bool,
    /// After pruning a file without objects, also forget its name and version
    ///
    /// An old version of the file then takes effect again.
    #[arg(long, requires = "prune")]
    retire: bool,
    /// Print the JSON Schema of the file instead
    #[arg(long, conflicts_with_all = ["file", "dry_run", "prune"])]
    schema: bool,
}

pub async fn run(global: &GlobalArguments, arguments: ApplyArguments) -> anyhow::Result<()> {
    let ApplyArguments { file, dry_run, prune, retire, schema } = arguments;
    let Some(path) = file.filter(|_| !schema) else { return output::line(dwell_apply::json_schema()) };

    let file = File::read(&path)?;
    dwell_apply::apply(&global.task_client()?, &file, Options { dry_run, prune, retire }, &global.output).await
}
