//! Sets the nodes' clocks and observes the effect.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::task::JoinHandle;

use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::harness::nemesis::interface::Evidence;
use crate::harness::node_id::NodeId;
use crate::harness::probe::date_header;

/// The interval between clock jumps. libfaketime rereads the offset only once per second.
pub(super) const JUMP_INTERVAL: Duration = Duration::from_millis(2500);

/// The time to wait for a server to reread its clock offset file, including a small margin.
const POLL_INTERVAL: Duration = Duration::from_millis(1200);

/// The tolerance for an observed clock offset. The HTTP `Date` header has one-second resolution and can be up to a
/// second stale.
const TOLERANCE_MS: i64 = 2200;

/// A background task that changes the clock offsets periodically.
#[derive(Default)]
pub(super) struct Jumping(Option<JoinHandle<()>>);

impl Jumping {
    /// Applies the clock offsets returned by `draw`, and repeats this every [`JUMP_INTERVAL`].
    pub(super) fn start(
        cluster: &Arc<Cluster>,
        mut draw: impl FnMut() -> Vec<(NodeId, i64)> + Send + 'static,
    ) -> Result<Jumping, HarnessError> {
        set_all(cluster, &draw())?;
        let cluster = cluster.clone();
        Ok(Jumping(Some(tokio::spawn(async move {
            loop {
                tokio::time::sleep(JUMP_INTERVAL).await;
                if let Err(error) = set_all(&cluster, &draw()) {
                    tracing::warn!(%error, "cannot set a node's clock offset");
                }
            }
        }))))
    }

    /// Stops the task that changes the clocks, checks whether `nodes` applied their latest offsets, and resets the
    /// clocks.
    pub(super) async fn stop(&mut self, cluster: &Cluster, nodes: &[NodeId]) -> Result<Evidence, HarnessError> {
        if let Some(jumping) = self.0.take() {
            jumping.abort();
            // The task was just aborted, so a cancellation error is expected.
            let _ = jumping.await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut errors = Vec::new();
        for id in nodes {
            errors.push((*id, cluster.node(*id)?.clock.error_ms()));
        }
        let evidence = observe(cluster, &errors).await?;
        reset_clocks(cluster).await?;
        Ok(evidence)
    }
}

pub(super) fn describe(errors: &[(NodeId, i64)]) -> String {
    let clocks: Vec<String> = errors.iter().map(|(node, error)| format!("n{node} {error:+} ms")).collect();
    clocks.join(", ")
}

pub(super) fn set_all(cluster: &Cluster, errors: &[(NodeId, i64)]) -> Result<(), HarnessError> {
    for (node, error_ms) in errors {
        // Record the offset before applying it, so that the checkers never assume that a skewed clock is correct.
        cluster.events().emit_clock(*node, *error_ms);
        cluster.node(*node)?.clock.set(*error_ms)?;
    }
    Ok(())
}

/// Resets all clocks, and records the reset once the servers have had time to apply it.
pub(super) async fn reset_clocks(cluster: &Cluster) -> Result<(), HarnessError> {
    // Also reset the clocks of nodes that have been removed from the cluster.
    let wrong = cluster.wrong_clocks();
    for node in &wrong {
        cluster.node(*node)?.clock.set(0)?;
    }
    tokio::time::sleep(POLL_INTERVAL).await;
    for node in wrong {
        cluster.events().emit_clock(node, 0);
    }
    Ok(())
}

/// Checks that a clock offset took effect on at least one node. An offset counts as effective if the node's HTTP `Date`
/// header reflects it, or if the node has read its offset file since the file last changed.
pub(super) async fn observe(cluster: &Cluster, errors: &[(NodeId, i64)]) -> Result<Evidence, HarnessError> {
    let mut seen = Vec::new();
    let mut unseen = Vec::new();
    for (id, expected) in errors {
        let node = cluster.node(*id)?;
        if let Some(observed) = date(&node.http_address()).await
            && expected.abs() > TOLERANCE_MS
            && (observed - expected).abs() <= TOLERANCE_MS
        {
            seen.push(format!("n{id} is off by {observed:+} ms (expected {expected:+} ms)"));
        } else if *expected != 0 && node.process_id().is_some() && node.clock.is_read() {
            // The HTTP `Date` header stops updating when the clock moves backward, so it cannot confirm a backward
            // jump.
            seen.push(format!("n{id} has read its offset of {expected:+} ms"));
        } else {
            unseen.push(format!("n{id} (expected {expected:+} ms)"));
        }
    }
    Ok(Evidence::new(!seen.is_empty(), format!("{}; unconfirmed: {}", seen.join(", "), unseen.join(", "))))
}

/// Returns a server's clock offset from real time in milliseconds, based on its HTTP `Date` header.
async fn date(address: &str) -> Option<i64> {
    let date = date_header(address).await?;
    let reported = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(&date).ok()?;
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
    Some(reported.as_millisecond() - now_ms)
}
