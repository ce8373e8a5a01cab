//! The bindings of a headers exchange.
//!
//! A binding asks for all of its headers or for any of them, with equal values. With no headers, the one that asks
//! for all matches every message, and the one that asks for any matches none. Where it names a type, the message's header must be of that
//! one, too; and where that is [`HeaderType::Void`], any value will do.
//!
//! Bindings that ask for all of some headers stand in a trie, by their headers in the order of the names: a message follows its own
//! headers and looks at nothing else. What that costs it depends on the bindings that there are, and not on the order in which they came,
//! nor on those that went: replicas refuse what costs too much, and must do so alike.

use std::collections::{BTreeMap, BTreeSet};

use super::{Destination, Tally, add_under, look, remove_under};
use crate::command::{Binding, Content, HeaderType};

const ANY_TYPE: i32 = HeaderType::Unspecified as i32;
const TEXT: i32 = HeaderType::Text as i32;
const ANY_VALUE: i32 = HeaderType::Void as i32;

/// Those of a message, or what a binding asks for.
#[derive(Debug, Clone, Copy)]
pub struct Headers<'a> {
    texts: &'a BTreeMap<String, String>,
    types: &'a BTreeMap<String, i32>,
}

impl<'a> Headers<'a> {
    /// Of a message that has none.
    pub const NONE: Headers<'static> = Headers { texts: &BTreeMap::new(), types: &BTreeMap::new() };

    #[cfg(test)]
    pub fn of_texts(texts: &'a BTreeMap<String, String>) -> Headers<'a> {
        Headers { texts, ..Headers::NONE }
    }

    /// Of a binding, in the order of their names.
    fn asked(self) -> Vec<Asked> {
        let asked = |(name, text): (&String, &String)| {
            let kind = self.types.get(name).copied().unwrap_or(ANY_TYPE);
            Asked { name: name.clone(), text: if kind == ANY_VALUE { String::new() } else { text.clone() }, kind }
        };
        self.texts.iter().map(asked).collect()
    }

    /// Of a message: what stands under the ways of asking for one of its headers that it answers.
    fn answered<'b, T>(
        self,
        name: &str,
        text: &str,
        values: &'b ByValue<T>,
    ) -> impl Iterator<Item = &'b T> + use<'b, T> {
        let kind = self.types.get(name).copied().filter(|kind| *kind != ANY_TYPE).unwrap_or(TEXT);
        // A header without a value is asked for by those who ask for any.
        let by_type = values.get(text, kind).filter(|_| kind != ANY_VALUE);
        [values.get(text, ANY_TYPE), by_type, values.get("", ANY_VALUE)].into_iter().flatten()
    }
}

impl<'a> From<&'a Content> for Headers<'a> {
    fn from(content: &'a Content) -> Headers<'a> {
        Headers { texts: &content.headers, types: &content.header_types }
    }
}

impl<'a> From<&'a Binding> for Headers<'a> {
    fn from(binding: &'a Binding) -> Headers<'a> {
        Headers { texts: &binding.headers, types: &binding.header_types }
    }
}

/// What a binding asks of one header.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Asked {
    name: String,
    text: String,
    kind: i32,
}

/// Bindings by what they ask for.
#[derive(Debug, Default)]
pub(super) struct HeaderIndex {
    /// Those that ask for all.
    all: Node,
    /// Those that ask for any, each under all of its headers.
    any: ByName<Tally>,
    /// Those that ask for any, whole: what stands under a header does not tell which other ones went with it.
    any_whole: BTreeMap<Vec<Asked>, Tally>,
}

/// The end of a way along some headers.
#[derive(Debug, Default)]
struct Node {
    /// What is bound with just these.
    bound: Tally,
    /// Ways that go on, by a header whose name comes later.
    next: ByName<Node>,
}

