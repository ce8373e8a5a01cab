//! Regular expressions for permissions. They are compiled on demand because there can be too many to compile up front:
//! each of a thousand users could have different patterns in each of a thousand namespaces.

use std::collections::HashMap;
use std::sync::Arc;

use dwell_machine::{NamePattern, PatternError};
use parking_lot::Mutex;

/// The cache always keeps this many of the most recently used patterns, and holds at most twice as many.
const IN_USE_MAX: usize = 4096;

/// Compiles a pattern so that it matches whole names. Returns `None` for the empty pattern, which matches nothing.
pub fn compile(pattern: &str) -> Result<Option<NamePattern>, PatternError> {
    (!pattern.is_empty()).then(|| NamePattern::whole(pattern)).transpose()
}

/// A compiled pattern. `None` matches nothing.
pub type Pattern = Option<Arc<NamePattern>>;

/// A cache of recently used patterns, keyed by their source text and shared by all users and namespaces.
#[derive(Default)]
pub struct Patterns(Mutex<Generations>);

/// The two generations of the pattern cache. When the young generation reaches [`IN_USE_MAX`] entries, it replaces the
/// old generation. This evicts all patterns that have not been used since the previous replacement.
#[derive(Default)]
struct Generations {
    young: HashMap<String, Pattern>,
    old: HashMap<String, Pattern>,
}

impl Patterns {
    /// Returns the compiled form of a stored pattern. A pattern that fails to compile, such as one stored by a newer
    /// version, matches nothing.
    pub fn get(&self, text: &str) -> Pattern {
        let old = {
            let mut generations = self.0.lock();
            if let Some(pattern) = generations.young.get(text) {
                return pattern.clone();
            }
            generations.old.remove(text)
        };
        // The lock is not held while compiling the pattern or dropping evicted patterns.
        let pattern = old.unwrap_or_else(|| compile(text).ok().flatten().map(Arc::new));
        let _unused = self.0.lock().insert(text, pattern.clone());
        pattern
    }
}

impl Generations {
    /// Inserts a pattern and returns the evicted ones.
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
        assert!(matches(r"^(?!amq\.).*", "orders") && !matches(r"^(?!amq\.).*", "amq.topic"));
        assert!(!matches("(?m)^a$", "a\nb"));
    }

    #[test]
    fn invalid_and_oversized_patterns_are_rejected() {
        for wrong in ["(", "a)|(.*", "a{1000}{1000}", &"x".repeat(1001)] {
            assert!(compile(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_patterns_in_use() {
        let patterns = Patterns::default();
        let used = patterns.get("used").unwrap();
        for number in 0..3 * IN_USE_MAX {
            // Invalid patterns fail quickly and are cached like valid ones.
            assert!(patterns.get(&format!("({number}")).is_none());
            assert!(Arc::ptr_eq(&used, &patterns.get("used").unwrap()));
        }
        let generations = patterns.0.lock();
        assert!(generations.young.len() + generations.old.len() <= 2 * IN_USE_MAX);
    }
}
