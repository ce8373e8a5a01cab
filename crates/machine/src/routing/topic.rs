//! The bindings of a topic exchange.
//!
//! A pattern is a list of words separated by dots, where `*` matches exactly one word and `#` matches zero or more. The
//! empty key has no words. A leading, trailing or doubled dot produces an empty word.
//!
//! The patterns are stored in a trie. Routing follows all matching paths simultaneously by tracking the set of nodes
//! reached after each word. Regardless of the patterns, the cost is therefore bounded by the number of words in the key
//! multiplied by the number of nodes that match a prefix of the key. Bindings whose leading words do not match are
//! never visited.

use std::collections::{BTreeMap, BTreeSet};

use super::destination::{Destination, DestinationCounts, charge};

/// The index of the root node, which represents the empty pattern.
const ROOT: u32 = 0;

/// A trie of topic patterns and their destinations.
#[derive(Debug)]
pub(super) struct Trie {
    nodes: Vec<Node>,
    /// The indexes of unused trie nodes, available for reuse.
    free: Vec<u32>,
    /// The words of all patterns. They are interned so that trie edges can store a small ID instead of a string.
    words: BTreeMap<Box<str>, Word>,
    words_seen: u64,
    /// The child nodes, keyed by parent node and word ID.
    edges: BTreeMap<(u32, u64), u32>,
}

#[derive(Debug, Default)]
struct Node {
    bound: DestinationCounts,
    /// The number of outgoing edges that are labeled with a literal word.
    edges: u32,
    /// The child node for `*`.
    one: Option<u32>,
    /// The child node for `#`.
    many: Option<u32>,
    /// Whether this node represents a `#`, and can therefore consume any number of further words.
    stays: bool,
}

#[derive(Debug)]
struct Word {
    id: u64,
    /// The number of edges labeled with this word.
    uses: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part<'a> {
    Word(&'a str),
    One,
    Many,
}

impl Default for Trie {
    fn default() -> Trie {
        Trie {
            nodes: vec![Node::default()],
            free: Vec::new(),
            words: BTreeMap::new(),
            words_seen: 0,
            edges: BTreeMap::new(),
        }
    }
}

impl Trie {
    pub fn bind(&mut self, destination: Destination, pattern: &str) {
        let mut node = ROOT;
        for part in parts(pattern) {
            node = match self.next(node, part) {
                Some(next) => next,
                None => self.grow(node, part),
            };
        }
        self.node_mut(node).bound.add(destination);
    }

    /// Removes a binding. Returns whether it existed.
    pub fn unbind(&mut self, destination: Destination, pattern: &str) -> bool {
        let mut node = ROOT;
        let mut path = Vec::new();
        for part in parts(pattern) {
            let Some(next) = self.next(node, part) else {
                return false;
            };
            path.push((node, part));
            node = next;
        }
        let removed = self.node_mut(node).bound.remove(destination);
        while let Some((parent, part)) = path.pop()
            && self.node(node).is_bare()
        {
            self.prune(parent, part, node);
            node = parent;
        }
        removed
    }

    /// Adds the matching destinations to `found`. Decrements `budget` each time a trie node is visited. If the budget
    /// reaches 0, `found` may be incomplete.
    pub fn route(&self, routing_key: &str, found: &mut BTreeSet<Destination>, budget: &mut usize) {
        let mut reached = Vec::new();
        self.reach(ROOT, &mut reached);
        let mut next = Vec::new();
        for word in words(routing_key) {
            let word = self.words.get(word).map(|word| word.id);
            for index in reached.drain(..) {
                if !charge(budget, 1) {
                    return;
                }
                let node = self.node(index);
                if node.stays {
                    next.push(index);
                }
                if let Some(one) = node.one {
                    self.reach(one, &mut next);
                }
                if node.edges > 0
                    && let Some(word) = word
                    && let Some(child) = self.edges.get(&(index, word))
                {
                    self.reach(*child, &mut next);
                }
            }
            if next.is_empty() {
                return;
            }
            // Remove duplicates, because a `#` node can be reached both from itself and from its parent.
            next.sort_unstable();
            next.dedup();
            std::mem::swap(&mut reached, &mut next);
        }
        for index in reached {
            self.node(index).bound.add_to(found, budget);
        }
    }

