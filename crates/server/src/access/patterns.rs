//! The patterns of permissions, compiled when they are needed: a thousand users may each have others in a thousand namespaces.

use std::collections::HashMap;
use std::sync::Arc;

use dwell_machine::limits::PATTERN_BYTES_MAX;
use parking_lot::Mutex;
use regex::{Regex, RegexBuilder};

/// Patterns in use that are never compiled again. At most twice as many are kept.
const IN_USE_MAX: usize = 4096;
/// Memory that one compiled pattern may take, in bytes. A pattern of names takes a few thousand.
const PATTERN_MEMORY_MAX: usize = 64 * 1024;

/// A text that is no pattern.
#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    /// Longer than any pattern of names need be.
    #[error("must have at most {PATTERN_BYTES_MAX} bytes, not {0}")]
    Long(usize),
    /// It does not compile, or takes too much memory.
    #[error("is no regular expression that can be used: {0}")]
    Syntax(#[from] regex::Error),
}

/// Compiles a pattern so that it matches whole names. `None`: it is empty and matches nothing.
pub fn compile(pattern: &str) -> Result<Option<Regex>, PatternError> {
    if pattern.is_empty() {
        return Ok(None);
    }
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(PatternError::Long(pattern.len()));
    }
    // By itself first: it must not close the group that is put around it.
    RegexBuilder::new(pattern).size_limit(PATTERN_MEMORY_MAX).build()?;
    Ok(Some(RegexBuilder::new(&format!(r"\A(?:{pattern})\z")).size_limit(PATTERN_MEMORY_MAX).build()?))
}

/// `None` matches nothing.
pub type Pattern = Option<Arc<Regex>>;

/// The patterns that were used lately, by their texts: all users and namespaces share them.
#[derive(Default)]
pub struct Patterns(Mutex<Generations>);

/// When the young ones are [`IN_USE_MAX`] they become the old ones, and what was not used meanwhile goes.
#[derive(Default)]
struct Generations {
    young: HashMap<String, Pattern>,
    old: HashMap<String, Pattern>,
}

impl Patterns {
    /// A pattern that is stored. One that a later version stored may not compile: it permits nothing.
    pub fn get(&self, text: &str) -> Pattern {
        let old = {
            let mut generations = self.0.lock();
            if let Some(pattern) = generations.young.get(text) {
                return pattern.clone();
            }
            generations.old.remove(text)
        };
        // Nobody waits for the lock while one is compiled, or thousands are dropped.
        let pattern = old.unwrap_or_else(|| compile(text).ok().flatten().map(Arc::new));
        let _unused = self.0.lock().insert(text, pattern.clone());
        pattern
    }
}

impl Generations {
    /// Returns those that go for it.
    fn insert(&mut self, text: &str, pattern: Pattern) -> HashMap<String, Pattern> {
        self.young.insert(text.to_owned(), pattern);
        if self.young.len() < IN_USE_MAX {
            return HashMap::new();
        }
        std::mem::replace(&mut self.old, std::mem::take(&mut self.young))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names_and_an_empty_one_nothing() {
        let matches = |pattern: &str, name: &str| compile(pattern).unwrap().is_some_and(|it| it.is_match(name));
        assert!(matches("orders", "orders") && !matches("orders", "orders-2") && !matches("orders", "my-orders"));
        assert!(matches("a|b", "b") && !matches("a|b", "ab") && matches("^orders-.*$", "orders-2"));
        assert!(matches(".*", "anything") && !matches("", "") && !matches("", "a"));
        assert!(!matches("(?m)^a$", "a\nb"));
    }

    #[test]
    fn what_is_no_pattern_or_too_large_a_one_is_refused() {
        for wrong in ["(", "a)|(.*", "a{1000}{1000}", &"x".repeat(1001)] {
            assert!(compile(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn patterns_that_are_in_use_stay_and_the_others_are_bounded() {
        let patterns = Patterns::default();
        let used = patterns.get("used").unwrap();
        for number in 0..3 * IN_USE_MAX {
            // Quick to refuse, and kept like any other.
            assert!(patterns.get(&format!("({number}")).is_none());
            assert!(Arc::ptr_eq(&used, &patterns.get("used").unwrap()));
        }
        let generations = patterns.0.lock();
        assert!(generations.young.len() + generations.old.len() <= 2 * IN_USE_MAX);
    }
}
