//! The text of history events.

use dwell_client::{Disposition, HistoryEvent, HistoryEventKind as Kind};

use crate::output::body_text;
use crate::output::render::value_name;
use crate::time::format_time_ms;

pub fn disposition_text(event: &HistoryEvent) -> Option<&'static str> {
    match event.disposition() {
        Disposition::Unspecified => None,
        Disposition::DeadLettered => Some("dead-lettered"),
        Disposition::Retained => Some("retained until it can be routed"),
        Disposition::Lost if event.kind() == Kind::Routed => Some("reached no queue"),
        Disposition::Lost => Some("dead letter lost"),
        Disposition::Failed => Some("kept as failed"),
    }
}

pub fn event_text(event: &HistoryEvent) -> String {
    let details = [
        (!event.user.is_empty()).then(|| format!(" by {}", body_text(event.user.as_bytes()))),
        (event.attempt > 0).then(|| format!(", attempt {}", event.attempt)),
        (!event.worker.is_empty()).then(|| format!(", worker {}", body_text(event.worker.as_bytes()))),
        (event.due_at_ms > 0).then(|| format!(", due {}", format_time_ms(event.due_at_ms))),
        disposition_text(event).map(|text| format!(", {text}")),
        (!event.error.is_empty()).then(|| format!(": {}", body_text(event.error.as_bytes()))),
    ];
    let details: String = details.into_iter().flatten().collect();
    format!("{}  {}{details}", format_time_ms(event.at_ms), value_name(event.kind()).replace('_', " "))
}

/// Returns the event's text, followed by its indented stack trace.
pub fn event_lines(event: &HistoryEvent) -> Vec<String> {
    let trace = event.stack_trace.replace('\t', "    ");
    let frames = trace.lines().map(|line| format!("    {}", body_text(line.as_bytes())));
    std::iter::once(event_text(event)).chain(frames).collect()
}
