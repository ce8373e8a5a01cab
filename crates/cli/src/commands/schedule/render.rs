//! Table and JSON output for schedules.

use anyhow::bail;
use dwell_client::{
    DeclaredScheduleDefinition, DueTime, Firing, FiringOutcome, Misfire, Overlap, Recurrence, Schedule,
    ScheduleDeclared, SchedulePreview, ScheduleReport,
};
use dwell_http::resources;
use serde_json::{Value, json};

use crate::arguments::choice_name;
use crate::output::{self, Listed, OutputFormat};
use crate::time::{format_duration_ms, format_offset, format_time_ms, format_wall_time};

/// The reason shown when a schedule fires but every destination queue discards the message as a duplicate.
const DUPLICATE: &str = "an earlier message has the same dedupe ID";

impl Listed<6> for Schedule {
    const COLUMNS: [&str; 6] = ["schedule", "recurrence", "destination", "next", "fired", "warnings"];
    const EMPTY: &str = "no schedules; see `dwell schedule declare --help` to create one";

    fn row(&self) -> [String; 6] {
        let definition = self.definition.clone().unwrap_or_default();
        [
            self.name.clone(),
            recurrence(&definition),
            destination(&definition),
            next(self),
            self.fired.to_string(),
            self.warnings.join("; "),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::Schedule::from(self.clone()))
    }
}

/// Prints the result of a declaration, with the server's interpretation and the next due times.
pub fn print_declared(
    format: OutputFormat,
    schedule: &str,
    state: &str,
    declared: &ScheduleDeclared,
    time_zone: Option<&str>,
) -> anyhow::Result<()> {
    let mut lines = vec![format!("schedule {schedule}: {state}")];
    lines.push(interpretation(&declared.description, &declared.expression));
    // One line per due time, without the markers for offset changes.
    let is_local = shows_local_time(&declared.next_due, time_zone);
    lines.extend(declared.next_due.iter().map(|due| {
        let time = if is_local { local_due_line(due) } else { format_time_ms(due.at_ms) };
        format!("next: {time}")
    }));
    let ScheduleDeclared { created, updated, superseded, description, expression, next_due, .. } = declared.clone();
    let preview = SchedulePreview { description, expression, next_due, ..Default::default() };
    let mut value = json!(resources::SchedulePreview::from(preview));
    value["schedule"] = json!(schedule);
    value["created"] = json!(created);
    value["updated"] = json!(updated);
    value["superseded"] = json!(superseded);
    output::print_declared(format, &lines.join("\n"), value, &declared.warnings)
}

/// Formats the server's interpretation of a definition.
fn interpretation(description: &str, expression: &str) -> String {
    let equals = if expression.is_empty() { "" } else { " = " };
    format!("interpreted as: {expression}{equals}{description}")
}

pub fn print_report(format: OutputFormat, report: &ScheduleReport) -> anyhow::Result<()> {
    if format == OutputFormat::Json {
        return output::line(json!(resources::ScheduleDetails::from(report.clone())));
    }
    let schedule = report.schedule.clone().unwrap_or_default();
    output::rows(&rows(&schedule))?;
    let definition = schedule.definition.unwrap_or_default();
    let dues = due_lines(&report.next_due_ms, &report.next_due, time_zone(&definition));
    dues.iter().try_for_each(|line| output::line(format!("due         {line}")))?;
    report.history.iter().rev().try_for_each(|firing| output::line(history_line(firing)))
}

/// Returns the time zone of a schedule, or `None` if the schedule uses the default of UTC.
fn time_zone(definition: &DeclaredScheduleDefinition) -> Option<&str> {
    match &definition.recurrence {
        Some(Recurrence::Cron(cron)) if !cron.time_zone.is_empty() => Some(&cron.time_zone),
        Some(Recurrence::CalendarInterval(interval)) => Some(&interval.time_zone),
        _ => None,
    }
}

/// Formats a firing under the name that its outcome has in the metrics.
fn history_line(firing: &Firing) -> String {
    let outcome = firing.outcome().as_str_name().trim_start_matches("FIRING_OUTCOME_").to_lowercase();
    format!("{outcome:<10}  {}", firing_text(firing))
}

/// Prints the result of a manual trigger. Fails if the message was not stored.
pub fn print_firing(format: OutputFormat, schedule: &str, firing: &Firing) -> anyhow::Result<()> {
    if format == OutputFormat::Json {
        output::line(json!(resources::Firing::from(firing.clone())))?;
    }
    if !firing.error.is_empty() {
        bail!("schedule {schedule} fired, but its message was not stored: {}", firing.error);
    }
    if firing.sequences.is_empty() {
        bail!("schedule {schedule} fired, but its message was not stored: {DUPLICATE}");
    }
    if format == OutputFormat::Table {
        output::line(format!("schedule {schedule}: {}", firing_text(firing)))?;
    }
    Ok(())
}

