//! `dwell queue pause` and `dwell queue resume`.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use dwell_client::QueueSettings;
use serde_json::json;

use crate::arguments::{GlobalArguments, Time};
use crate::output;
use crate::time::format_time_ms;

/// Replaces the queue's current pause, whether or not that has an end.
pub async fn pause(global: &GlobalArguments, queue: &str, until: Option<Time>) -> anyhow::Result<()> {
    let Some(until_ms) = global.zone().resolve_optional(until)? else {
        let settings = QueueSettings::default().paused(true).paused_until(UNIX_EPOCH);
        return update(global, queue, settings, "paused", true).await;
    };

    // A time in the past would resume the queue. Only the cluster's clock can tell.
    let end = format_time_ms(until_ms);
    let clock = global.client()?.wait_for_leader().await?.clock;
    let now_us = clock.and_then(|clock| clock.cluster_time_us).context("cluster time is not known yet; try again")?;
    let now_ms = now_us / 1000;
    ensure!(until_ms > now_ms, "`--until` must be in the future (got {end}, and it is {})", format_time_ms(now_ms));

    let until = UNIX_EPOCH + Duration::from_millis(until_ms.unsigned_abs());
    let settings = QueueSettings::default().paused(false).paused_until(until);
    update(global, queue, settings, &format!("paused until {end}"), true).await
}

pub async fn resume(global: &GlobalArguments, queue: &str) -> anyhow::Result<()> {
    let settings = QueueSettings::default().paused(false).paused_until(UNIX_EPOCH);
    update(global, queue, settings, "resumed", false).await
}

async fn update(
    global: &GlobalArguments,
    queue: &str,
    settings: QueueSettings,
    outcome: &str,
    is_paused: bool,
) -> anyhow::Result<()> {
    let warnings = global.client()?.update_queue(queue, settings).await?.warnings;
    let text = format!("queue {queue}: {outcome}");
    output::print_declared(global.output, &text, json!({ "queue": queue, "paused": is_paused }), &warnings)
}
