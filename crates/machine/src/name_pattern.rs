//! Regular expressions that select queues and exchanges by name, for permissions and policies.

use crate::limits::PATTERN_BYTES_MAX;

/// The maximum size of an automaton in a permission pattern, in bytes. A typical pattern needs a few kilobytes.
const PERMISSION_AUTOMATON_BYTES_MAX: usize = 64 * 1024;
/// The maximum size of an automaton in a policy pattern, in bytes. There are far fewer policies than permissions.
const POLICY_AUTOMATON_BYTES_MAX: usize = 512 * 1024;
/// The maximum number of instructions for the backtracking engine, which handles lookaround and backreferences.
const INSTRUCTIONS_MAX: usize = 4 * PATTERN_BYTES_MAX;
/// The maximum number of backtracking steps per match. Unlike a timeout, it has the same effect on every replica.
const BACKTRACKS_MAX: usize = 10_000;

/// An invalid name pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The pattern exceeds the length limit.
    #[error("must be at most {PATTERN_BYTES_MAX} bytes (got {0} bytes)")]
    Long(usize),
    /// The pattern has a syntax error, or is too large when compiled.
    #[error("is not a valid regular expression: {0}")]
    Syntax(String),
}

/// A compiled regular expression with limits on size and backtracking. Lookaround is supported, as in RabbitMQ.
#[derive(Debug, Clone)]
pub struct NamePattern(Engine);

#[derive(Debug, Clone)]
enum Engine {
    Linear(regex::bytes::Regex),
    Backtracking(fancy_regex::Regex),
}

impl NamePattern {
    /// Compiles a pattern that must match the whole name, as in a permission.
    pub fn whole(pattern: &str) -> Result<NamePattern, PatternError> {
        check_length(pattern)?;
        // Compile the pattern on its own first. Otherwise, an unbalanced parenthesis could close the group that is
        // added below to anchor the pattern.
        compile(pattern, PERMISSION_AUTOMATON_BYTES_MAX)?;
        compile(&format!(r"\A(?:{pattern})\z"), PERMISSION_AUTOMATON_BYTES_MAX)
    }

    /// Compiles a pattern that may match any part of the name, as in a policy. The empty pattern matches every name.
    pub fn anywhere(pattern: &str) -> Result<NamePattern, PatternError> {
        check_length(pattern)?;
        compile(pattern, POLICY_AUTOMATON_BYTES_MAX)
    }

    /// Returns whether `name` matches. Returns `false` if matching exceeds the backtracking limit.
    pub fn is_match(&self, name: &str) -> bool {
        match &self.0 {
            Engine::Linear(regex) => regex.is_match(name.as_bytes()),
            Engine::Backtracking(regex) => regex.is_match(name).unwrap_or(false),
        }
    }
}

fn check_length(pattern: &str) -> Result<(), PatternError> {
    if pattern.len() > PATTERN_BYTES_MAX { Err(PatternError::Long(pattern.len())) } else { Ok(()) }
}

fn compile(pattern: &str, automaton_bytes_max: usize) -> Result<NamePattern, PatternError> {
    let linear =
        |unicode| regex::bytes::RegexBuilder::new(pattern).unicode(unicode).size_limit(automaton_bytes_max).build();
    // A few Unicode classes such as `\w` already exceed the size limit. They then match only ASCII, as in RabbitMQ.
    match linear(true).or_else(|error| linear(false).map_err(|_| error)) {
        Ok(regex) => return Ok(NamePattern(Engine::Linear(regex))),
        // The pattern may use lookaround or backreferences.
        Err(regex::Error::Syntax(_)) => {}
        Err(error) => return Err(PatternError::Syntax(error.to_string())),
    }
    fancy_regex::RegexBuilder::new(pattern)
        .delegate_size_limit(automaton_bytes_max)
        .delegate_dfa_size_limit(automaton_bytes_max)
        .max_prog_size(INSTRUCTIONS_MAX)
        .backtrack_limit(BACKTRACKS_MAX)
        .build()
        .map(|regex| NamePattern(Engine::Backtracking(regex)))
        .map_err(|error| PatternError::Syntax(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_name_pattern_is_anchored() {
        let whole = NamePattern::whole("a|b").unwrap();
        let anywhere = NamePattern::anywhere("a|b").unwrap();
        assert!(whole.is_match("b") && !whole.is_match("ab"));
        assert!(anywhere.is_match("cab") && !anywhere.is_match("c"));
        assert!(NamePattern::anywhere("").unwrap().is_match("anything"));
    }

    #[test]
    fn lookaround_is_supported() {
        let pattern = NamePattern::whole(r"^(?!amq\.).*").unwrap();
        assert!(pattern.is_match(&"x".repeat(255)) && !pattern.is_match("amq.topic"));
    }

    #[test]
    fn repeated_word_classes_fit_the_size_limit() {
        for pattern in [r"^\w+\.\w+$", r"[\w.-]{1,64}", r"(?-u)\w+\.\w+"] {
            assert!(NamePattern::whole(pattern).unwrap().is_match("orders.eu"), "{pattern}");
        }
    }

    #[test]
    fn invalid_and_oversized_patterns_are_rejected() {
        for wrong in ["(", "a)|(.*", "(?:[ab]{1000}){1000}", &"x".repeat(1001)] {
            assert!(NamePattern::whole(wrong).is_err() && NamePattern::anywhere(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn exponential_backtracking_ends_without_a_match() {
        assert!(!NamePattern::whole(r"(a|aa)+(?!a)\1b").unwrap().is_match(&format!("{}b", "a".repeat(200))));
    }
}