    /// Adds a node to `reached`. The node's `#` child is also added, because `#` can match zero words.
    fn reach(&self, index: u32, reached: &mut Vec<u32>) {
        reached.push(index);
        reached.extend(self.node(index).many);
    }

    fn node(&self, index: u32) -> &Node {
        &self.nodes[index as usize]
    }

    fn node_mut(&mut self, index: u32) -> &mut Node {
        &mut self.nodes[index as usize]
    }

    fn next(&self, index: u32, part: Part<'_>) -> Option<u32> {
        match part {
            Part::One => self.node(index).one,
            Part::Many => self.node(index).many,
            Part::Word(word) => self.edges.get(&(index, self.words.get(word)?.id)).copied(),
        }
    }

    fn grow(&mut self, parent: u32, part: Part<'_>) -> u32 {
        let index = self.free.pop().unwrap_or(self.nodes.len() as u32);
        if index as usize == self.nodes.len() {
            self.nodes.push(Node::default());
        }
        match part {
            Part::One => self.node_mut(parent).one = Some(index),
            Part::Many => {
                self.node_mut(parent).many = Some(index);
                self.node_mut(index).stays = true;
            }
            Part::Word(text) => {
                if !self.words.contains_key(text) {
                    self.words_seen += 1;
                    self.words.insert(text.into(), Word { id: self.words_seen, uses: 0 });
                }
                if let Some(word) = self.words.get_mut(text) {
                    word.uses += 1;
                    self.edges.insert((parent, word.id), index);
                }
                self.node_mut(parent).edges += 1;
            }
        }
        index
    }

    /// Removes the leaf node `index` and the edge labeled `part` that leads to it from `parent`.
    fn prune(&mut self, parent: u32, part: Part<'_>, index: u32) {
        *self.node_mut(index) = Node::default();
        self.free.push(index);
        match part {
            Part::One => self.node_mut(parent).one = None,
            Part::Many => self.node_mut(parent).many = None,
            Part::Word(text) => {
                if let Some(word) = self.words.get_mut(text) {
                    word.uses -= 1;
                    self.edges.remove(&(parent, word.id));
                    if word.uses == 0 {
                        self.words.remove(text);
                    }
                }
                self.node_mut(parent).edges -= 1;
            }
        }
    }
}

impl Node {
    /// Returns whether the node has no bindings and no children.
    fn is_bare(&self) -> bool {
        self.bound.is_empty() && self.edges == 0 && self.one.is_none() && self.many.is_none()
    }
}

fn words(key: &str) -> impl Iterator<Item = &str> {
    key.split('.').take(if key.is_empty() { 0 } else { usize::MAX })
}

/// Splits a topic pattern into words and wildcards, collapsing consecutive `#` wildcards into one.
fn parts(pattern: &str) -> impl Iterator<Item = Part<'_>> {
    let mut after_many = false;
    words(pattern)
        .map(|word| match word {
            "*" => Part::One,
            "#" => Part::Many,
            _ => Part::Word(word),
        })
        .filter(move |part| {
            let again = after_many && *part == Part::Many;
            after_many = *part == Part::Many;
            !again
        })
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    fn trie(patterns: &[&str]) -> Trie {
        let mut trie = Trie::default();
        for (number, pattern) in patterns.iter().enumerate() {
            trie.bind(Destination::Queue(number as u64), pattern);
        }
        trie
    }

    fn routed(trie: &Trie, key: &str) -> Vec<u64> {
        let mut found = BTreeSet::new();
        trie.route(key, &mut found, &mut usize::MAX.clone());
        let queue = |destination| match destination {
            Destination::Queue(id) | Destination::Exchange(id) => id,
        };
        found.into_iter().map(queue).collect()
    }

    #[test]
    fn a_star_is_one_word_and_a_hash_any_number() {
        let trie = trie(&["a.*.c", "a.#", "#.c", "#", "*", "a.#.c", ""]);
        assert_eq!(routed(&trie, "a.b.c"), [0, 1, 2, 3, 5]);
        assert_eq!(routed(&trie, "a.c"), [1, 2, 3, 5]);
        assert_eq!(routed(&trie, "a"), [1, 3, 4]);
        assert_eq!(routed(&trie, "a.b.b.c"), [1, 2, 3, 5]);
        assert_eq!(routed(&trie, ""), [3, 6]);
        assert_eq!(routed(&trie, "."), [3]);
        assert_eq!(routed(&trie, "a..c"), [0, 1, 2, 3, 5]);
    }