fn rows(schedule: &Schedule) -> Vec<(&'static str, String)> {
    let definition = schedule.definition.clone().unwrap_or_default();
    let time = |at_ms: Option<i64>| at_ms.map(format_time_ms).unwrap_or_default();
    let duration = |ms: i64| if ms == 0 { String::new() } else { format_duration_ms(ms) };
    let mut rows = vec![
        ("schedule", schedule.name.clone()),
        ("recurrence", recurrence(&definition)),
        ("calendar", definition.calendar.clone()),
        ("when closed", choice_name(definition.when_closed()).unwrap_or_default().to_owned()),
        ("destination", destination(&definition)),
        ("next", next(schedule)),
        ("fired", output::plural(schedule.fired, "time")),
        ("firings left", schedule.firings_left.map(|left| left.to_string()).unwrap_or_default()),
        ("start at", time(definition.start_at_ms)),
        ("end at", time(definition.end_at_ms)),
        ("jitter", duration(definition.jitter_ms)),
        ("misfire policy", misfire(&definition)),
        ("overlap policy", overlap_name(definition.overlap()).to_owned()),
        ("created", format_time_ms(schedule.created_at_ms)),
    ];
    rows.extend((schedule.version != 0).then(|| ("version", schedule.version.to_string())));
    rows.extend((!schedule.owner.is_empty()).then(|| ("declared by", schedule.owner.clone())));
    rows.extend(schedule.warnings.iter().map(|warning| ("warning", warning.clone())));
    rows.retain(|(_, value)| !value.is_empty());
    rows
}

fn next(schedule: &Schedule) -> String {
    match schedule.next_due_at_ms {
        _ if schedule.paused => "paused".into(),
        0 => "never".into(),
        at_ms => format_time_ms(at_ms),
    }
}

fn recurrence(definition: &DeclaredScheduleDefinition) -> String {
    match &definition.recurrence {
        Some(Recurrence::Cron(cron)) if cron.time_zone.is_empty() => format!("{} (UTC)", cron.expression),
        Some(Recurrence::Cron(cron)) => format!("{} ({})", cron.expression, cron.time_zone),
        Some(Recurrence::Interval(interval)) => format!("every {}", format_duration_ms(interval.every_ms)),
        Some(Recurrence::CalendarInterval(interval)) => {
            let (count, unit) = if interval.days > 0 { (interval.days, "day") } else { (interval.months, "month") };
            format!("every {} ({})", output::plural(u64::from(count), unit), interval.time_zone)
        }
        Some(Recurrence::Dates(dates)) => match &dates.at_ms[..] {
            [at_ms] => format!("at {}", format_time_ms(*at_ms)),
            dates => format!("{} fixed times", dates.len()),
        },
        None => "unknown".into(),
    }
}

fn destination(definition: &DeclaredScheduleDefinition) -> String {
    match &definition.message {
        None => "-".into(),
        Some(message) if message.exchange.is_empty() => format!("queue {}", message.routing_key),
        Some(message) if message.routing_key.is_empty() => format!("exchange {}", message.exchange),
        Some(message) => format!("exchange {}, key {}", message.exchange, message.routing_key),
    }
}

fn misfire(definition: &DeclaredScheduleDefinition) -> String {
    match definition.misfire() {
        Misfire::Skip => "skip".into(),
        Misfire::Once | Misfire::Unspecified => "fire once".into(),
        Misfire::All => format!("fire all (up to {})", definition.misfires_max),
    }
}

fn overlap_name(overlap: Overlap) -> &'static str {
    match overlap {
        Overlap::Allow | Overlap::Unspecified => "allow",
        Overlap::Skip => "skip",
    }
}

fn firing_text(firing: &Firing) -> String {
    let due = match firing.due_at_ms {
        0 => "triggered".to_owned(),
        at_ms => format!("due {}", format_time_ms(at_ms)),
    };
    let sequences = firing.sequences.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let outcome = match (firing.outcome(), firing.error.as_str()) {
        (FiringOutcome::Skipped, _) => "missed, as were any later overdue firings".to_owned(),
        (_, "") if firing.sequences.is_empty() => format!("nothing was stored: {DUPLICATE}"),
        (_, "") => format!("stored as {sequences}"),
        (_, error) => format!("nothing was stored: {error}"),
    };
    format!("{}, {due}: {outcome}", format_time_ms(firing.fired_at_ms))
}

/// Prints the due times of a schedule definition in UTC and local time.
pub fn print_preview(format: OutputFormat, preview: &SchedulePreview, time_zone: Option<&str>) -> anyhow::Result<()> {
    if format == OutputFormat::Json {
        return output::line(json!(resources::SchedulePreview::from(preview.clone())));
    }
    // Notices go to standard error, so that scripts can read the due times from standard output.
    let warnings = preview.warnings.iter().map(|warning| format!("warning: {warning}"));
    for notice in std::iter::once(interpretation(&preview.description, &preview.expression)).chain(warnings) {
        output::notice(format, &notice);
    }
    if preview.next_due_ms.is_empty() {
        return output::line("this schedule would never fire");
    }
    due_lines(&preview.next_due_ms, &preview.next_due, time_zone).into_iter().try_for_each(output::line)
}

