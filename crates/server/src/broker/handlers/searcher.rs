//! Runs a [`Search`] in paced steps, within a user's permissions.

use std::time::Duration;

use dwell_consensus::group::{Consistency, Group, ReadError};
use dwell_consensus::runtime::blocking;
use dwell_machine::{Filter, Search, SearchMatch, SearchPurpose, SearchStep, StoreError};
use dwell_pools::Share;
use tokio::time::Instant;

use crate::admission::principal::Principal;
use crate::admission::search_pacer::SearchPacer;
use crate::auth::{Caller, Requirement};
use crate::broker::context::CallContext;
use crate::broker::error::RequestError;

/// The time after which a batch ends, so that progress can be reported.
const BATCH_PERIOD: Duration = Duration::from_millis(100);
/// The number of matches after which a batch ends.
const BATCH_MATCHES: usize = 1000;
const DENIED_NAMES_MAX: usize = 20;

/// The use of a search, which determines the permissions that it needs.
#[derive(Clone, Copy)]
pub struct Purpose {
    pub kind: SearchPurpose,
    /// Whether a search for messages to change also needs the permission to browse them.
    pub probes_content: bool,
}

impl Purpose {
    fn requirements(self, queue: &str) -> impl Iterator<Item = Requirement<'_>> {
        let is_listing = matches!(self.kind, SearchPurpose::List(_));
        let recall = (!is_listing).then_some(Requirement::Recall(queue));
        recall.into_iter().chain((is_listing || self.probes_content).then_some(Requirement::Browse(queue)))
    }
}

/// The non-empty queues that the user may see, but not search.
#[derive(Default)]
pub struct Denied {
    pub count: u64,
    /// The first [`DENIED_NAMES_MAX`] names.
    pub names: Vec<String>,
}

impl Denied {
    /// Returns whether the user may search a queue, and records it if not.
    fn check(
        &mut self,
        meets: &dyn Fn(&Requirement<'_>) -> bool,
        purpose: Purpose,
        name: &str,
        has_messages: bool,
    ) -> bool {
        let is_allowed = purpose.requirements(name).all(|need| meets(&need));
        if !is_allowed && has_messages && meets(&Requirement::List(name)) {
            self.count += 1;
            self.names.extend((self.names.len() < DENIED_NAMES_MAX).then(|| name.to_owned()));
        }
        is_allowed
    }
}

/// A running search. Dropping it cancels the search.
pub struct Searcher {
    pub search: Search,
    pub denied: Denied,
    group: Group,
    pacer: SearchPacer,
    caller: Caller,
    purpose: Purpose,
    _slot: Share<Principal>,
}

impl Searcher {
    /// Starts a search of `queue`, or of all queues for which the caller has the permission that `purpose` needs.
    pub async fn start(
        group: &Group,
        pacer: &SearchPacer,
        call: &CallContext,
        queue: Option<String>,
        filter: Filter,
        purpose: Purpose,
    ) -> Result<Searcher, RequestError> {
        let slot = pacer.admit(call.principal.clone())?;
        Searcher::start_in(slot, group, pacer, call, queue, filter, purpose).await
    }

    /// Like [`Self::start`], with a slot that the caller has obtained from `pacer`.
    pub async fn start_in(
        slot: Share<Principal>,
        group: &Group,
        pacer: &SearchPacer,
        call: &CallContext,
        queue: Option<String>,
        filter: Filter,
        purpose: Purpose,
    ) -> Result<Searcher, RequestError> {
        // The steps see this state or a later one, so they need not wait for a quorum while other searches wait for them.
        let consistency =
            if matches!(purpose.kind, SearchPurpose::List(_)) { call.consistency() } else { Consistency::Linearizable };
        group.read(consistency, |_| ()).await?;
        let turn = pacer.turn().await;
        let caller = call.caller.clone();
        let started = group.read(Consistency::Stale, move |machine| {
            let mut denied = Denied::default();
            let search = caller.with_permissions(|meets| {
                let allows = |name: &str, has_messages: bool| denied.check(meets, purpose, name, has_messages);
                turn.run(|| Search::start(machine, queue.as_deref(), filter, purpose.kind, allows))
            });
            search.map(|search| (search, denied))
        });
        let (search, denied) = started.await??;
        let group = group.clone();
        let pacer = pacer.clone();
        let caller = call.caller.clone();
        Ok(Searcher { search, denied, group, pacer, caller, purpose, _slot: slot })
    }

    pub fn is_done(&self) -> bool {
        self.search.next_step() == SearchStep::Done
    }

    /// Searches for a short time, and returns the new matches. Fails if the user has lost the permission for one.
    pub async fn next_batch(mut self) -> Result<(Searcher, Vec<SearchMatch>), RequestError> {
        let mut matches = Vec::new();
        let examined = self.search.examined();
        let started = Instant::now();
        while !self.is_done() && matches.len() < BATCH_MATCHES && started.elapsed() < BATCH_PERIOD {
            if self.search.next_step() == SearchStep::CatchUp && !matches.is_empty() {
                break;
            }
            let (search, found) =
                step(&self.group, &self.pacer, &self.caller, self.purpose, &mut self.denied, self.search).await?;
            self.search = search;
            matches.extend(found);
        }
        self.pacer.count_examined(self.search.examined().saturating_sub(examined));
        let purpose = self.purpose;
        let lacking = self.caller.with_permissions(|meets| {
            matches.iter().flat_map(|it| purpose.requirements(&it.queue)).find(|need| !meets(need))
        });
        if let Some(lacking) = lacking {
            return Err(self.caller.deny(&lacking).into());
        }
        Ok((self, matches))
    }
}

async fn step(
    group: &Group,
    pacer: &SearchPacer,
    caller: &Caller,
    purpose: Purpose,
    denied: &mut Denied,
    mut search: Search,
) -> Result<(Search, Vec<SearchMatch>), RequestError> {
    let turn = pacer.turn().await;
    let stepped: Result<_, StoreError> = match search.next_step() {
        SearchStep::Read(table, range) => {
            let reader = group.reader.clone();
            let read = move || -> Result<_, StoreError> {
                let (rows, last) = reader.scan_page(table, &range.start, &range.end)?;
                search.sift(&reader, rows, last)?;
                Ok((search, Vec::new()))
            };
            blocking::offload(move || turn.run(read)).await.map_err(|error| ReadError::Stopped(error.to_string()))?
        }
        SearchStep::Resolve => {
            let reads = group.reads();
            let resolved = reads.read_rows(Consistency::Stale, move |machine, store| {
                turn.run(|| search.resolve(machine, store)).map(|matches| (search, matches))
            });
            resolved.await?
        }
        SearchStep::CatchUp => {
            let reads = group.reads();
            let caller = caller.clone();
            let mut updated = std::mem::take(denied);
            let planned = reads.read_rows(Consistency::Stale, move |machine, store| {
                let result = caller.with_permissions(|meets| {
                    let allows = |name: &str, has_messages: bool| updated.check(meets, purpose, name, has_messages);
                    turn.run(|| search.catch_up(machine, store, allows))
                });
                result.map(|()| (search, updated))
            });
            planned.await?.map(|(search, updated)| {
                *denied = updated;
                (search, Vec::new())
            })
        }
        SearchStep::Done => Ok((search, Vec::new())),
    };
    Ok(stepped?)
}
