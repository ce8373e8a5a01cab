//! Compares the rate at which `dwell outbox` relays rows with the rate at which PostgreSQL accepts them.

use std::path::Path;
use std::time::Instant;

use anyhow::ensure;

use super::fixture::Fixture;
use crate::namespaces::table::Measurements;
use crate::workloads::BODY;

const BATCH_ROWS: u64 = 1000;

/// Inserts `batches` of rows, and then relays them.
pub async fn measure(dwell: &Path, batches: u64, has_recalls: bool) -> anyhow::Result<Measurements> {
    let fixture = Fixture::start(dwell).await?;
    let statements: Vec<String> = (0..batches).map(|batch| insert(batch * BATCH_ROWS, has_recalls)).collect();
    let mut session = fixture.postgres.session()?;
    let started = Instant::now();
    for statement in &statements {
        session.run(statement)?;
    }
    let insert_seconds = started.elapsed().as_secs_f64();
    fixture.run(&["--until-empty"]).await?;
    let relay_seconds = started.elapsed().as_secs_f64() - insert_seconds;

    let rows = batches * BATCH_ROWS;
    let scheduled = fixture.scheduled().await?;
    let expected = if has_recalls { 0 } else { rows };
    ensure!(scheduled == expected, "{scheduled} messages are scheduled instead of {expected}");
    let unapplied =
        session.run("SELECT error FROM dwell.outbox_failed UNION SELECT outcome FROM dwell.outbox_missed")?;
    ensure!(unapplied.is_empty(), "rows were not applied: {unapplied:?}");
    Ok(vec![
        ("inserted rows/s", rows as f64 / insert_seconds),
        ("relayed rows/s", rows as f64 / relay_seconds),
        ("relayed / inserted (target: at least 0.5)", insert_seconds / relay_seconds),
    ])
}

/// Returns one multi-row `INSERT`, as an application's bulk insert sends it.
fn insert(first: u64, has_recalls: bool) -> String {
    let body = "x".repeat(BODY);
    let values = (first..first + BATCH_ROWS).map(|row| {
        if has_recalls && row % 2 == 1 {
            format!("('recall', 'q', 'order-{}', NULL, NULL)", row - 1)
        } else {
            format!("('publish', 'q', 'order-{row}', '1 hour', '{body}')")
        }
    });
    format!(
        "INSERT INTO dwell.outbox (action, queue, message_id, delay, body) VALUES {}",
        values.collect::<Vec<_>>().join(",")
    )
}
