//! The bindings of a headers exchange.
//!
//! A binding lists headers, and requires a message to match either all or any of them. A match-all binding without
//! headers matches every message, and a match-any binding without headers matches none. If a binding specifies a
//! header's type, the message's header must have that type too, except that [`HeaderType::Void`] matches any value.
//!
//! Match-all bindings are stored in a trie, keyed by their headers in name order, so routing visits only the paths that
//! the message's headers match. The cost depends only on the current bindings, not on their insertion order or on
//! removed bindings. This matters because all replicas must agree on whether a message is too expensive to route.

use std::collections::{BTreeMap, BTreeSet};

use super::destination::{Destination, DestinationCounts, add_under, charge, remove_under};
use crate::command::{Binding, Content, HeaderType};

const ANY_TYPE: i32 = HeaderType::Unspecified as i32;
const TEXT: i32 = HeaderType::Text as i32;
const ANY_VALUE: i32 = HeaderType::Void as i32;

/// The headers of a message, or the headers that a binding requires.
#[derive(Debug, Clone, Copy)]
pub struct Headers<'a> {
    texts: &'a BTreeMap<String, String>,
    types: &'a BTreeMap<String, i32>,
    /// The message that the headers belong to, for exchanges that hash one of its properties.
    pub(super) content: Option<&'a Content>,
}

impl<'a> Headers<'a> {
    /// An empty set of headers.
    pub const NONE: Headers<'static> = Headers { texts: &BTreeMap::new(), types: &BTreeMap::new(), content: None };

    #[cfg(test)]
    pub fn from_texts(texts: &'a BTreeMap<String, String>) -> Headers<'a> {
        Headers { texts, ..Headers::NONE }
    }

    /// Returns a binding's conditions, sorted by header name.
    fn conditions(self) -> Vec<HeaderCondition> {
        let asked = |(name, text): (&String, &String)| {
            let kind = self.types.get(name).copied().unwrap_or(ANY_TYPE);
            HeaderCondition {
                name: name.clone(),
                text: if kind == ANY_VALUE { String::new() } else { text.clone() },
                kind,
            }
        };
        self.texts.iter().map(asked).collect()
    }

    /// Returns the entries in `values` that match a message header. `name` is the header's name and `text` is its
    /// value.
    fn matching<'b, T>(
        self,
        name: &str,
        text: &str,
        values: &'b ByValue<T>,
    ) -> impl Iterator<Item = &'b T> + use<'b, T> {
        let kind = self.types.get(name).copied().filter(|kind| *kind != ANY_TYPE).unwrap_or(TEXT);
        // Skip headers of type void here, because the `ANY_VALUE` lookup below already finds their entries.
        let by_type = values.get(text, kind).filter(|_| kind != ANY_VALUE);
        [values.get(text, ANY_TYPE), by_type, values.get("", ANY_VALUE)].into_iter().flatten()
    }
}

impl<'a> From<&'a Content> for Headers<'a> {
    fn from(content: &'a Content) -> Headers<'a> {
        Headers { texts: &content.headers, types: &content.header_types, content: Some(content) }
    }
}

impl<'a> From<&'a Binding> for Headers<'a> {
    fn from(binding: &'a Binding) -> Headers<'a> {
        Headers { texts: &binding.headers, types: &binding.header_types, content: None }
    }
}

/// A condition that a header must satisfy for a binding to match.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct HeaderCondition {
    name: String,
    text: String,
    kind: i32,
}

/// An index of bindings by their header conditions.
#[derive(Debug, Default)]
pub(super) struct HeaderIndex {
    /// The trie of match-all bindings.
    all: Node,
    /// The match-any bindings, indexed under each of their headers.
    any: ByName<DestinationCounts>,
    /// The match-any bindings, keyed by their full list of conditions. This map is needed to remove a binding, because
    /// the `any` index does not record which conditions belong to the same binding.
    any_whole: BTreeMap<Vec<HeaderCondition>, DestinationCounts>,
}

/// A node in the trie of match-all bindings.
#[derive(Debug, Default)]
struct Node {
    /// The bindings whose conditions are exactly those on the path from the root to this node.
    bound: DestinationCounts,
    /// The child nodes, keyed by the next header condition. Conditions along a path are sorted by header name.
    next: ByName<Node>,
}

impl HeaderIndex {
    pub fn bind(&mut self, destination: Destination, headers: Headers<'_>, match_any: bool) {
        let asked = headers.conditions();
        if match_any {
            add_under(&mut self.any_whole, &asked, destination);
            asked.iter().for_each(|asked| self.any.get_or_insert(asked).add(destination));
            return;
        }
        let end = asked.iter().fold(&mut self.all, |node, asked| node.next.get_or_insert(asked));
        end.bound.add(destination);
    }

