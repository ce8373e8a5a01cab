//! Shows and ends the pause of restored namespaces, for `dwell namespace` and `dwell cluster`.

use dwell_client::PauseStatus;
use futures::{StreamExt as _, stream};
use serde_json::json;

use crate::arguments::GlobalArguments;
use crate::output::{self, OutputFormat, plural};
use crate::time::format_time_ms;

/// The number of namespaces that are resumed at a time.
const CONCURRENCY: usize = 16;

/// Returns the rows that `dwell namespace describe` adds for a paused namespace.
pub fn rows(name: &str, pause: PauseStatus) -> [(&'static str, String); 4] {
    let caveat = caveat(pause);
    let messages = plural(pause.messages_due, "message");
    let schedules = plural(pause.schedules_due, "schedule");
    [
        ("paused", format!("nothing is delivered or fired until `dwell namespace resume {name}`")),
        ("recovery point", format_time_ms(pause.recovery_point_ms)),
        ("overdue", format!("{messages}, {schedules}{caveat}")),
        ("expiring", format!("{} on resume{caveat}", plural(pause.messages_expiring, "message"))),
    ]
}

/// Describes in one line what a resume would set off.
pub fn overdue_text(pause: PauseStatus) -> String {
    let messages = plural(pause.messages_due, "message");
    let schedules = plural(pause.schedules_due, "schedule");
    format!("{messages} and {schedules} overdue, {} expiring on resume{}", pause.messages_expiring, caveat(pause))
}

fn caveat(pause: PauseStatus) -> &'static str {
    if pause.exact { "" } else { " (not all messages were counted)" }
}

pub fn print_resumed(format: OutputFormat, name: &str, resumed: bool) -> anyhow::Result<()> {
    let state = if resumed { "resumed" } else { "already running" };
    output::print(format, format!("namespace {name}: {state}"), json!({ "namespace": name, "resumed": resumed }))
}

/// Resumes every namespace. If one fails, resumes the others and then fails.
pub async fn resume_all(global: &GlobalArguments) -> anyhow::Result<()> {
    if let Some(name) = global.named_namespace() {
        anyhow::bail!(
            "this command resumes all namespaces, but `{name}` is selected; omit --namespace and DWELL_NAMESPACE, or \
             run `dwell namespace resume {name}`"
        );
    }
    let client = &global.client()?;
    // The listed `paused` flag is not used, because it is false while a namespace has no leader.
    let namespaces = client.list_namespaces().await?;
    let mut calls = Vec::new();
    for name in namespaces.into_iter().filter(|it| !it.deleting).map(|it| it.name) {
        calls.push(async move { (client.resume_namespace(name.clone()).await, name) });
    }
    let results: Vec<_> = stream::iter(calls).buffered(CONCURRENCY).collect().await;
    let mut failed = Vec::new();
    for (result, name) in results {
        match result {
            Ok(resumed) => print_resumed(global.output, &name, resumed)?,
            Err(error) => {
                let value = json!({ "namespace": name, "error": error.to_string() });
                output::print(global.output, format!("namespace {name}: {error}"), value)?;
                failed.push(format!("`{name}`"));
            }
        }
    }
    anyhow::ensure!(failed.is_empty(), "these namespaces may still be paused: {}", failed.join(", "));
    Ok(())
}
