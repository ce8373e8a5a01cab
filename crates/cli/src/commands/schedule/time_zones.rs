//! `dwell schedule time-zones`: shows and updates the cluster's time zone database.

mod compiled;
mod source;

use std::path::PathBuf;

use clap::Subcommand;
use dwell_client::{MovedSchedule, TimeZones};
use serde_json::{Value, json};

use crate::arguments::{GlobalArguments, ReadArguments};
use crate::output::render::value_name;
use crate::output::{self, OutputFormat, json_fields};
use crate::time::format_time_ms;

#[derive(Debug, Subcommand)]
pub enum TimeZonesCommand {
    /// Show the version and source of the time zone database, and the schedules affected by the last update
    Show {
        #[command(flatten)]
        read: ReadArguments,
    },
    /// Load a time zone database and recalculate when schedules are due (administrators only)
    ///
    /// Accepts a directory of compiled time zones, such as /usr/share/zoneinfo, or tzdb source files. The source can be
    /// `tzdata.zi` or the full set of region files (`africa`, `europe` and so on).
    ///
    /// Source files require the zic compiler on this machine (Debian package libc-bin).
    Load {
        /// Directory of compiled time zones (right/ and posix/ are ignored), or tzdb source files
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// Database version, such as 2026f [default: read from a file named `tzdata.zi`, `+VERSION` or `version`]
        #[arg(long)]
        tzdb_version: Option<String>,
    },
}

pub async fn run(global: &GlobalArguments, command: TimeZonesCommand) -> anyhow::Result<()> {
    match command {
        TimeZonesCommand::Show { read } => print(global.output, &read.client(global)?.time_zones().await?),
        TimeZonesCommand::Load { files, tzdb_version } => {
            let compiled::Database { tzdb_version, zones } = match &files[..] {
                [directory] if directory.is_dir() => compiled::read(directory, tzdb_version)?,
                files => source::compile(files, tzdb_version)?,
            };
            let loaded = global.client()?.load_time_zones(&tzdb_version, zones).await?;
            let value = json_fields! {
                loaded => previous_tzdb_version, moved_count, gone_count, gone;
                "tzdb_version": tzdb_version,
                "moved": loaded.moved.iter().map(moved_json).collect::<Vec<_>>(),
            };
            let moved = moved_text(loaded.moved_count, &loaded.moved);
            let gone = gone_text(loaded.gone_count, &loaded.gone);
            output::print(
                global.output,
                format!("loaded tzdb {tzdb_version} (previously {}); {moved}{gone}", loaded.previous_tzdb_version),
                value,
            )
        }
    }
}

fn print(format: OutputFormat, zones: &TimeZones) -> anyhow::Result<()> {
    if format == OutputFormat::Json {
        return output::line(json_fields! {
            zones => tzdb_version, zone_count, renewed_at_ms, previous_tzdb_version, moved_count, build_tzdb_version;
            "source": value_name(zones.source()),
            "moved": zones.moved.iter().map(moved_json).collect::<Vec<_>>(),
        });
    }
    let mut rows = vec![
        ("tzdb version", zones.tzdb_version.clone()),
        ("source", value_name(zones.source()).to_owned()),
        ("time zones", zones.zone_count.to_string()),
        ("built-in version", zones.build_tzdb_version.clone()),
    ];
    if zones.renewed_at_ms > 0 {
        rows.push(("updated", format_time_ms(zones.renewed_at_ms)));
        rows.push(("previous version", zones.previous_tzdb_version.clone()));
        rows.push(("schedules", moved_text(zones.moved_count, &zones.moved)));
    }
    output::rows(&rows)
}

fn moved_text(count: u64, moved: &[MovedSchedule]) -> String {
    if count == 0 {
        return "no schedules affected".to_owned();
    }
    let time = |at_ms| if at_ms == 0 { "never".to_owned() } else { format_time_ms(at_ms) };
    let each = moved.iter().map(|moved| {
        format!(
            "\n  {}: next due time changed from {} to {}",
            moved.schedule,
            time(moved.before_ms),
            time(moved.after_ms)
        )
    });
    let each: String = each.collect();
    let more = if count > moved.len() as u64 { "\n  and more" } else { "" };
    format!("{} affected:{each}{more}", output::plural(count, "schedule"))
}

fn gone_text(count: u64, gone: &[String]) -> String {
    match gone {
        [] => String::new(),
        [first, ..] => format!(
            "\nwarning: this version removes {}, including {first}; if that is unintended, load the complete database",
            output::plural(count, "time zone name")
        ),
    }
}

fn moved_json(moved: &MovedSchedule) -> Value {
    json!({ "schedule": moved.schedule, "before_ms": moved.before_ms, "after_ms": moved.after_ms })
}
