//! Filters queues by an untrusted pattern, at a bounded cost and off the async runtime.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use fancy_regex::{BytesMode, Expr, Regex, RegexBuilder};

use super::scope::Entry;
use super::worker::Worker;
use crate::problem::{Problem, Result};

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
/// How long a request matches names before it lets another user in.
const TURN: Duration = Duration::from_millis(5);

/// Limits the filters of all requests to one core.
static WORKER: LazyLock<Worker> = LazyLock::new(Worker::default);

/// A pattern that matches any part of a name and ignores ASCII case, as in RabbitMQ.
pub struct NameFilter {
    user: String,
    regex: Option<Arc<Regex>>,
    time_left: Duration,
}

impl NameFilter {
    pub async fn new(user: &str, name: &str, is_regex: bool) -> Result<NameFilter> {
        if name.len() > PATTERN_BYTES_MAX {
            return Err(invalid(format!("must be at most {PATTERN_BYTES_MAX} bytes (got {})", name.len())));
        }
        let pattern = if is_regex { name.to_owned() } else { fancy_regex::escape(name).into_owned() };
        let regex =
            if name.is_empty() { None } else { Some(Arc::new(WORKER.run(user, move || compile(&pattern)).await?)) };
        Ok(NameFilter { user: user.to_owned(), regex, time_left: TIME_BUDGET })
    }

    /// Returns the matching entries. Reaching a limit is an error, since a partial result would mislead an autoscaler.
    pub async fn apply(&mut self, entries: Vec<Entry>) -> Result<Vec<Entry>> {
        let Some(regex) = &self.regex else { return Ok(entries) };
        let mut scan =
            Scan { regex: regex.clone(), rest: entries.into(), matching: Vec::new(), time_left: self.time_left };
        while !scan.rest.is_empty() {
            scan = WORKER.run(&self.user, move || scan.advance()).await?;
        }
        self.time_left = scan.time_left;
        Ok(scan.matching)
    }
}

/// The progress of matching a list of queues.
struct Scan {
    regex: Arc<Regex>,
    rest: VecDeque<Entry>,
    matching: Vec<Entry>,
    time_left: Duration,
}

impl Scan {
    /// Matches names for one turn.
    fn advance(mut self) -> Result<Scan> {
        if self.time_left.is_zero() {
            return Err(invalid(format!("matching took more than {TIME_BUDGET:?}; simplify the pattern")));
        }
        let started = Instant::now();
        while started.elapsed() < TURN
            && let Some(entry) = self.rest.pop_front()
        {
            if self.regex.is_match(entry.queue.name.as_bytes()).map_err(invalid)? {
                self.matching.push(entry);
            }
        }
        Ok(Scan { time_left: self.time_left.saturating_sub(started.elapsed()), ..self })
    }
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

fn invalid(reason: impl Display) -> Problem {
    Problem::invalid(format!("invalid `name`: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn matching_fails_when_the_time_budget_is_used_up() {
        let entries = || vec![Entry { namespace: String::new(), queue: Default::default() }];
        let mut filter = NameFilter::new("ada", "^", true).await.unwrap();
        assert_eq!(filter.apply(entries()).await.unwrap().len(), 1);
        filter.time_left = Duration::ZERO;
        assert!(filter.apply(entries()).await.is_err_and(|problem| problem.detail.contains("took more than")));
    }
}
