//! Matches messages against an exchange's bindings.
//!
//! A [`Router`] indexes one exchange's bindings in memory, so that routing finds the matching bindings without scanning
//! all of them.

mod destination;
mod consistent_hash;
mod hash_key;
mod headers;
mod topic;

use std::collections::{BTreeMap, BTreeSet};

use crate::command::{Binding, DeclareExchange, ExchangeKind};
use consistent_hash::HashIndex;
use destination::{DestinationCounts, add_under, remove_under};
use hash_key::HashKey;
use headers::HeaderIndex;
use topic::Trie;

pub(crate) use consistent_hash::parse_weight;
pub(crate) use destination::Destination;
pub(crate) use headers::Headers;

/// An index of one exchange's bindings.
#[derive(Debug)]
pub struct Router(Table);

#[derive(Debug)]
enum Table {
    Direct(BTreeMap<String, DestinationCounts>),
    Topic(Trie),
    Fanout(DestinationCounts),
    Headers(HeaderIndex),
    ConsistentHash(HashKey, HashIndex),
}

impl Router {
    /// Creates a router with no bindings.
    pub fn new(exchange: &DeclareExchange) -> Router {
        let table = match exchange.kind() {
            ExchangeKind::Direct => Table::Direct(BTreeMap::new()),
            ExchangeKind::Topic => Table::Topic(Trie::default()),
            ExchangeKind::Fanout => Table::Fanout(DestinationCounts::default()),
            ExchangeKind::Headers => Table::Headers(HeaderIndex::default()),
            ExchangeKind::ConsistentHash => Table::ConsistentHash(HashKey::new(exchange), HashIndex::default()),
        };
        Router(table)
    }

    /// Adds the binding with the given ID. IDs increase in creation order.
    ///
    /// The exchange type determines whether the routing key or the headers are used for matching. Two bindings are
    /// counted separately even if they differ only in an argument that the exchange type ignores.
    pub fn bind(&mut self, id: u64, destination: Destination, binding: &Binding) {
        let routing_key = binding.routing_key.as_str();
        match &mut self.0 {
            Table::Direct(keys) => add_under(keys, routing_key, destination),
            Table::Topic(trie) => trie.bind(destination, routing_key),
            Table::Fanout(bound) => bound.add(destination),
            Table::Headers(index) => index.bind(destination, binding.into(), binding.match_any),
            Table::ConsistentHash(_, index) => {
                index.set(id, destination, &binding.destination, parse_weight(routing_key));
            }
        }
    }

    /// Removes a binding if it exists. Other bindings to the same destination are not affected.
    pub fn unbind(&mut self, id: u64, destination: Destination, binding: &Binding) {
        let routing_key = binding.routing_key.as_str();
        match &mut self.0 {
            Table::Direct(keys) => remove_under(keys, routing_key, destination),
            Table::Topic(trie) => trie.unbind(destination, routing_key),
            Table::Fanout(bound) => bound.remove(destination),
            Table::Headers(index) => index.unbind(destination, binding.into(), binding.match_any),
            Table::ConsistentHash(_, index) => {
                index.set(id, destination, &binding.destination, None);
                true
            }
        };
    }

    /// Returns whether anything but the routing key can decide where a message goes.
    pub fn examines_content(&self) -> bool {
        match &self.0 {
            Table::Direct(_) | Table::Topic(_) | Table::Fanout(_) => false,
            Table::Headers(_) => true,
            Table::ConsistentHash(key, _) => !matches!(key, HashKey::RoutingKey),
        }
    }

    /// Finds the destinations that match a routing key and headers, and adds them to `found`.
    ///
    /// The cost of matching is subtracted from `budget`. If the budget reaches 0, routing stops and `found` may be
    /// incomplete.
    pub fn route(
        &self,
        routing_key: &str,
        headers: Headers<'_>,
        found: &mut BTreeSet<Destination>,
        budget: &mut usize,
    ) {
        match &self.0 {
            Table::Direct(keys) => {
                if let Some(bound) = keys.get(routing_key) {
                    bound.add_to(found, budget);
                }
            }
            Table::Topic(trie) => trie.route(routing_key, found, budget),
            Table::Fanout(bound) => bound.add_to(found, budget),
            Table::Headers(index) => index.route(headers, found, budget),
            Table::ConsistentHash(key, index) => {
                found.extend(index.route(key.extract(routing_key, headers.content).unwrap_or_default(), budget));
            }
        }
    }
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

    fn router_of(kind: ExchangeKind) -> Router {
        Router::new(&DeclareExchange { kind: kind.into(), ..DeclareExchange::default() })
    }

    fn rule(key: &str, headers: &BTreeMap<String, String>, match_any: bool) -> Binding {
        Binding { routing_key: key.to_owned(), headers: headers.clone(), match_any, ..Binding::default() }
    }

    fn routed(router: &Router, key: &str, pairs: &[(&str, &str)]) -> Vec<Destination> {
        let mut found = BTreeSet::new();
        router.route(key, Headers::from_texts(&headers(pairs)), &mut found, &mut usize::MAX.clone());
        found.into_iter().collect()
    }

