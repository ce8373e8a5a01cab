//! The known node addresses and the presumed leader.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use dwell_proto::metadata;
use parking_lot::Mutex;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use crate::config::options::ClientOptions;

/// How long the client ignores leader hints that point to an address after failing to reach it. This is needed because
/// nodes keep reporting a dead leader until a new one is elected.
const FAILURE_COOLDOWN: Duration = Duration::from_millis(300);
/// The maximum number of discovered addresses to keep.
const LEARNED_MAX: usize = 32;

/// The node addresses and leader hint shared by all of a client's calls.
#[derive(Debug)]
pub(crate) struct Directory {
    follow_leader: bool,
    pin_cluster: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The configured addresses, followed by the discovered ones.
    addresses: Vec<String>,
    given: usize,
    /// The ID of the cluster that the discovered addresses belong to. `None` until a node has reported one.
    cluster_id: Option<AsciiMetadataValue>,
    leader: Option<String>,
    /// The latest leader hint. Unlike `leader`, it is kept if the address is unreachable.
    reported_leader: Option<String>,
    failed_at: HashMap<String, Instant>,
    /// Position in `addresses` to try next while no leader is known.
    next: usize,
}

impl Directory {
    /// Creates a directory from `addresses`, which must not be empty.
    pub(crate) fn new(addresses: Vec<String>, options: &ClientOptions) -> Directory {
        // Start at a random node to spread the load of clients that share an address list. Chance must not select the
        // cluster to pin.
        let next = if options.pin_cluster { 0 } else { rand::random_range(0..addresses.len().max(1)) };
        let given = addresses.len();
        let cluster_id = Default::default();
        let leader = Default::default();
        let failed_at = Default::default();
        let state = State { addresses, given, cluster_id, leader, reported_leader: None, failed_at, next };
        Directory { follow_leader: options.follow_leader, pin_cluster: options.pin_cluster, state: Mutex::new(state) }
    }

    /// Returns the address to try next. Uses the leader if it is known, and otherwise prefers an address that has not
    /// failed recently.
    pub(crate) fn choose(&self) -> String {
        let state = &mut *self.state.lock();
        if let Some(leader) = &state.leader {
            return leader.clone();
        }
        let count = state.addresses.len();
        for step in 0..count {
            let position = (state.next + step) % count;
            if state.failed_at.get(&state.addresses[position]).is_none_or(|at| at.elapsed() >= FAILURE_COOLDOWN) {
                state.next = position;
                break;
            }
        }
        state.addresses[state.next % count].clone()
    }

    /// Returns the address to use while there is no connection to the chosen one: a configured or connected address,
    /// preferably one that has not failed recently.
    pub(crate) fn fallback(&self, is_connected: impl Fn(&str) -> bool) -> String {
        let state = self.state.lock();
        let count = state.addresses.len();
        let rank = |position: &usize| {
            let address = state.addresses[*position].as_str();
            let must_connect = !is_connected(address);
            let has_failed = state.failed_at.get(address).is_some_and(|at| at.elapsed() < FAILURE_COOLDOWN);
            (must_connect && *position >= state.given, has_failed, must_connect)
        };
        let best = (0..count).map(|step| (state.next + step) % count).min_by_key(rank);
        state.addresses[best.unwrap_or_default()].clone()
    }

    /// Returns `true` if the user configured `address`.
    pub(crate) fn is_given(&self, address: &str) -> bool {
        let state = self.state.lock();
        state.addresses[..state.given].iter().any(|given| given == address)
    }

    /// Returns the latest leader hint, even if that address is unreachable.
    pub(crate) fn reported_leader(&self) -> Option<String> {
        self.state.lock().reported_leader.clone()
    }

    /// Returns all known addresses, the configured ones first.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.state.lock().addresses.clone()
    }

    /// Returns the configured addresses.
    pub(crate) fn given(&self) -> Vec<String> {
        let state = self.state.lock();
        state.addresses[..state.given].to_vec()
    }

    /// Returns the leader's address, or `None` if it is unknown or `follow_leader` is disabled.
    pub(crate) fn leader(&self) -> Option<String> {
        self.state.lock().leader.clone()
    }

    /// Records that `address` was unreachable or that its connection broke.
    pub(crate) fn unreachable(&self, address: &str) {
        let mut state = self.state.lock();
        state.failed_at.insert(address.to_owned(), Instant::now());
        state.skip(address);
    }

    /// Records that the node at `address` is temporarily unable to serve requests.
    pub(crate) fn not_ready(&self, address: &str) {
        self.state.lock().skip(address);
    }

    /// Records the cluster ID and the leader hint in a response's metadata, if any.
    pub(crate) fn observe(&self, response: &MetadataMap) {
        if let Some(cluster_id) = response.get(metadata::CLUSTER).and_then(|value| value.to_str().ok()) {
            self.learn_cluster(cluster_id);
        }
        if let Some(leader) = response.get(metadata::LEADER).and_then(|value| value.to_str().ok()) {
            self.learn_leader(leader);
        }
    }

    /// Records a leader address reported by a node, unless that address was recently unreachable.
    pub(crate) fn learn_leader(&self, leader: &str) {
        if !self.follow_leader || leader.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        if state.reported_leader.as_deref() != Some(leader) {
            state.reported_leader = Some(leader.to_owned());
        }
        if state.failed_at.get(leader).is_some_and(|at| at.elapsed() < FAILURE_COOLDOWN) {
            return;
        }
        if state.leader.as_deref() != Some(leader) {
            tracing::debug!(leader, "discovered leader");
            state.leader = Some(leader.to_owned());
        }
    }

    /// Returns the ID of the cluster that the node at `address` must belong to, because a former member that lost its
    /// data may have bootstrapped a new cluster there. Configured addresses are exempt unless the cluster is pinned.
    pub(crate) fn cluster_at(&self, address: &str) -> Option<AsciiMetadataValue> {
        if !self.pin_cluster && self.is_given(address) { None } else { self.state.lock().cluster_id.clone() }
    }

    /// Starts with the cluster ID that `other` knows, so that even the first call to a discovered address names it.
    pub(crate) fn inherit_cluster(&self, other: &Directory) {
        let cluster_id = other.state.lock().cluster_id.clone();
        self.state.lock().cluster_id = cluster_id;
    }

    /// Records the cluster ID that a node reported, unless it is empty.
    ///
    /// Discovered nodes reject calls for another cluster, so a different ID means that the cluster at a configured
    /// address was replaced. The addresses of the previous cluster are then discarded. A pinned ID never changes.
    pub(crate) fn learn_cluster(&self, cluster_id: &str) {
        let state = &mut *self.state.lock();
        if cluster_id.is_empty()
            || state.cluster_id.as_ref().is_some_and(|known| self.pin_cluster || known == cluster_id)
        {
            return;
        }
        let Ok(cluster_id) = AsciiMetadataValue::try_from(cluster_id) else { return };
        if state.cluster_id.replace(cluster_id).is_some() {
            state.addresses.truncate(state.given);
            state.leader = None;
            state.reported_leader = None;
        }
    }

    /// Replaces the discovered addresses with those of the cluster's current members.
    pub(crate) fn learn_members<'a>(&self, members: impl Iterator<Item = &'a str>) {
        if !self.follow_leader {
            return;
        }
        let mut state = self.state.lock();
        let given = state.given;
        state.addresses.truncate(given);
        for member in members.filter(|member| !member.is_empty()).take(LEARNED_MAX) {
            if !state.addresses.iter().any(|address| address == member) {
                state.addresses.push(member.to_owned());
            }
        }
        let State { addresses, failed_at, .. } = &mut *state;
        failed_at.retain(|address, _| addresses.contains(address));
    }
}