/// Formats due times in UTC. If a time zone is given, the output also shows the local time and marks where the UTC
/// offset changes.
fn due_lines(next_due_ms: &[i64], next_due: &[DueTime], time_zone: Option<&str>) -> Vec<String> {
    if !shows_local_time(next_due, time_zone) {
        return next_due_ms.iter().map(|at_ms| format_time_ms(*at_ms)).collect();
    }
    let mut lines = Vec::new();
    let mut offset_before_s = None;
    for due in next_due {
        let changed_by_s = offset_before_s.map_or(0, |before_s| due.utc_offset_seconds - before_s);
        if changed_by_s != 0 {
            let direction = if changed_by_s > 0 { "forward" } else { "back" };
            let by = format_duration_ms(i64::from(changed_by_s) * 1000);
            let from = format_offset(due.utc_offset_seconds - changed_by_s);
            let to = format_offset(due.utc_offset_seconds);
            lines.push(format!("-- clocks go {direction} by {by}, from {from} to {to}"));
        }
        offset_before_s = Some(due.utc_offset_seconds);
        lines.push(local_due_line(due));
    }
    lines
}

/// Returns whether the schedule has a time zone, which may also come from a `CRON_TZ=` prefix.
fn shows_local_time(next_due: &[DueTime], time_zone: Option<&str>) -> bool {
    time_zone.is_some() || next_due.iter().any(|due| due.utc_offset_seconds != 0)
}

fn local_due_line(due: &DueTime) -> String {
    format!("{}  {}", format_time_ms(due.at_ms), format_wall_time(due.at_ms, due.utc_offset_seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_firing_shows_its_outcome() {
        let firing = Firing { due_at_ms: 1000, fired_at_ms: 1500, sequences: vec![3, 4], ..Default::default() };
        assert_eq!(firing_text(&firing), "1970-01-01T00:00:01.500Z, due 1970-01-01T00:00:01.000Z: stored as 3, 4");
        let firing = Firing { due_at_ms: 0, error: "queue `q` is full".into(), sequences: vec![], ..firing };
        assert!(firing_text(&firing).ends_with("triggered: nothing was stored: queue `q` is full"));
        assert!(print_firing(OutputFormat::Json, "s", &firing).is_err());
        let firing = Firing { error: String::new(), ..firing };
        let expected = "triggered: nothing was stored: an earlier message has the same dedupe ID";
        assert!(firing_text(&firing).ends_with(expected));
        assert!(print_firing(OutputFormat::Json, "s", &firing).is_err());
    }

    #[test]
    fn a_preview_shows_local_time_and_offset_changes() {
        let at_ms = [1_774_659_600_000, 1_774_746_000_000, 1_774_828_800_000];
        let due = |(at_ms, utc_offset_seconds)| DueTime { at_ms, utc_offset_seconds };
        let preview = SchedulePreview {
            next_due_ms: at_ms.to_vec(),
            next_due: at_ms.into_iter().zip([3600, 3600, 7200]).map(due).collect(),
            ..Default::default()
        };
        assert_eq!(
            due_lines(&preview.next_due_ms, &preview.next_due, Some("Europe/Vienna")),
            [
                "2026-03-28T01:00:00.000Z  Sat 2026-03-28 02:00:00 +01:00",
                "2026-03-29T01:00:00.000Z  Sun 2026-03-29 02:00:00 +01:00",
                "-- clocks go forward by 1h, from +01:00 to +02:00",
                "2026-03-30T00:00:00.000Z  Mon 2026-03-30 02:00:00 +02:00",
            ]
        );
        assert_eq!(due_lines(&preview.next_due_ms, &[due((at_ms[0], 0))], None)[0], "2026-03-28T01:00:00.000Z");
    }

    #[test]
    fn the_history_names_the_outcome_of_each_firing() {
        let line = |outcome: FiringOutcome, error: &str| {
            history_line(&Firing { outcome: outcome.into(), error: error.into(), skipped: true, ..Default::default() })
        };
        let missed = line(FiringOutcome::Skipped, "");
        assert!(missed.starts_with("skipped ") && missed.contains(": missed"), "{missed}");
        let orphaned = line(FiringOutcome::Rejected, "user `ann` does not exist");
        assert!(orphaned.starts_with("rejected ") && orphaned.ends_with("does not exist"), "{orphaned}");
    }

    #[test]
    fn finished_and_paused_schedules_show_no_due_time() {
        let schedule = Schedule { name: "s".into(), ..Default::default() };
        assert_eq!(next(&schedule), "never");
        assert_eq!(next(&Schedule { paused: true, ..schedule.clone() }), "paused");
    }

    #[test]
    fn a_schedule_shows_its_warnings() {
        let warnings = vec!["queue `q` does not exist".to_owned()];
        let schedule = Schedule { name: "s".into(), warnings, ..Default::default() };
        assert!(rows(&schedule).contains(&("warning", "queue `q` does not exist".to_owned())));
        assert_eq!(schedule.to_json()["warnings"][0], "queue `q` does not exist");
    }
}
