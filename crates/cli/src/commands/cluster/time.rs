//! `dwell cluster time`: shows, sets and advances cluster time.

mod advance;
mod test_outbox;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use dwell_client::clock_status::Mode;
use dwell_client::{Client, ClockStatus};

use crate::arguments::{ConfirmArguments, GlobalArguments, Time};
use crate::output::{self, OutputFormat, json_fields};
use crate::time::{format_duration_ms, format_time_ms};

#[derive(Debug, Args)]
pub struct TimeArguments {
    #[command(subcommand)]
    command: Option<TimeCommand>,
}

#[derive(Debug, Subcommand)]
enum TimeCommand {
    /// Correct cluster time after a clock fault
    ///
    /// Due times do not change. The time remaining on leases, sessions and deduplication windows is preserved.
    ///
    /// Requires --yes when not run at a terminal.
    Set {
        /// New time, such as 2026-12-01T09:00:00Z, or `agreed` to match the majority of the nodes' clocks
        #[arg(long, value_name = "agreed|TIME", value_parser = parse_target)]
        to: To,
        #[command(flatten)]
        confirm: ConfirmArguments,
    },
    /// Advance a namespace's clock on a test server
    ///
    /// Stops at every due time on the way. At each stop, relays the outbox if --outbox is given, and waits until push
    /// queues and the queues in --wait-for have no message that is leased or could be delivered. Fails if one stop takes
    /// longer than --timeout [default: 60s].
    ///
    /// Only `dwell test-server` accepts this command.
    Advance(advance::AdvanceArguments),
}

/// The value of `--to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum To {
    Agreed,
    Time(Time),
}

fn parse_target(text: &str) -> anyhow::Result<To> {
    if text == "agreed" { Ok(To::Agreed) } else { text.parse().map(To::Time) }
}

pub async fn run(global: &GlobalArguments, arguments: TimeArguments) -> anyhow::Result<()> {
    match arguments.command {
        None => show(global).await,
        Some(TimeCommand::Set { to, confirm }) => set(&global.without_namespace(), to, confirm).await,
        Some(TimeCommand::Advance(arguments)) => advance::run(global, arguments).await,
    }
}

/// Returns the leader's clock status.
async fn leader_clock(client: &Client) -> anyhow::Result<ClockStatus> {
    let status = client.wait_for_leader().await?;
    status.clock.context("the leader does not report its clock status")
}

async fn show(global: &GlobalArguments) -> anyhow::Result<()> {
    let mut clock = leader_clock(&global.without_namespace().client()?).await?;
    if clock.mode() == Mode::Manual {
        // Each namespace of a test server has its own clock.
        clock = leader_clock(&global.client()?).await?;
    }
    let nodes = clock.nodes.iter().map(|node| json_fields!(node => node_id, offset_us, uncertainty_us, agrees));
    let value = json_fields! {
        clock => cluster_time_us, error_us, slew_ppm, epoch;
        "mode": mode_text(&clock),
        "nodes": nodes.collect::<Vec<_>>(),
    };
    match global.output {
        OutputFormat::Json => output::line(value),
        OutputFormat::Table => print(&clock),
    }
}

fn print(clock: &ClockStatus) -> anyhow::Result<()> {
    output::line(format!(
        "cluster time  {}",
        clock.cluster_time_us.map_or("not known yet".into(), |us| format_time_ms(us / 1000))
    ))?;
    output::line(format!("mode          {}", mode_text(clock)))?;
    if let Some(error) = clock.error_us.map(|error_us| error(error_us, clock.slew_ppm)) {
        output::line(format!("error         {error}"))?;
    }
    if clock.epoch > 0 {
        output::line(format!("manually set  {}", output::plural(clock.epoch, "time")))?;
    }
    let mut table = output::table(&["node", "clock offset", "uncertainty", "agrees"]);
    for node in &clock.nodes {
        let agrees = if node.agrees { "yes" } else { "no" };
        let row = [&node.node_id.to_string(), &span(node.offset_us), &span(node.uncertainty_us), agrees];
        table.add_row(row.map(str::to_owned));
    }
    output::print_table(&table)
}

/// Describes the clock mode for display.
fn mode_text(clock: &ClockStatus) -> &'static str {
    match clock.mode() {
        Mode::Agreed => "agreed (following a majority of the node clocks)",
        Mode::Holdover => "holdover (no majority of node clocks agrees; following the leader's monotonic clock)",
        Mode::Manual => "manual (a test server; stays paused until advanced)",
        Mode::Unset | Mode::Unspecified => "not initialized",
    }
}