impl State {
    fn skip(&mut self, address: &str) {
        if self.leader.as_deref() == Some(address) {
            self.leader = None;
        }
        if self.addresses.get(self.next % self.addresses.len()).is_some_and(|next| next == address) {
            self.next = (self.next + 1) % self.addresses.len();
        }
        // Leader hints can add addresses to `failed_at` that are not in `addresses`. Remove those entries when they
        // expire, so that the map stays bounded.
        let State { addresses, failed_at, .. } = self;
        failed_at.retain(|address, at| addresses.contains(address) || at.elapsed() < FAILURE_COOLDOWN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory() -> Directory {
        Directory::new(vec!["a:1".into(), "b:1".into(), "c:1".into()], &ClientOptions::default())
    }

    #[test]
    fn the_leader_is_addressed_until_it_fails() {
        let directory = directory();
        directory.learn_leader("b:1");
        assert_eq!(directory.choose(), "b:1");
        directory.unreachable("b:1");
        assert_ne!(directory.choose(), "b:1");
    }

    #[test]
    fn leader_hint_is_ignored_for_a_recently_failed_address() {
        let directory = directory();
        directory.unreachable("b:1");
        directory.learn_leader("b:1");
        assert_eq!(directory.leader(), None);
        directory.learn_leader("c:1");
        assert_eq!(directory.leader().as_deref(), Some("c:1"));
    }

    #[test]
    fn nodes_that_cannot_serve_are_tried_in_turn() {
        let directory = directory();
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..3 {
            let address = directory.choose();
            directory.not_ready(&address);
            seen.insert(address);
        }
        assert_eq!(seen.len(), 3);
    }

    #[test]
    fn the_fallback_is_a_configured_or_connected_address() {
        let directory = Directory::new(vec!["seed:1".into()], &ClientOptions::default());
        directory.learn_members(["a:1", "b:1"].into_iter());
        directory.unreachable("seed:1");
        assert_eq!(directory.fallback(|_| false), "seed:1");
        assert_eq!(directory.fallback(|address| address == "b:1"), "b:1");
    }

    #[test]
    fn only_learned_addresses_are_tied_to_a_cluster() {
        let directory = directory();
        assert_eq!(directory.cluster_at("d:1"), None);
        directory.learn_cluster("one");
        directory.learn_cluster("");
        assert_eq!(directory.cluster_at("a:1"), None);
        assert_eq!(directory.cluster_at("d:1").unwrap(), "one");
    }

    #[test]
    fn the_cluster_at_the_first_address_is_pinned_for_every_address() {
        let addresses = (1..1000).map(|port| format!("a:{port}")).collect();
        let directory = Directory::new(addresses, &ClientOptions::default().pin_cluster(true));
        assert_eq!(directory.choose(), "a:1");
        directory.learn_cluster("one");
        directory.learn_cluster("two");
        assert_eq!(directory.cluster_at("a:2").unwrap(), "one");
    }

    #[test]
    fn the_addresses_of_a_replaced_cluster_are_discarded() {
        let directory = directory();
        directory.learn_cluster("one");
        directory.learn_members(["a:1", "d:1"].into_iter());
        directory.learn_leader("d:1");
        directory.learn_cluster("one");
        assert_eq!(directory.choose(), "d:1");
        directory.learn_cluster("two");
        assert_eq!((directory.leader(), directory.addresses().len()), (None, 3));
        assert_eq!(directory.cluster_at("d:1").unwrap(), "two");
    }

    #[test]
    fn an_address_is_chosen_even_if_all_have_failed() {
        let directory = directory();
        for address in directory.addresses() {
            directory.unreachable(&address);
        }
        assert!(directory.addresses().contains(&directory.choose()));
    }
}