impl HeaderIndex {
    pub fn bind(&mut self, destination: Destination, headers: Headers<'_>, match_any: bool) {
        let asked = headers.asked();
        if match_any {
            add_under(&mut self.any_whole, &asked, destination);
            asked.iter().for_each(|asked| self.any.get_or_insert(asked).add(destination));
            return;
        }
        let end = asked.iter().fold(&mut self.all, |node, asked| node.next.get_or_insert(asked));
        end.bound.add(destination);
    }

    /// Whether there was such a binding.
    pub fn unbind(&mut self, destination: Destination, headers: Headers<'_>, match_any: bool) -> bool {
        let asked = headers.asked();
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

    /// Adds what matches to `found`: not all, perhaps, once `looks` is 0, from which each header is taken that is looked for.
    pub fn route(&self, message: Headers<'_>, found: &mut BTreeSet<Destination>, looks: &mut usize) {
        let texts = message.texts;
        for (name, text) in texts {
            if let Some(values) = self.any.0.get(name) {
                message.answered(name, text, values).for_each(|bound| bound.add_to(found, looks));
            }
        }
        let mut reached = vec![&self.all];
        while let Some(Node { bound, next: ByName(names) }) = reached.pop() {
            bound.add_to(found, looks);
            // Of the two, the one with fewer names is gone through.
            if !look(looks, names.len().min(texts.len())) {
                return;
            }
            if names.len() < texts.len() {
                let common = names.iter().filter_map(|(name, values)| Some((name, texts.get(name)?, values)));
                reached.extend(common.flat_map(|(name, text, values)| message.answered(name, text, values)));
            } else {
                let common = texts.iter().filter_map(|(name, text)| Some((name, text, names.get(name)?)));
                reached.extend(common.flat_map(|(name, text, values)| message.answered(name, text, values)));
            }
        }
    }
}

impl Node {
    fn unbind(&mut self, destination: Destination, asked: &[Asked]) -> bool {
        let Some((first, others)) = asked.split_first() else { return self.bound.remove(destination) };
        let mut removed = false;
        self.next.change(first, |node| {
            removed = node.unbind(destination, others);
            node.bound.is_empty() && node.next.0.is_empty()
        });
        removed
    }
}

/// Things by what is asked of a header.
#[derive(Debug, Default)]
struct ByName<T>(BTreeMap<String, ByValue<T>>);

/// By its text, and then by its type: of these there is one, nearly always.
#[derive(Debug, Default)]
struct ByValue<T>(BTreeMap<String, Vec<(i32, T)>>);

impl<T> ByValue<T> {
    fn get(&self, text: &str, kind: i32) -> Option<&T> {
        self.0.get(text)?.iter().find(|(of, _)| *of == kind).map(|(_, thing)| thing)
    }
}

impl<T: Default> ByName<T> {
    fn get_or_insert(&mut self, asked: &Asked) -> &mut T {
        let types = self.0.entry(asked.name.clone()).or_default().0.entry(asked.text.clone()).or_default();
        let place = types.iter().position(|(kind, _)| *kind == asked.kind).unwrap_or_else(|| {
            types.reserve_exact(1);
            types.push((asked.kind, T::default()));
            types.len() - 1
        });
        &mut types[place].1
    }

    /// Changes what stands there; the change says whether nothing is left.
    fn change(&mut self, asked: &Asked, change: impl FnOnce(&mut T) -> bool) {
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
        index.route(Headers::of_texts(message), &mut found, &mut usize::MAX.clone());
        found
    }

    /// By the definition.
    fn matches((asked, match_any, _): &Bound, message: &BTreeMap<String, String>) -> bool {
        let mut equal = asked.iter().map(|(name, value)| message.get(name) == Some(value));
        if *match_any { equal.any(|equal| equal) } else { equal.all(|equal| equal) }
    }

    #[test]
    fn no_headers_match_everything_if_all_are_asked_for_and_nothing_if_any() {
        let mut index = HeaderIndex::default();
        index.bind(Destination::Queue(1), Headers::of_texts(&headers(&[])), false);
        index.bind(Destination::Queue(2), Headers::of_texts(&headers(&[])), true);
        for message in [headers(&[]), headers(&[("a", "1")])] {
            assert_eq!(routed(&index, &message), BTreeSet::from([Destination::Queue(1)]));
        }
        assert!(index.unbind(Destination::Queue(2), Headers::of_texts(&headers(&[])), true));
        assert!(!index.unbind(Destination::Queue(2), Headers::of_texts(&headers(&[])), true));
    }

