//! Loads the rows that lookups need into the block cache, so that the state machine does not wait for the disk.
//!
//! A [`Lookup`] needs the in-memory state, so it runs on the state machine's task, but as a *probe*: against a view of
//! the store in which a read fails unless it is cached. The reads that have failed are then repeated on a thread pool.
//! The next probe gets one step further, until one finds everything cached.
//!
//! Only the cache changes, so prefetching is optional. It is disabled on a single-threaded runtime. That keeps
//! simulations deterministic, although the contents of the cache are not.

mod pool;
mod sampler;

use std::collections::HashSet;
use std::sync::Arc;

use dwell_machine::{Command, Lookup, LookupKind, Machine};
use dwell_pools::Shares;
use dwell_storage::state::{CacheLoader, CacheMiss, StateStore};
use futures::future::join_all;

pub(crate) use self::pool::PrefetchPool;
use self::pool::USER_THREADS_MAX;
use self::sampler::Sampler;
use crate::runtime::blocking;
use crate::types::FairnessKey;

/// The maximum number of lookups that are probed together.
const WINDOW_LOOKUPS_MAX: usize = 32;
/// The maximum number of lookups in progress. One user can have half of them. The limit keeps probes from delaying log
/// entries, and the blocks of later lookups from evicting those of earlier ones.
const LOOKUPS_MAX: usize = 1024;
/// The maximum number of probes per lookup. It exceeds the longest usual chain of dependent reads.
const PROBES_MAX: usize = 8;

/// A lookup, and the reads that its probe could not serve from memory.
pub(crate) type Probed = (Lookup, Vec<CacheMiss>);

/// A handle that prefetches rows of one state store. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Prefetcher {
    pool: PrefetchPool,
    loader: CacheLoader,
    /// Each kind of lookup has its own share and sampler, so that a user's recalls do not affect their publishes.
    in_progress: Shares<(FairnessKey, LookupKind)>,
    samplers: Arc<[Sampler; LookupKind::COUNT]>,
}

/// The lookups that are worth probing.
#[derive(Default)]
pub(crate) struct Selection {
    lookups: Vec<Lookup>,
    /// By kind, whether `lookups` holds only a sample.
    is_sample: [bool; LookupKind::COUNT],
}

impl Selection {
    pub fn is_empty(&self) -> bool {
        self.lookups.is_empty()
    }
}

impl Prefetcher {
    pub fn new(pool: PrefetchPool, store: &StateStore) -> Prefetcher {
        Prefetcher {
            pool,
            loader: store.cache_loader(),
            in_progress: Shares::new(LOOKUPS_MAX),
            samplers: Arc::default(),
        }
    }

    /// Selects among the lookups of `commands`.
    pub fn select(&self, commands: &[&Command]) -> Selection {
        let mut is_sample = [false; LookupKind::COUNT];
        let mut lookups = Vec::new();
        for command in commands {
            lookups.extend(Lookup::of(command, |kind| {
                let is_selected = self.samplers[kind as usize].selects();
                is_sample[kind as usize] |= !is_selected;
                is_selected
            }));
        }
        if lookups.is_empty() || !blocking::has_threads() {
            return Selection::default();
        }
        Selection { lookups, is_sample }
    }

    /// Selects a single lookup, or nothing.
    pub fn select_one(&self, lookup: Lookup) -> Selection {
        let is_selected = blocking::has_threads() && self.samplers[lookup.kind() as usize].selects();
        Selection { lookups: Vec::from_iter(is_selected.then_some(lookup)), ..Selection::default() }
    }

    /// Prefetches the rows for a selection from `commands`, and returns whether any had to be loaded.
    ///
    /// `run_probe` must call [`probe`] with the current state, or return nothing if the replica has stopped.
    pub async fn prefetch<F: Future<Output = Vec<Probed>>>(
        &self,
        key: FairnessKey,
        selection: Selection,
        commands: &[&Command],
        run_probe: impl Fn(Vec<Lookup>) -> F,
    ) -> bool {
        let Selection { lookups, is_sample } = selection;
        if !self.load_all(key, lookups, &run_probe).await {
            return false;
        }

        // If a sample has missed the cache, so will the lookups that it stands for.
        let is_needed = |kind: LookupKind| is_sample[kind as usize] && self.samplers[kind as usize].is_cold();
        let mut remaining = Vec::new();
        for command in commands {
            remaining.extend(Lookup::of(command, is_needed));
        }
        self.load_all(key, remaining, &run_probe).await;
        true
    }

    async fn load_all<F: Future<Output = Vec<Probed>>>(
        &self,
        key: FairnessKey,
        mut lookups: Vec<Lookup>,
        run_probe: &impl Fn(Vec<Lookup>) -> F,
    ) -> bool {
        // With more threads than that, a window would have to wait for those of another.
        let window_count = lookups.len().div_ceil(WINDOW_LOOKUPS_MAX);
        let threads = (USER_THREADS_MAX / window_count.max(1)).max(1);

        let mut windows = Vec::new();
        while !lookups.is_empty() {
            let window = lookups.split_off(lookups.len().saturating_sub(WINDOW_LOOKUPS_MAX));
            windows.push(self.load_window(key, window, threads, run_probe));
        }
        join_all(windows).await.contains(&true)
    }

    async fn load_window<F: Future<Output = Vec<Probed>>>(
        &self,
        key: FairnessKey,
        mut lookups: Vec<Lookup>,
        threads: usize,
        run_probe: &impl Fn(Vec<Lookup>) -> F,
    ) -> bool {
        let Some(kind) = lookups.first().map(Lookup::kind) else { return false };
        let _share = self.in_progress.wait_for((key, kind), lookups.len()).await;

        // A read can miss again, because large values are never cached. Its lookup then gets no further.
        let mut loaded = HashSet::new();
        for round in 0..PROBES_MAX {
            let mut misses = HashSet::new();
            for (lookup, mut found) in run_probe(std::mem::take(&mut lookups)).await {
                if round == 0 {
                    self.samplers[lookup.kind() as usize].record(found.is_empty());
                }
                found.retain(|miss| !loaded.contains(miss));
                if !found.is_empty() {
                    lookups.push(lookup);
                    misses.extend(found);
                }
            }
            if lookups.is_empty() {
                break;
            }

            let mut loads = Vec::new();
            for miss in misses {
                loaded.insert(miss.clone());
                let loader = self.loader.clone();
                loads.push(move || loader.load(&miss));
            }
            self.pool.run_all(FairnessKey::named((key, kind)), loads, threads).await;
        }
        !loaded.is_empty()
    }
}

/// Runs lookups without reading from disk.
pub(crate) fn probe(machine: &Machine, store: &StateStore, lookups: Vec<Lookup>) -> Vec<Probed> {
    let probe_one = |lookup| {
        let cache = store.cache_probe();
        machine.look_up(&cache, &lookup);
        (lookup, cache.into_misses())
    };
    lookups.into_iter().map(probe_one).collect()
}