    /// Removes a binding. Returns whether it existed.
    pub fn unbind(&mut self, destination: Destination, headers: Headers<'_>, match_any: bool) -> bool {
        let asked = headers.conditions();
        if !match_any {
            return self.all.unbind(destination, &asked);
        }
        let removed = remove_under(&mut self.any_whole, &asked, destination);
        if removed {
            for asked in &asked {
                self.any.change(asked, |bound| {
                    bound.remove(destination);
                    bound.is_empty()
                });
            }
        }
        removed
    }

    /// Adds the matching destinations to `found`. Each header lookup decrements `budget`. If the budget reaches 0,
    /// `found` may be incomplete.
    pub fn route(&self, message: Headers<'_>, found: &mut BTreeSet<Destination>, budget: &mut usize) {
        let texts = message.texts;
        for (name, text) in texts {
            if let Some(values) = self.any.0.get(name) {
                message.matching(name, text, values).for_each(|bound| bound.add_to(found, budget));
            }
        }
        let mut reached = vec![&self.all];
        while let Some(Node { bound, next: ByName(names) }) = reached.pop() {
            bound.add_to(found, budget);
            // Iterate over the smaller map and look up each header name in the larger one.
            if !charge(budget, names.len().min(texts.len())) {
                return;
            }
            if names.len() < texts.len() {
                let common = names.iter().filter_map(|(name, values)| Some((name, texts.get(name)?, values)));
                reached.extend(common.flat_map(|(name, text, values)| message.matching(name, text, values)));
            } else {
                let common = texts.iter().filter_map(|(name, text)| Some((name, text, names.get(name)?)));
                reached.extend(common.flat_map(|(name, text, values)| message.matching(name, text, values)));
            }
        }
    }
}

impl Node {
    fn unbind(&mut self, destination: Destination, asked: &[HeaderCondition]) -> bool {
        let Some((first, others)) = asked.split_first() else { return self.bound.remove(destination) };
        let mut removed = false;
        self.next.change(first, |node| {
            removed = node.unbind(destination, others);
            node.bound.is_empty() && node.next.0.is_empty()
        });
        removed
    }
}

/// A nested map that is keyed first by header name, and then by header value and type.
#[derive(Debug, Default)]
struct ByName<T>(BTreeMap<String, ByValue<T>>);

/// A map keyed by header value and then by type. A value almost always has a single type.
#[derive(Debug, Default)]
struct ByValue<T>(BTreeMap<String, Vec<(i32, T)>>);

impl<T> ByValue<T> {
    fn get(&self, text: &str, kind: i32) -> Option<&T> {
        self.0.get(text)?.iter().find(|(of, _)| *of == kind).map(|(_, thing)| thing)
    }
}

impl<T: Default> ByName<T> {
    fn get_or_insert(&mut self, asked: &HeaderCondition) -> &mut T {
        let types = self.0.entry(asked.name.clone()).or_default().0.entry(asked.text.clone()).or_default();
        let place = types.iter().position(|(kind, _)| *kind == asked.kind).unwrap_or_else(|| {
            types.reserve_exact(1);
            types.push((asked.kind, T::default()));
            types.len() - 1
        });
        &mut types[place].1
    }

    /// Applies `change` to a condition's entry, and removes the entry if `change` returns `true`.
    fn change(&mut self, asked: &HeaderCondition, change: impl FnOnce(&mut T) -> bool) {
        let Some(ByValue(values)) = self.0.get_mut(&asked.name) else { return };
        let Some(types) = values.get_mut(&asked.text) else { return };
        let Some(place) = types.iter().position(|(kind, _)| *kind == asked.kind) else { return };
        if change(&mut types[place].1) {
            types.swap_remove(place);
        }
        if types.is_empty() {
            values.remove(&asked.text);
        }
        if values.is_empty() {
            self.0.remove(&asked.name);
        }
    }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    type Bound = (BTreeMap<String, String>, bool, u64);

