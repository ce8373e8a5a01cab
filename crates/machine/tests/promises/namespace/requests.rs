//! Sends recalls, reschedules, expiries, retries and moves as the server does.

use bytes::Bytes;
use dwell_machine::*;

use super::broker::Broker;
use super::scenario::{A, B, DEAD, Request, Target, Verb};
use super::trace::Event;

/// The header that bulk operations select.
pub const TAG: (&str, &str) = ("order", "42");

/// Sends a request that names an ID or a handle.
pub fn send(broker: &mut Broker, request: Request) {
    let Request { verb, revoke, .. } = request;
    let queue = request.queue.into();
    let mutation = mutation(verb, broker.now_ms);
    let recall_pattern = recall_pattern(request);
    let command = match request.target {
        Target::Id(id) => {
            let by_id = MutateById { message_id: id.into(), ..Default::default() };
            Command::MutateById(MutateById { queue, mutation, revoke, recall_pattern, ..by_id })
        }
        Target::Handle(index) => {
            let Some(message) = broker.last().shown_in(request.queue).cycle().nth(index) else { return };
            let sequences = vec![message.sequence];
            Command::Mutate(Mutate { queue, sequences, mutation, revoke, recall_pattern, ..Default::default() })
        }
        Target::Tagged => unreachable!("{request:?} is a bulk operation"),
    };
    let event = match broker.apply(command) {
        Reply::Mutated { outcomes, .. } => Event::Mutated(request, outcomes),
        Reply::Refused(refusal @ (Refusal::QueueNotFound { .. } | Refusal::NoRoomToRetry { .. })) => {
            Event::Other(format!("{request:?}: {refusal}"))
        }
        reply => panic!("{reply:?}"),
    };
    broker.record(event);
}

fn mutation(verb: Verb, started_ms: u64) -> Option<Mutation> {
    match verb {
        Verb::Recall => Some(Mutation::Recall(Recall {})),
        Verb::Reschedule(delay_ms) => {
            Some(Mutation::Reschedule(Reschedule { delay_ms: 0, due_at_ms: started_ms + delay_ms }))
        }
        Verb::Expire => Some(Mutation::ExpireNow(ExpireNow {})),
        Verb::Retry => Some(Mutation::Retry(Retry {})),
        Verb::Move(_) => None,
    }
}

fn recall_pattern(request: Request) -> Option<String> {
    request.is_restricted.then(|| format!("^({A}|{B}|{DEAD})$"))
}

fn filter(sequences: Vec<u64>) -> Filter {
    Filter { headers: [(TAG.0.into(), TAG.1.into())].into(), sequences, ..Filter::default() }
}

/// A bulk operation in progress. It scans the queue, and then searches it if the scan may have missed a message.
pub struct BulkOperation {
    request: Request,
    started_ms: u64,
    skipped: u64,
    /// The number of the search's matches that no batch has counted.
    unaccounted: i64,
    /// The listed messages and the cursor of the next command. The scan lists none.
    next: Option<(Vec<u64>, Bytes)>,
    rescan: Option<ScanStart>,
    search: Option<Search>,
}

impl BulkOperation {
    pub fn start(broker: &mut Broker, request: Request) -> BulkOperation {
        broker.record(Event::BulkStarted(request));
        let next = Some(Default::default());
        BulkOperation {
            request,
            started_ms: broker.now_ms,
            skipped: 0,
            unaccounted: 0,
            next,
            rescan: None,
            search: None,
        }
    }

    /// Takes the next step, and returns the operation unless it has ended.
    pub fn advance(mut self, broker: &mut Broker) -> Option<BulkOperation> {
        let result = match self.next.take() {
            Some((sequences, cursor)) => self.run_batch(broker, sequences, cursor),
            None => self.search(broker),
        };
        let is_searching = self.search.as_ref().is_some_and(|it| it.next_step() != SearchStep::Done);
        if result.is_ok() && (self.next.is_some() || self.rescan.is_some() || is_searching) {
            return Some(self);
        }
        let may_have_missed = |it: Search| it.may_be_incomplete() || it.has_moved_match() && self.unaccounted > 0;
        let is_complete = result.is_ok() && !self.search.is_some_and(may_have_missed);
        broker.record(Event::BulkEnded { skipped: is_complete.then_some(self.skipped) });
        None
    }

    fn run_batch(&mut self, broker: &mut Broker, sequences: Vec<u64>, cursor: Bytes) -> Result<(), Refusal> {
        let BulkOperation { request, started_ms, .. } = *self;
        let queue = request.queue.into();
        let filter = filter(sequences.clone());
        let command = match request.verb {
            Verb::Move(to) => {
                Command::MoveMatching(MoveMatching { queue, filter, cursor, to: to.into(), ..Default::default() })
            }
            verb => Command::MutateMatching(MutateMatching {
                queue,
                filter,
                cursor,
                mutation: mutation(verb, started_ms),
                revoke: request.revoke,
                recall_pattern: recall_pattern(request),
                ..Default::default()
            }),
        };
        let (counts, next, rescan) = match broker.apply(command) {
            Reply::MutatedMatching { counts, next, rescan } => (counts, next, rescan),
            Reply::Refused(refusal @ (Refusal::QueueNotFound { .. } | Refusal::BadCursor)) => return Err(refusal),
            reply => panic!("{reply:?}"),
        };
        broker.record(Event::Batch { request, started_ms, mutated: counts.mutated });
        self.skipped += counts.skipped.total();
        self.unaccounted -= (counts.mutated + counts.skipped.total()).cast_signed() + counts.unchanged;
        // Only a reschedule completes a scan that may have missed a message.
        let yields_to_search = rescan.is_some() && !matches!(request.verb, Verb::Reschedule(_));
        self.next = next.filter(|_| !yields_to_search).map(|cursor| (sequences, cursor));
        self.rescan = rescan;
        Ok(())
    }

    /// Starts the search or takes one of its steps.
    fn search(&mut self, broker: &Broker) -> Result<(), Refusal> {
        let Broker { machine, store, .. } = broker;
        let Some(search) = &mut self.search else {
            let purpose = match self.request.verb {
                Verb::Recall => SearchPurpose::Remove,
                Verb::Retry => SearchPurpose::Retry,
                _ => SearchPurpose::Mutate,
            };
            let mut search =
                Search::start(machine, Some(self.request.queue), filter(Vec::new()), purpose, |_, _| true)?;
            search.limit_to(self.rescan.take().unwrap());
            self.search = Some(search);
            // The search meets the skipped messages again.
            self.skipped = 0;
            self.unaccounted = 0;
            return Ok(());
        };
        match search.next_step() {
            SearchStep::Read(table, range) => {
                let rows = store.scan(table, &range.start, &range.end, 3).unwrap();
                let last = rows.get(2).map(|(key, _)| key.clone());
                search.sift(store, rows, last).unwrap();
            }
            SearchStep::Resolve => {
                let mut sequences: Vec<u64> =
                    search.resolve(machine, store).unwrap().iter().map(|it| it.sequence).collect();
                sequences.sort_unstable();
                self.unaccounted += sequences.len() as i64;
                self.next = (!sequences.is_empty()).then(|| (sequences, Bytes::new()));
            }
            SearchStep::CatchUp => search.catch_up(machine, store, |_, _| true).unwrap(),
            SearchStep::Done => {}
        }
        Ok(())
    }
}