    #[test]
    fn a_message_does_not_look_at_all_bindings_that_share_one_of_its_headers() {
        let mut index = HeaderIndex::default();
        for number in 0..1000 {
            for shared in ["a", "c"] {
                let asked = headers(&[(shared, "1"), ("b", &number.to_string())]);
                index.bind(Destination::Queue(number), Headers::of_texts(&asked), false);
            }
        }
        for shared in ["a", "c"] {
            let (mut found, mut looks) = (BTreeSet::new(), 10);
            index.route(Headers::of_texts(&headers(&[(shared, "1"), ("b", "700")])), &mut found, &mut looks);
            assert_eq!(found, BTreeSet::from([Destination::Queue(700)]));
            assert!(looks > 0);
        }
    }

    #[test]
    fn unbinding_what_was_not_bound_removes_nothing() {
        let mut index = HeaderIndex::default();
        for match_any in [false, true] {
            index.bind(Destination::Queue(1), Headers::of_texts(&headers(&[("a", "1"), ("b", "2")])), match_any);
            for other in [headers(&[]), headers(&[("a", "1")]), headers(&[("a", "1"), ("c", "3")])] {
                assert!(!index.unbind(Destination::Queue(1), Headers::of_texts(&other), match_any));
            }
            let both = headers(&[("a", "1"), ("b", "2")]);
            assert!(!index.unbind(Destination::Queue(2), Headers::of_texts(&both), match_any));
            assert_eq!(routed(&index, &both), BTreeSet::from([Destination::Queue(1)]));
            for alone in [headers(&[("a", "1")]), headers(&[("b", "2")])] {
                assert_eq!(!routed(&index, &alone).is_empty(), match_any);
            }
            assert!(index.unbind(Destination::Queue(1), Headers::of_texts(&both), match_any));
            assert_eq!(routed(&index, &both), BTreeSet::new());
        }
    }

    fn some_headers() -> impl Strategy<Value = BTreeMap<String, String>> {
        prop::collection::btree_map("[a-d]", "[12]", 0..4)
    }

    proptest! {
        #[test]
        fn what_matches_is_what_the_definition_says(
            bound in prop::collection::vec((some_headers(), any::<bool>(), 0u64..5), 0..40),
            unbound in prop::collection::vec(any::<prop::sample::Index>(), 0..30),
            messages in prop::collection::vec(some_headers(), 1..10),
        ) {
            let mut index = HeaderIndex::default();
            let mut model = bound;
            for (asked, match_any, queue) in &model {
                index.bind(Destination::Queue(*queue), Headers::of_texts(asked), *match_any);
            }
            for place in unbound {
                if !model.is_empty() {
                    let (asked, match_any, queue) = model.swap_remove(place.index(model.len()));
                    prop_assert!(index.unbind(Destination::Queue(queue), Headers::of_texts(&asked), match_any));
                }
            }
            for message in messages {
                let matching = model.iter().filter(|bound| matches(bound, &message));
                let expected: BTreeSet<_> = matching.map(|(.., queue)| Destination::Queue(*queue)).collect();
                prop_assert_eq!(routed(&index, &message), expected, "{:?}", message);
            }
            for (asked, match_any, queue) in &model {
                prop_assert!(!index.unbind(Destination::Queue(queue + 100), Headers::of_texts(asked), *match_any));
                prop_assert!(index.unbind(Destination::Queue(*queue), Headers::of_texts(asked), *match_any));
            }
            prop_assert!(index.all.bound.is_empty() && index.all.next.0.is_empty());
            prop_assert!(index.any.0.is_empty() && index.any_whole.is_empty());
        }
    }
}
