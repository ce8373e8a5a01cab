//! Where the messages of an exchange go.
//!
//! A [`Router`] holds one exchange's bindings in memory, in the form in which a message finds the matching ones
//! without looking at the others.

mod headers;
mod topic;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use crate::command::ExchangeKind;

use headers::HeaderIndex;
pub use headers::Headers;
use topic::Trie;

/// What a binding leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// The queue with this id.
    Queue(u64),
    /// The exchange with this id.
    Exchange(u64),
}

/// One exchange's bindings.
#[derive(Debug)]
pub struct Router(Table);

#[derive(Debug)]
enum Table {
    Direct(BTreeMap<String, Tally>),
    Topic(Trie),
    Fanout(Tally),
    Headers(HeaderIndex),
}

impl Router {
    /// An exchange without bindings.
    pub fn new(kind: ExchangeKind) -> Router {
        let table = match kind {
            ExchangeKind::Direct => Table::Direct(BTreeMap::new()),
            ExchangeKind::Topic => Table::Topic(Trie::default()),
            ExchangeKind::Fanout => Table::Fanout(Tally::default()),
            ExchangeKind::Headers => Table::Headers(HeaderIndex::default()),
        };
        Router(table)
    }

    /// Adds a binding. One that is added twice has to be removed twice.
    ///
    /// The exchange's kind decides which of key and headers counts; bindings that differ only in what does not are
    /// still two.
    pub fn bind(&mut self, destination: Destination, routing_key: &str, headers: Headers<'_>, match_any: bool) {
        match &mut self.0 {
            Table::Direct(keys) => add_under(keys, routing_key, destination),
            Table::Topic(trie) => trie.bind(destination, routing_key),
            Table::Fanout(bound) => bound.add(destination),
            Table::Headers(index) => index.bind(destination, headers, match_any),
        }
    }

    /// Removes a binding, and no other that leads to the same destination. Does nothing if it does not exist.
    pub fn unbind(&mut self, destination: Destination, routing_key: &str, headers: Headers<'_>, match_any: bool) {
        match &mut self.0 {
            Table::Direct(keys) => remove_under(keys, routing_key, destination),
            Table::Topic(trie) => trie.unbind(destination, routing_key),
            Table::Fanout(bound) => bound.remove(destination),
            Table::Headers(index) => index.unbind(destination, headers, match_any),
        };
    }

    /// Adds to `found` where a message with this key and these headers goes. `looks` is what that may cost, and counts down: it
    /// ends at 0, and what is found then is not all.
    pub fn route(&self, routing_key: &str, headers: Headers<'_>, found: &mut BTreeSet<Destination>, looks: &mut usize) {
        match &self.0 {
            Table::Direct(keys) => {
                if let Some(bound) = keys.get(routing_key) {
                    bound.add_to(found, looks);
                }
            }
            Table::Topic(trie) => trie.route(routing_key, found, looks),
            Table::Fanout(bound) => bound.add_to(found, looks),
            Table::Headers(index) => index.route(headers, found, looks),
        }
    }
}

/// Destinations, and how many bindings lead to each.
#[derive(Debug, Default)]
struct Tally(BTreeMap<Destination, u32>);

impl Tally {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add(&mut self, destination: Destination) {
        *self.0.entry(destination).or_default() += 1;
    }

    /// Takes one back; whether there was one.
    fn remove(&mut self, destination: Destination) -> bool {
        let Some(count) = self.0.get_mut(&destination) else {
            return false;
        };
        *count -= 1;
        if *count == 0 {
            self.0.remove(&destination);
        }
        true
    }

    fn add_to(&self, found: &mut BTreeSet<Destination>, looks: &mut usize) {
        found.extend(self.0.keys().take(*looks));
        look(looks, self.0.len());
    }
}

/// Takes from what routing may cost; whether something is left.
fn look(looks: &mut usize, count: usize) -> bool {
    *looks = looks.saturating_sub(count);
    *looks > 0
}

fn add_under<Q, K>(bindings: &mut BTreeMap<K, Tally>, key: &Q, destination: Destination)
where
    Q: ToOwned<Owned = K> + Ord + ?Sized,
    K: Borrow<Q> + Ord,
{
    match bindings.get_mut(key) {
        Some(bound) => bound.add(destination),
        None => bindings.entry(key.to_owned()).or_default().add(destination),
    }
}