/// Formats the offset between cluster time and the majority of node clocks, along with the correction rate.
fn error(error_us: i64, slew_ppm: i64) -> String {
    let text = match error_us {
        -999..=999 => return "none".to_owned(),
        behind_us @ 1.. => format!("{} behind the agreed time", span(behind_us)),
        ahead_us => format!("{} ahead of the agreed time", span(-ahead_us)),
    };
    match slew_ppm {
        0 => format!("{text}; correction starts once the agreed time is stable"),
        _ => format!("{text}; slewing at {}%", slew_ppm.abs() as f64 / 10_000.0),
    }
}

/// Formats a signed clock offset given in microseconds.
fn span(us: i64) -> String {
    let sign = if us < 0 { "-" } else { "" };
    match us.abs() {
        short @ ..1_000_000 => format!("{sign}{:.1} ms", short as f64 / 1000.0),
        long => format!("{sign}{}", format_duration_ms(long / 1000)),
    }
}

async fn set(global: &GlobalArguments, to: To, confirm: ConfirmArguments) -> anyhow::Result<()> {
    let client = global.client()?;
    let seen = leader_clock(&client).await?;
    let target = match to {
        To::Agreed => None,
        To::Time(time) => Some(global.zone().resolve(time)?),
    };
    if !confirm.yes {
        let change = describe_change(&seen, target)?;
        anyhow::ensure!(confirm.will_ask(), "--yes is required when not running interactively\n{change}");
        confirm.ask(&change)?;
    }
    let done = client.set_cluster_time(target, &seen).await?;
    let text = format!(
        "cluster time changed from {} to {}\nkept the remaining time of {}, {} and {}; recalculating due times for {}",
        format_time_ms(done.before_ms),
        format_time_ms(done.after_ms),
        output::plural(done.leases, "lease"),
        output::plural(done.sessions, "session"),
        output::plural(done.dedupe_ids, "dedupe ID"),
        output::plural(done.schedules, "schedule")
    );
    let value = json_fields!(done => before_ms, after_ms, leases, sessions, dedupe_ids, schedules);
    output::print(global.output, text, value)
}

/// Describes a change to `target_ms`, or to the agreed time.
fn describe_change(seen: &ClockStatus, target_ms: Option<i64>) -> anyhow::Result<String> {
    let before_us = seen.cluster_time_us.context("cluster time is not known yet; try again")?;
    let after_ms = match target_ms {
        None => (before_us + seen.error_us.context("no majority of node clocks agrees; pass a time to --to")?) / 1000,
        Some(at_ms) => at_ms,
    };
    Ok(announcement(before_us / 1000, after_ms))
}

fn announcement(before_ms: i64, after_ms: i64) -> String {
    let step = match after_ms - before_ms {
        back_ms if back_ms < 0 => format!("back by {}", format_duration_ms(-back_ms)),
        forward_ms => format!("forward by {}", format_duration_ms(forward_ms)),
    };
    let meaning = if after_ms < before_ms {
        "Scheduled messages keep their due times, ready messages stay ready, and schedules resume from the new time."
    } else {
        "Everything scheduled before the new time becomes due immediately."
    };
    format!(
        "Cluster time will move from {} to {} ({step}).\n{meaning}\n\
         Leases, sessions and deduplication windows keep their remaining time.",
        format_time_ms(before_ms),
        format_time_ms(after_ms)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prompt_describes_both_directions() {
        let back = announcement(1_834_000_000_000, 1_800_000_000_000);
        assert!(back.contains("back by 393d 12h") && back.contains("keep their due times"), "{back}");
        let forward = announcement(1_800_000_000_000, 1_800_000_060_000);
        assert!(forward.contains("forward by 1m") && forward.contains("due immediately"), "{forward}");
    }

    #[test]
    fn clock_error_shows_direction_and_slew() {
        assert_eq!(error(-700, -700), "none");
        assert_eq!(error(60_000_000, 30_000), "1m behind the agreed time; slewing at 3%");
        assert_eq!(
            error(-86_400_000_000, 0),
            "1d ahead of the agreed time; correction starts once the agreed time is stable"
        );
        assert_eq!([span(-1500), span(0), span(34_560_000_000_000)], ["-1.5 ms", "0.0 ms", "400d"]);
    }

    #[test]
    fn a_target_is_agreed_or_a_time() {
        assert_eq!(parse_target("agreed").unwrap(), To::Agreed);
        assert_eq!(parse_target("2027-01-15T08:00:00Z").unwrap(), To::Time(Time::Instant(1_800_000_000_000)));
        assert!(parse_target("now").is_err());
    }
}
