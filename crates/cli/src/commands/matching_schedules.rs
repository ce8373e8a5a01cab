//! The schedules that publish the messages that a search or a recall selects.

use dwell_client::{Client, Schedule, SchedulePage};

use crate::arguments::GlobalArguments;
use crate::arguments::filter::ConditionArguments;
use crate::output::{self, plural};

/// The number of schedules that a recall examines.
const RECALL_SCHEDULES_MAX: u32 = 100;

/// The commands that stop a schedule.
pub const REMEDY: &str = "stop one with `dwell schedule pause NAME` or `dwell schedule delete NAME`";

/// Returns up to `limit` matching schedules, or none if there is no condition on a header or the ID.
pub async fn find(
    global: &GlobalArguments,
    client: &Client,
    queue: Option<&str>,
    conditions: &ConditionArguments,
    limit: u32,
) -> anyhow::Result<SchedulePage> {
    if !conditions.concern_content() {
        return Ok(SchedulePage::default());
    }
    Ok(client.search_schedules(queue, conditions.filter(global.zone())?, limit).await?)
}

/// Names the schedules that will go on publishing the messages that a recall selects.
pub async fn mention(
    global: &GlobalArguments,
    queue: Option<&str>,
    conditions: &ConditionArguments,
) -> anyhow::Result<()> {
    if !conditions.concern_content() {
        return Ok(());
    }
    let page = find(global, &global.client()?, queue, conditions, RECALL_SCHEDULES_MAX).await?;
    let is_active = |schedule: &&Schedule| !schedule.paused && schedule.next_due_at_ms != 0;
    let names: Vec<&str> = page.schedules.iter().filter(is_active).map(|schedule| schedule.name.as_str()).collect();
    if !names.is_empty() {
        let count = plural(names.len() as u64, "schedule");
        let text = format!("{count} will go on publishing matching messages ({}); {REMEDY}", names.join(", "));
        output::notice(global.output, &text);
    }
    if !page.next_page_token.is_empty() {
        let text =
            format!("only the first {RECALL_SCHEDULES_MAX} matching schedules were checked; see `dwell list --limit`");
        output::notice(global.output, &text);
    }
    Ok(())
}
