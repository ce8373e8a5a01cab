//! Filters queues by an untrusted pattern, at a bounded cost and off the async runtime.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fancy_regex::{BytesMode, Expr, Regex, RegexBuilder};
use tokio::sync::Semaphore;

use super::scope::Entry;
use crate::problem::{ErrorCode, Problem, Result};

const PATTERN_BYTES_MAX: usize = 1024;
const AUTOMATON_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of backtracking steps for one name.
const BACKTRACKS_MAX: usize = 10_000;
/// The maximum [`complexity`] of a pattern, which bounds the work between two backtracking steps.
const COMPLEXITY_MAX: usize = 2048;
/// The complexity of a lookaround, which can scan the whole name.
const LOOKAROUND_COMPLEXITY: usize = 100;
/// The total time that one request may spend matching names.
const TIME_BUDGET: Duration = Duration::from_secs(2);

/// Limits the filters of all requests to one core.
static WORKER: Semaphore = Semaphore::const_new(1);

/// A pattern that matches any part of a name and ignores ASCII case, as in RabbitMQ.
pub struct NameFilter {
    regex: Option<Arc<Regex>>,
    time_left: Duration,
}

impl NameFilter {
    pub async fn new(name: &str, is_regex: bool) -> Result<NameFilter> {
        if name.len() > PATTERN_BYTES_MAX {
            return Err(invalid(format!("must be at most {PATTERN_BYTES_MAX} bytes (got {})", name.len())));
        }
        let pattern = if is_regex { name.to_owned() } else { fancy_regex::escape(name).into_owned() };
        let regex = if name.is_empty() { None } else { Some(Arc::new(offload(move || compile(&pattern)).await?)) };
        Ok(NameFilter { regex, time_left: TIME_BUDGET })
    }

    /// Returns the matching entries. Reaching a limit is an error, since a partial result would mislead an autoscaler.
    pub async fn apply(&mut self, entries: Vec<Entry>) -> Result<Vec<Entry>> {
        let Some(regex) = self.regex.clone() else { return Ok(entries) };
        let budget = self.time_left;
        let (matching, elapsed) = offload(move || select(&regex, entries, budget)).await?;
        self.time_left = budget.saturating_sub(elapsed);
        Ok(matching)
    }
}

fn select(regex: &Regex, entries: Vec<Entry>, budget: Duration) -> Result<(Vec<Entry>, Duration)> {
    let (started, mut matching) = (Instant::now(), Vec::new());
    for entry in entries {
        if started.elapsed() >= budget {
            return Err(invalid(format!("matching took more than {TIME_BUDGET:?}; simplify the pattern")));
        }
        if regex.is_match(entry.queue.name.as_bytes()).map_err(invalid)? {
            matching.push(entry);
        }
    }
    Ok((matching, started.elapsed()))
}

fn compile(pattern: &str) -> Result<Regex> {
    if complexity(&Expr::parse_tree(pattern).map_err(invalid)?.expr) > COMPLEXITY_MAX {
        return Err(invalid("the pattern is too complex; use fewer repetitions or lookarounds, and no subroutines"));
    }
    RegexBuilder::new(pattern)
        .bytes_mode(BytesMode::Ascii)
        .unicode_mode(false)
        .case_insensitive(true)
        .delegate_size_limit(AUTOMATON_BYTES_MAX)
        .delegate_dfa_size_limit(AUTOMATON_BYTES_MAX)
        .backtrack_limit(BACKTRACKS_MAX)
        .build()
        .map_err(invalid)
}

/// Returns the weighted size of an expression with its counted repetitions written out.
fn complexity(expr: &Expr) -> usize {
    let children = expr.children_iter().map(complexity).fold(0, usize::saturating_add);
    match expr {
        Expr::Repeat { lo, hi: usize::MAX, .. } => children.saturating_mul(*lo.max(&1)).saturating_add(1),
        Expr::Repeat { lo, hi, .. } => children.saturating_mul(*lo.max(hi).max(&1)),
        Expr::LookAround(..) => children.saturating_add(LOOKAROUND_COMPLEXITY),
        Expr::SubroutineCall(_) | Expr::Absent(_) | Expr::AstNode(..) => usize::MAX,
        _ => children.saturating_add(1),
    }
}

async fn offload<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let permit = WORKER.acquire().await;
    let task = tokio::task::spawn_blocking(move || {
        // The task holds the permit, because it continues if the client disconnects.
        let _permit = permit;
        work()
    });
    task.await.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?
}

fn invalid(reason: impl Display) -> Problem {
    Problem::invalid(format!("invalid `name`: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_fails_when_the_time_budget_is_used_up() {
        let run = |budget| {
            let entry = Entry { namespace: String::new(), queue: Default::default() };
            select(&compile("^").unwrap(), vec![entry], budget).map(|(matching, _)| matching.len())
        };
        assert_eq!(run(Duration::MAX).unwrap(), 1);
        assert!(run(Duration::ZERO).unwrap_err().detail.contains("took more than"));
    }
}