    #[test]
    fn direct_requires_an_equal_key() {
        let mut router = router_of(ExchangeKind::Direct);
        router.bind(0, Q1, &rule("a", &headers(&[]), false));
        router.bind(0, E1, &rule("a", &headers(&[]), false));
        router.bind(0, Q2, &rule("a.#", &headers(&[]), false));
        assert_eq!(routed(&router, "a", &[]), [Q1, E1]);
        assert_eq!(routed(&router, "a.b", &[]), []);
        assert_eq!(routed(&router, "a.#", &[]), [Q2]);
    }

    #[test]
    fn fanout_matches_every_binding() {
        let mut router = router_of(ExchangeKind::Fanout);
        router.bind(0, Q1, &rule("a", &headers(&[]), false));
        router.bind(0, E1, &rule("b", &headers(&[("c", "d")]), true));
        assert_eq!(routed(&router, "x", &[]), [Q1, E1]);
    }

    #[test]
    fn headers_with_an_x_prefix_are_matched() {
        let mut router = router_of(ExchangeKind::Headers);
        router.bind(0, Q1, &rule("", &headers(&[("x-kind", "pdf")]), false));
        assert_eq!(routed(&router, "", &[("x-kind", "pdf")]), [Q1]);
        assert_eq!(routed(&router, "", &[("x-kind", "zip")]), []);
    }

    /// Generates a binding as a tuple of routing key, headers, `match_any` and queue ID.
    fn binding() -> impl Strategy<Value = (String, BTreeMap<String, String>, bool, u64)> {
        let key = prop::collection::vec(prop_oneof!["[ab]", Just("*".to_owned()), Just("#".to_owned())], 0..4);
        let headers = prop::collection::btree_map("[a-d]", "[12]", 0..4);
        (key.prop_map(|words| words.join(".")), headers, any::<bool>(), 0_u64..5)
    }

    proptest! {
        /// The routing cost must not depend on earlier binds and unbinds, because a restarted replica rebuilds its
        /// index from the current bindings only.
        #[test]
        fn routing_cost_depends_only_on_the_bindings(
            bound in prop::collection::vec(binding(), 0..30),
            unbound in prop::collection::vec(binding(), 0..30),
            messages in prop::collection::vec(binding(), 1..10),
        ) {
            for kind in [ExchangeKind::Direct, ExchangeKind::Topic, ExchangeKind::Fanout, ExchangeKind::Headers] {
                let mut router = router_of(kind);
                let mut other = router_of(kind);
                for (key, headers, match_any, queue) in unbound.iter().chain(&bound) {
                    router.bind(0, Destination::Queue(*queue), &rule(key, headers, *match_any));
                }
                for (key, headers, match_any, queue) in &unbound {
                    router.unbind(0, Destination::Queue(*queue), &rule(key, headers, *match_any));
                }
                for (key, headers, match_any, queue) in bound.iter().rev() {
                    other.bind(0, Destination::Queue(*queue), &rule(key, headers, *match_any));
                }
                for (key, headers, ..) in &messages {
                    let route = |router: &Router| {
                        let mut found = BTreeSet::new();
                        let mut budget = 1_000_000;
                        router.route(key, Headers::from_texts(headers), &mut found, &mut budget);
                        (found, budget)
                    };
                    prop_assert_eq!(route(&router), route(&other), "{:?}", kind);
                }
            }
        }
    }

    #[test]
    fn routing_extends_the_result_set() {
        let mut router = router_of(ExchangeKind::Fanout);
        router.bind(0, Q1, &rule("", &headers(&[]), false));
        let mut found = BTreeSet::from([Q2]);
        router.route("", Headers::from_texts(&headers(&[])), &mut found, &mut usize::MAX.clone());
        assert_eq!(found, BTreeSet::from([Q1, Q2]));
    }

    #[test]
    fn unbinding_removes_one_binding_of_any_kind_and_leaves_the_others() {
        let kinds = [ExchangeKind::Direct, ExchangeKind::Topic, ExchangeKind::Fanout, ExchangeKind::Headers];
        let first = headers(&[("a", "1")]);
        let second = headers(&[("a", "1"), ("b", "2")]);
        for kind in kinds {
            for match_any in [false, true] {
                let mut router = router_of(kind);
                router.bind(0, Q1, &rule("a", &first, match_any));
                router.bind(0, Q1, &rule("a", &second, match_any));
                router.bind(0, Q2, &rule("a", &first, match_any));
                let message = [("a", "1"), ("b", "2")];
                assert_eq!(routed(&router, "a", &message), [Q1, Q2], "{kind:?}");
                router.unbind(0, Q1, &rule("a", &first, match_any));
                assert_eq!(routed(&router, "a", &message), [Q1, Q2], "{kind:?}");
                router.unbind(0, Q1, &rule("a", &second, match_any));
                assert_eq!(routed(&router, "a", &message), [Q2], "{kind:?}");
                router.unbind(0, Q1, &rule("a", &second, match_any));
                assert_eq!(routed(&router, "a", &message), [Q2], "{kind:?}");
                router.unbind(0, Q2, &rule("a", &first, match_any));
                assert_eq!(routed(&router, "a", &message), [], "{kind:?}");
            }
        }
    }
}