    fn headers(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn routed(index: &HeaderIndex, message: &BTreeMap<String, String>) -> BTreeSet<Destination> {
        let mut found = BTreeSet::new();
        index.route(Headers::from_texts(message), &mut found, &mut usize::MAX.clone());
        found
    }

    /// Matches headers naively. This is the reference implementation against which the index is tested.
    fn matches((asked, match_any, _): &Bound, message: &BTreeMap<String, String>) -> bool {
        let mut equal = asked.iter().map(|(name, value)| message.get(name) == Some(value));
        if *match_any { equal.any(|equal| equal) } else { equal.all(|equal| equal) }
    }

    #[test]
    fn an_empty_binding_matches_always_in_all_mode_and_never_in_any_mode() {
        let mut index = HeaderIndex::default();
        index.bind(Destination::Queue(1), Headers::from_texts(&headers(&[])), false);
        index.bind(Destination::Queue(2), Headers::from_texts(&headers(&[])), true);
        for message in [headers(&[]), headers(&[("a", "1")])] {
            assert_eq!(routed(&index, &message), BTreeSet::from([Destination::Queue(1)]));
        }
        assert!(index.unbind(Destination::Queue(2), Headers::from_texts(&headers(&[])), true));
        assert!(!index.unbind(Destination::Queue(2), Headers::from_texts(&headers(&[])), true));
    }

    #[test]
    fn routing_does_not_scan_all_bindings_that_share_a_header() {
        let mut index = HeaderIndex::default();
        for number in 0..1000 {
            for shared in ["a", "c"] {
                let asked = headers(&[(shared, "1"), ("b", &number.to_string())]);
                index.bind(Destination::Queue(number), Headers::from_texts(&asked), false);
            }
        }
        for shared in ["a", "c"] {
            let mut found = BTreeSet::new();
            let mut budget = 10;
            index.route(Headers::from_texts(&headers(&[(shared, "1"), ("b", "700")])), &mut found, &mut budget);
            assert_eq!(found, BTreeSet::from([Destination::Queue(700)]));
            assert!(budget > 0);
        }
    }

    #[test]
    fn removing_an_unknown_binding_changes_nothing() {
        let mut index = HeaderIndex::default();
        for match_any in [false, true] {
            index.bind(Destination::Queue(1), Headers::from_texts(&headers(&[("a", "1"), ("b", "2")])), match_any);
            for other in [headers(&[]), headers(&[("a", "1")]), headers(&[("a", "1"), ("c", "3")])] {
                assert!(!index.unbind(Destination::Queue(1), Headers::from_texts(&other), match_any));
            }
            let both = headers(&[("a", "1"), ("b", "2")]);
            assert!(!index.unbind(Destination::Queue(2), Headers::from_texts(&both), match_any));
            assert_eq!(routed(&index, &both), BTreeSet::from([Destination::Queue(1)]));
            for alone in [headers(&[("a", "1")]), headers(&[("b", "2")])] {
                assert_eq!(!routed(&index, &alone).is_empty(), match_any);
            }
            assert!(index.unbind(Destination::Queue(1), Headers::from_texts(&both), match_any));
            assert_eq!(routed(&index, &both), BTreeSet::new());
        }
    }

    fn some_headers() -> impl Strategy<Value = BTreeMap<String, String>> {
        prop::collection::btree_map("[a-d]", "[12]", 0..4)
    }

    proptest! {
        #[test]
        fn the_index_agrees_with_a_naive_matcher(
            bound in prop::collection::vec((some_headers(), any::<bool>(), 0u64..5), 0..40),
            unbound in prop::collection::vec(any::<prop::sample::Index>(), 0..30),
            messages in prop::collection::vec(some_headers(), 1..10),
        ) {
            let mut index = HeaderIndex::default();
            let mut model = bound;
            for (asked, match_any, queue) in &model {
                index.bind(Destination::Queue(*queue), Headers::from_texts(asked), *match_any);
            }
            for place in unbound {
                if !model.is_empty() {
                    let (asked, match_any, queue) = model.swap_remove(place.index(model.len()));
                    prop_assert!(index.unbind(Destination::Queue(queue), Headers::from_texts(&asked), match_any));
                }
            }
            for message in messages {
                let matching = model.iter().filter(|bound| matches(bound, &message));
                let expected: BTreeSet<_> = matching.map(|(.., queue)| Destination::Queue(*queue)).collect();
                prop_assert_eq!(routed(&index, &message), expected, "{:?}", message);
            }
            for (asked, match_any, queue) in &model {
                prop_assert!(!index.unbind(Destination::Queue(queue + 100), Headers::from_texts(asked), *match_any));
                prop_assert!(index.unbind(Destination::Queue(*queue), Headers::from_texts(asked), *match_any));
            }
            prop_assert!(index.all.bound.is_empty() && index.all.next.0.is_empty());
            prop_assert!(index.any.0.is_empty() && index.any_whole.is_empty());
        }
    }
}
