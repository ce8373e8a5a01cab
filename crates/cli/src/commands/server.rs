//! `dwell server`: runs a node.

use anyhow::Context;
use clap::Args;
use dwell_server::{Config, ConfigOverrides, EffectiveSetting};

use crate::arguments::NodeArguments;
use crate::output;
use crate::process::logging::{self, LogFormat};
use crate::process::{extensions, malloc};

/// Options for `dwell server`.
#[derive(Debug, Args)]
pub struct ServerArguments {
    #[command(flatten)]
    node: NodeArguments,
    /// Wait to be added to an existing cluster with `dwell cluster add` (ignored once the node has joined)
    #[arg(long, conflicts_with = "members")]
    join: bool,
    /// Validate the configuration, print each value and its source, and exit
    #[arg(long)]
    check_config: bool,
    /// Print an annotated example configuration file and exit
    #[arg(long, conflicts_with = "check_config")]
    print_example: bool,
    /// Log format (set the log level with RUST_LOG)
    #[arg(long, value_enum, default_value = "text")]
    log_format: LogFormat,
}

pub async fn run(arguments: ServerArguments) -> anyhow::Result<()> {
    if arguments.print_example {
        return output::line(dwell_server::example().trim_end());
    }
    logging::start(arguments.log_format, logging::SERVER_LEVELS);
    malloc::share_one_arena();
    let (file, overrides) = arguments.node.into_overrides();
    let overrides = ConfigOverrides { join: arguments.join.then_some(true), ..overrides };
    let loaded = Config::load_with_sources(file.as_deref(), overrides);
    let (config, effective) = loaded.context("the node cannot start with this configuration")?;
    let extensions = extensions::open(&config).context("the node cannot start with this configuration")?;
    if arguments.check_config {
        return show(&config, &effective);
    }
    dwell_server::check_bootstrap(&config).context("refusing to bootstrap a new cluster")?;
    malloc::fit_to_memory_limit(&config);
    dwell_server::run(config, extensions).await.context("the node has stopped")
}

/// Prints the effective configuration and runs the preflight checks.
fn show(config: &Config, effective: &[EffectiveSetting]) -> anyhow::Result<()> {
    for EffectiveSetting { key, value, source } in effective {
        match value {
            Some(value) => output::line(format!("{key} = {value} # {source}"))?,
            None => output::line(format!("# {key} is not set"))?,
        }
    }
    for warning in config.warnings() {
        output::line(format!("# warning: {warning}"))?;
    }
    let problems: Vec<String> = dwell_server::preflight(config).iter().map(ToString::to_string).collect();
    anyhow::ensure!(problems.is_empty(), "the node cannot start with this configuration: {}", problems.join("\n"));
    Ok(())
}