/// Whether there was one.
fn remove_under<Q, K>(bindings: &mut BTreeMap<K, Tally>, key: &Q, destination: Destination) -> bool
where
    Q: Ord + ?Sized,
    K: Borrow<Q> + Ord,
{
    let Some(bound) = bindings.get_mut(key) else {
        return false;
    };
    let removed = bound.remove(destination);
    if bound.is_empty() {
        bindings.remove(key);
    }
    removed
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const Q1: Destination = Destination::Queue(1);
    const Q2: Destination = Destination::Queue(2);
    const E1: Destination = Destination::Exchange(1);

    fn headers(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn routed(router: &Router, key: &str, pairs: &[(&str, &str)]) -> Vec<Destination> {
        let mut found = BTreeSet::new();
        router.route(key, Headers::of_texts(&headers(pairs)), &mut found, &mut usize::MAX.clone());
        found.into_iter().collect()
    }

    #[test]
    fn direct_asks_for_an_equal_key() {
        let mut router = Router::new(ExchangeKind::Direct);
        router.bind(Q1, "a", Headers::of_texts(&headers(&[])), false);
        router.bind(E1, "a", Headers::of_texts(&headers(&[])), false);
        router.bind(Q2, "a.#", Headers::of_texts(&headers(&[])), false);
        assert_eq!(routed(&router, "a", &[]), [Q1, E1]);
        assert_eq!(routed(&router, "a.b", &[]), []);
        assert_eq!(routed(&router, "a.#", &[]), [Q2]);
    }

    #[test]
    fn fanout_takes_every_binding() {
        let mut router = Router::new(ExchangeKind::Fanout);
        router.bind(Q1, "a", Headers::of_texts(&headers(&[])), false);
        router.bind(E1, "b", Headers::of_texts(&headers(&[("c", "d")])), true);
        assert_eq!(routed(&router, "x", &[]), [Q1, E1]);
    }

    #[test]
    fn headers_may_begin_with_anything() {
        let mut router = Router::new(ExchangeKind::Headers);
        router.bind(Q1, "", Headers::of_texts(&headers(&[("x-kind", "pdf")])), false);
        assert_eq!(routed(&router, "", &[("x-kind", "pdf")]), [Q1]);
        assert_eq!(routed(&router, "", &[("x-kind", "zip")]), []);
    }

    /// What may be said in a binding: a key, headers, whether any of them is enough, and a queue.
    fn binding() -> impl Strategy<Value = (String, BTreeMap<String, String>, bool, u64)> {
        let key = prop::collection::vec(prop_oneof!["[ab]", Just("*".to_owned()), Just("#".to_owned())], 0..4);
        let headers = prop::collection::btree_map("[a-d]", "[12]", 0..4);
        (key.prop_map(|words| words.join(".")), headers, any::<bool>(), 0_u64..5)
    }

    proptest! {
        /// Replicas that were started anew know the bindings that there are, and not their history.
        #[test]
        fn what_it_costs_to_route_depends_on_the_bindings_alone(
            bound in prop::collection::vec(binding(), 0..30),
            unbound in prop::collection::vec(binding(), 0..30),
            messages in prop::collection::vec(binding(), 1..10),
        ) {
            for kind in [ExchangeKind::Direct, ExchangeKind::Topic, ExchangeKind::Fanout, ExchangeKind::Headers] {
                let (mut router, mut other) = (Router::new(kind), Router::new(kind));
                for (key, headers, match_any, queue) in unbound.iter().chain(&bound) {
                    router.bind(Destination::Queue(*queue), key, Headers::of_texts(headers), *match_any);
                }
                for (key, headers, match_any, queue) in &unbound {
                    router.unbind(Destination::Queue(*queue), key, Headers::of_texts(headers), *match_any);
                }
                for (key, headers, match_any, queue) in bound.iter().rev() {
                    other.bind(Destination::Queue(*queue), key, Headers::of_texts(headers), *match_any);
                }
                for (key, headers, ..) in &messages {
                    let route = |router: &Router| {
                        let (mut found, mut looks) = (BTreeSet::new(), 1_000_000);
                        router.route(key, Headers::of_texts(headers), &mut found, &mut looks);
                        (found, looks)
                    };
                    prop_assert_eq!(route(&router), route(&other), "{:?}", kind);
                }
            }
        }
    }

    #[test]
    fn what_is_found_is_added() {
        let mut router = Router::new(ExchangeKind::Fanout);
        router.bind(Q1, "", Headers::of_texts(&headers(&[])), false);
        let mut found = BTreeSet::from([Q2]);
        router.route("", Headers::of_texts(&headers(&[])), &mut found, &mut usize::MAX.clone());
        assert_eq!(found, BTreeSet::from([Q1, Q2]));
    }

    #[test]
    fn unbinding_removes_one_binding_of_any_kind_and_leaves_the_others() {
        let kinds = [ExchangeKind::Direct, ExchangeKind::Topic, ExchangeKind::Fanout, ExchangeKind::Headers];
        let (first, second) = (headers(&[("a", "1")]), headers(&[("a", "1"), ("b", "2")]));
        for kind in kinds {
            for match_any in [false, true] {
                let mut router = Router::new(kind);
                router.bind(Q1, "a", Headers::of_texts(&first), match_any);
                router.bind(Q1, "a", Headers::of_texts(&second), match_any);
                router.bind(Q2, "a", Headers::of_texts(&first), match_any);
                let message = [("a", "1"), ("b", "2")];
                assert_eq!(routed(&router, "a", &message), [Q1, Q2], "{kind:?}");
                router.unbind(Q1, "a", Headers::of_texts(&first), match_any);
                assert_eq!(routed(&router, "a", &message), [Q1, Q2], "{kind:?}");
                router.unbind(Q1, "a", Headers::of_texts(&second), match_any);
                assert_eq!(routed(&router, "a", &message), [Q2], "{kind:?}");
                router.unbind(Q1, "a", Headers::of_texts(&second), match_any);
                assert_eq!(routed(&router, "a", &message), [Q2], "{kind:?}");
                router.unbind(Q2, "a", Headers::of_texts(&first), match_any);
                assert_eq!(routed(&router, "a", &message), [], "{kind:?}");
            }
        }
    }
}