    #[test]
    fn wildcards_in_a_routing_key_are_literal_words() {
        let trie = trie(&["a", "*", "#", "a.b"]);
        assert_eq!(routed(&trie, "*"), [1, 2]);
        assert_eq!(routed(&trie, "a.#"), [2]);
    }

    #[test]
    fn non_matching_bindings_are_not_visited() {
        let visited = |others: u32| {
            let mut trie = trie(&["order.*.paid", "order.#", "#.paid"]);
            for number in 0..others {
                let patterns = [
                    format!("other{number}.eu.paid"),
                    format!("order.other{number}.#"),
                    format!("order.*.other{number}"),
                    format!("#.other{number}"),
                    format!("*.other{number}.*"),
                ];
                for pattern in patterns {
                    trie.bind(Destination::Queue(1000 + u64::from(number)), &pattern);
                }
            }
            let mut found = BTreeSet::new();
            let mut budget = usize::MAX;
            trie.route("order.eu.paid", &mut found, &mut budget);
            assert_eq!(found.len(), 3);
            usize::MAX - budget
        };
        assert_eq!(visited(10), visited(10_000));
    }

    #[test]
    fn routing_cost_is_bounded_by_words_times_nodes() {
        let key = vec!["a"; 127].join(".");
        let patterns = [vec!["#"; 127].join("."), vec!["#.a"; 63].join("."), vec!["#.*"; 63].join("."), "#.b".into()];
        let mut trie = Trie::default();
        for pattern in &patterns {
            trie.bind(Destination::Queue(1), pattern);
        }
        let nodes = trie.nodes.len();
        assert!(nodes <= 2 + 2 * 126 + 1, "{nodes}");
        let mut budget = usize::MAX;
        trie.route(&key, &mut BTreeSet::new(), &mut budget);
        assert!(usize::MAX - budget <= 128 * nodes, "{budget}");
    }

    /// A naive implementation of topic matching, used to check the results of the trie.
    fn matches(pattern: &[&str], key: &[&str]) -> bool {
        match (pattern, key) {
            ([], []) => true,
            (["#", rest @ ..], _) => matches(rest, key) || !key.is_empty() && matches(pattern, &key[1..]),
            ([first, rest @ ..], [word, words @ ..]) => (*first == "*" || first == word) && matches(rest, words),
            _ => false,
        }
    }

    fn dotted(words: &'static [&'static str]) -> impl Strategy<Value = String> {
        prop::collection::vec(prop::sample::select(words), 0..7).prop_map(|words| words.join("."))
    }

    proptest! {
        #[test]
        fn the_index_agrees_with_a_naive_matcher(
            patterns in prop::collection::vec((dotted(&["a", "b", "", "*", "#", "#"]), 0u64..4), 0..40),
            unbound in prop::collection::vec(any::<prop::sample::Index>(), 0..30),
            keys in prop::collection::vec(dotted(&["a", "b", "c", ""]), 1..10),
        ) {
            let mut trie = Trie::default();
            let mut model = patterns;
            for (pattern, queue) in &model {
                trie.bind(Destination::Queue(*queue), pattern);
            }
            for index in unbound {
                if !model.is_empty() {
                    let (pattern, queue) = model.swap_remove(index.index(model.len()));
                    prop_assert!(trie.unbind(Destination::Queue(queue), &pattern));
                }
            }
            for key in keys {
                let key_words: Vec<&str> = words(&key).collect();
                let expected: BTreeSet<u64> = model
                    .iter()
                    .filter(|(pattern, _)| matches(&words(pattern).collect::<Vec<_>>(), &key_words))
                    .map(|(_, queue)| *queue)
                    .collect();
                prop_assert_eq!(routed(&trie, &key), expected.into_iter().collect::<Vec<_>>(), "{}", key);
            }
            for (pattern, queue) in &model {
                prop_assert!(!trie.unbind(Destination::Queue(queue + 100), pattern));
                prop_assert!(trie.unbind(Destination::Queue(*queue), pattern));
            }
            prop_assert!(trie.words.is_empty() && trie.edges.is_empty() && trie.node(ROOT).is_bare());
            prop_assert_eq!(trie.free.len() + 1, trie.nodes.len());
        }
    }
}
