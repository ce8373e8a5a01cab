//! Incidents that involve the archive. Each ends with the checks of `disaster`.
//!
//! They need no test network, so several can run on one host at a time.

mod outages;
mod rollback;
mod salvage;
mod site;

use anyhow::Context as _;

use crate::arguments::{Incident, IncidentArguments};

/// Runs the `incident` subcommand. A violation is an error.
pub async fn run(arguments: &IncidentArguments) -> anyhow::Result<()> {
    let seed = arguments.seed.unwrap_or_else(rand::random);
    let directory = arguments.directory.join(format!("incident-{seed}-{}", std::process::id()));
    println!("run {:?}, seed {seed}, {}", arguments.incident, directory.display());
    let plan = site::Plan { binary: &arguments.binary, directory: &directory, seed };
    match arguments.incident {
        Incident::LongOutage => outages::long_outage(plan).await?,
        Incident::Failovers => outages::failovers(plan).await?,
        Incident::Rollback => rollback::run(plan).await?,
        Incident::Salvage => salvage::run(plan).await?,
    }
    println!("passed");
    std::fs::remove_dir_all(&directory).with_context(|| format!("cannot remove {}", directory.display()))
}
