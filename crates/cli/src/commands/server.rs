//! `dwell server`: runs a node.

use anyhow::Context;
use clap::Args;
use dwell_server::{Config, ConfigOverrides, Effective};

use crate::arguments::NodeArguments;
use crate::logging::{self, LogFormat};
use crate::output;

/// Flags override `DWELL_*` variables (DWELL_DATA_DIR for --data-dir), which override the file.
#[derive(Debug, Args)]
pub struct ServerArguments {
    #[command(flatten)]
    node: NodeArguments,
    /// Start without members, and wait for `dwell cluster add`. Ignored once the node belongs to a cluster
    #[arg(long, conflicts_with = "members")]
    join: bool,
    /// Read and check the configuration, print every value with its source, and end: with an error if anything is wrong
    #[arg(long)]
    check_config: bool,
    /// Print a configuration file in which every setting is explained, and end
    #[arg(long, conflicts_with = "check_config")]
    print_example: bool,
    /// How to write the log. RUST_LOG chooses what is written
    #[arg(long, value_enum, default_value = "text")]
    log_format: LogFormat,
}

pub async fn run(arguments: ServerArguments) -> anyhow::Result<()> {
    if arguments.print_example {
        return output::line(dwell_server::example().trim_end());
    }
    logging::start(arguments.log_format, logging::SERVER_LEVELS);
    let (file, overrides) = arguments.node.into_overrides();
    let overrides = ConfigOverrides { join: arguments.join.then_some(true), ..overrides };
    let loaded = Config::load_with_sources(file.as_deref(), overrides);
    let (config, effective) = loaded.context("the node cannot start with this configuration")?;
    if arguments.check_config {
        return show(&config, &effective);
    }
    crate::malloc::fit_to_memory_limit(&config);
    dwell_server::run(config).await.context("the node has stopped")
}

/// Prints the values, and fails if what they name cannot be used.
fn show(config: &Config, effective: &[Effective]) -> anyhow::Result<()> {
    for Effective { key, value, source } in effective {
        match value {
            Some(value) => output::line(format!("{key} = {value} # {source}"))?,
            None => output::line(format!("# {key} is not set"))?,
        }
    }
    for warning in config.warnings() {
        output::line(format!("# warning: {warning}"))?;
    }
    let problems: Vec<String> = config.problems_here().iter().map(ToString::to_string).collect();
    anyhow::ensure!(problems.is_empty(), "the node cannot start with this configuration: {}", problems.join("\n"));
    Ok(())
}
