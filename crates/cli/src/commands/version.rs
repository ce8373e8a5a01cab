//! `dwell version`: prints the version.

use std::sync::LazyLock;

use serde_json::json;

use crate::output::{self, OutputFormat};

/// The version string, including the version of the built-in time zone database.
pub static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("{} (time zones {})", env!("CARGO_PKG_VERSION"), dwell_server::build_tzdb_version()));

pub fn run(format: OutputFormat) -> anyhow::Result<()> {
    let value = json!({ "version": env!("CARGO_PKG_VERSION"), "time_zones": dwell_server::build_tzdb_version() });
    output::print(format, format!("dwell {}", VERSION.as_str()), value)
}
