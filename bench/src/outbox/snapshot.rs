//! Measures the relay's cost to PostgreSQL while an old snapshot keeps the rows that the relay has deleted.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;

use super::fixture::Fixture;
use crate::namespaces::table::Measurements;
use crate::usage::Usage;

/// The number of rows that are relayed one at a time. CPU time has a resolution of 10 ms, so one is not enough.
const SINGLE_ROWS: u64 = 200;
/// The number of rows per transaction while the deleted rows accumulate.
const BATCH_ROWS: u64 = 10_000;

/// Relays `rows` under a snapshot. Then measures the CPU time for single rows, and for an `idle` period.
pub async fn measure(dwell: &Path, rows: u64, idle: Duration) -> anyhow::Result<Measurements> {
    let fixture = Fixture::start(dwell).await?;
    let _relay = fixture.start_relay().await?;
    let mut snapshot = fixture.postgres.session()?;
    snapshot.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")?;

    let mut session = fixture.postgres.session()?;
    // The relay's own processes exclude the cost of the inserts and of autovacuum.
    let backends = session.run("SELECT pid FROM pg_stat_activity WHERE application_name = 'dwell-outbox'")?;
    ensure!(!backends.is_empty(), "the relay has no connection to PostgreSQL");
    let cpu_ms = || -> anyhow::Result<f64> {
        backends.iter().map(|pid| Ok(Usage::for_process_tree(pid.parse()?)?.cpu_seconds * 1000.0)).sum()
    };
    let mut scheduled = fixture.scheduled().await?;
    let mut relay = async |count: u64| {
        session.run(&format!(
            "INSERT INTO dwell.outbox (queue, message_id, delay) \
             SELECT 'q', 'order-' || number, '1 day' FROM generate_series({scheduled} + 1, {scheduled} + {count}) AS number"
        ))?;
        scheduled += count;
        fixture.until_scheduled(scheduled).await
    };

    for first in (0..rows).step_by(BATCH_ROWS as usize) {
        relay(BATCH_ROWS.min(rows - first)).await?;
    }
    // Dwell has a batch before the relay deletes it. This row is relayed after that.
    relay(1).await?;
    let started_ms = cpu_ms()?;
    for _ in 0..SINGLE_ROWS {
        relay(1).await?;
    }
    let relayed_ms = cpu_ms()?;
    tokio::time::sleep(idle).await;
    let idle_ms = cpu_ms()? - relayed_ms;
    Ok(vec![
        ("PostgreSQL's CPU ms per relayed row", (relayed_ms - started_ms) / SINGLE_ROWS as f64),
        ("PostgreSQL's CPU ms per idle second", idle_ms / idle.as_secs_f64()),
    ])
}
