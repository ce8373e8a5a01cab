//! Tests the retries, the firing limit and the overlap policy of schedules, and the effects of redeclaring a schedule.

mod calendars;

use std::sync::atomic::{AtomicU32, Ordering};

use dwell_machine::FiringOutcome::{Overlapped, Rejected, Skipped, Stored, Unroutable};
use dwell_machine::limits::SCHEDULE_KEPT_MS;
use dwell_machine::*;

/// The start time of the tests, which is a midnight in UTC.
const START_MS: u64 = 1_796_083_200_000;

/// A state machine with the queues `q` and `other`, and the schedule `s`.
struct Node {
    machine: Machine,
    store: MemoryStore,
    now_ms: u64,
}

impl Node {
    fn new(definition: &ScheduleDefinition) -> Node {
        let store = MemoryStore::default();
        let mut node = Node { machine: Machine::open(&store).unwrap(), store, now_ms: START_MS };
        for queue in ["q", "other"] {
            let settings = QueueSettings { lease_timeout_ms: 60_000, ..Default::default() };
            node.apply(Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() }));
        }
        node.apply(declare(definition));
        node
    }

    /// Applies a command and then reloads the machine, so that every test also covers a failover.
    fn apply(&mut self, command: Command) -> Reply {
        let reply = self.machine.apply(&mut self.store, self.now_ms, vec![command]).unwrap().replies.remove(0);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        self.machine = Machine::open(&self.store).unwrap();
        reply
    }

    /// Advances the time, and returns the outcomes of the firings that this causes.
    fn advance(&mut self, by_ms: u64) -> Vec<FiringOutcome> {
        self.now_ms += by_ms;
        self.apply(Command::Release(Release::default()));
        self.view().history.iter().filter(|firing| firing.fired_ms == self.now_ms).map(FiringRecord::outcome).collect()
    }

    fn view(&self) -> ScheduleView {
        self.machine.schedule("s", 10).unwrap()
    }

    fn control(&mut self, control: ScheduleControl) {
        self.apply(Command::ControlSchedule(ControlSchedule { schedule: "s".into(), control: control.into() }));
    }

    /// Sets the suspension of the schedule, provided that `ann` with this ID owns it.
    fn suspend(&mut self, id: u64, suspension: Option<Suspension>) {
        let owner = Owner { name: "ann".into(), id };
        let suspension = suspension.map(i32::from);
        let kind = WorkKind::Schedule.into();
        self.apply(Command::SetSuspension(SetSuspension { kind, name: "s".into(), owner, suspension }));
    }

    fn declare_as_ann(&mut self, id: u64, definition: &ScheduleDefinition) {
        self.apply(declare(definition).scoped_to_user("ann").with_owner_id(id));
    }

    fn receive(&mut self, queue: &str) -> Vec<Lease> {
        let receive = Receive { queue: queue.into(), messages_max: 1, lease_timeout_ms: 60_000, bytes_max: 1 << 20 };
        let Reply::Received { deliveries, .. } = self.apply(Command::Receive(receive)) else { panic!("wrong reply") };
        vec![Lease { sequence: deliveries[0].sequence, token: deliveries[0].token }]
    }

    /// Declares the queue `small`, which holds one message.
    fn declare_small(&mut self) {
        let settings = QueueSettings { lease_timeout_ms: 60_000, messages_max: 1, ..Default::default() };
        self.apply(Command::DeclareQueue(DeclareQueue { queue: "small".into(), settings, ..Default::default() }));
    }

    fn finish_one(&mut self, queue: &str) {
        let leases = self.receive(queue);
        self.apply(Command::Ack(Ack { queue: queue.into(), leases }));
    }
}

/// Returns a declaration with a higher version than any earlier one.
fn declare(definition: &ScheduleDefinition) -> Command {
    static NEXT_VERSION: AtomicU32 = AtomicU32::new(1);

    versioned(definition, NEXT_VERSION.fetch_add(1, Ordering::Relaxed))
}

fn versioned(definition: &ScheduleDefinition, version: u32) -> Command {
    Command::DeclareSchedule(Box::new(DeclareSchedule {
        schedule: "s".into(),
        definition: definition.clone(),
        version,
        ..Default::default()
    }))
}

fn every(every_ms: u64) -> ScheduleDefinition {
    ScheduleDefinition {
        recurrence: Recurrence { pattern: Some(Pattern::Interval(Interval { every_ms, anchor_ms: START_MS })) },
        misfire_after_ms: 60_000,
        message: PublishMessage { routing_key: "q".into(), ..Default::default() },
        ..Default::default()
    }
}

fn limited(firings_max: u32) -> ScheduleDefinition {
    ScheduleDefinition { firings_max, ..every(1000) }
}

fn skipping(every_ms: u64) -> ScheduleDefinition {
    ScheduleDefinition { skip_overlapping: true, ..every(every_ms) }
}

fn to_small(every_ms: u64, misfires_max: u32) -> ScheduleDefinition {
    let message = PublishMessage { routing_key: "small".into(), ..Default::default() };
    ScheduleDefinition { message, misfires_max, ..every(every_ms) }
}

#[test]
fn a_failed_firing_is_retried_until_its_queue_exists_and_has_room() {
    let mut node = Node::new(&ScheduleDefinition { firings_max: 2, ..to_small(1_000_000, 1) });
    assert_eq!(node.advance(1_000_000), [Unroutable]);
    assert_eq!(node.advance(100_000), [Unroutable]);
    node.declare_small();
    assert_eq!(node.advance(100_000), [Stored]);
    assert_eq!(node.advance(800_000), [Rejected]);
    node.finish_one("small");
    assert_eq!(node.advance(100_000), [Stored]);
    assert_eq!((node.view().fired, node.view().next_due_ms), (2, 0));
}

#[test]
fn a_queue_reports_a_failed_firing_until_its_retry_succeeds() {
    let is_failing_after = |node: &mut Node, by_ms: u64| {
        node.now_ms += by_ms;
        node.machine.apply(&mut node.store, node.now_ms, vec![Command::Release(Release::default())]).unwrap();

        let is_failing =
            |machine: &Machine| machine.vitals(&node.store, "small").unwrap().unwrap().has_failing_schedule;
        let reloaded = Machine::open(&node.store).unwrap();
        assert_eq!(is_failing(&node.machine), is_failing(&reloaded));
        is_failing(&reloaded)
    };
    let mut node = Node::new(&to_small(1_000_000, 1));
    node.declare_small();
    assert!(!is_failing_after(&mut node, 1_000_000));
    assert!(is_failing_after(&mut node, 1_000_000));

    node.finish_one("small");
    assert!(!is_failing_after(&mut node, 100_000));
}

#[test]
fn a_failed_firing_backs_off_but_not_beyond_the_next_due_time() {
    let mut node = Node::new(&to_small(100_000, 1));
    for wait_ms in [100_000, 50, 100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 18_850] {
        assert_eq!(node.advance(wait_ms - 1), []);
        assert_eq!(node.advance(1), [Unroutable]);
    }
    assert_eq!(node.view().history.len(), 1);
}

#[test]
fn a_failed_firing_backs_off_further_among_many_schedules() {
    let mut node = Node::new(&to_small(1_000_000, 1));
    node.advance(1_000_000);
    for _ in 0..10 {
        node.advance(30_000);
    }
    for number in 1..6200 {
        let other =
            DeclareSchedule { schedule: format!("s{number}"), definition: every(86_400_000), ..Default::default() };
        node.machine.apply(&mut node.store, node.now_ms, vec![Command::DeclareSchedule(Box::new(other))]).unwrap();
    }
    assert_eq!(node.advance(30_000), [Unroutable]);
    assert_eq!(node.advance(30_999), []);
    assert_eq!(node.advance(1), [Unroutable]);
}

#[test]
fn a_failed_firing_follows_the_misfire_policy() {
    for (misfires_max, expected) in [(0, vec![Skipped]), (1, vec![Stored, Skipped]), (2, vec![Stored, Rejected])] {
        let mut node = Node::new(&to_small(100_000, misfires_max));
        assert_eq!(node.advance(100_000), [Unroutable]);
        node.declare_small();
        assert_eq!(node.advance(290_000), expected);
    }
}

#[test]
fn correcting_the_target_keeps_all_waiting_firings() {
    let mut node = Node::new(&to_small(1000, 0));
    assert_eq!(node.advance(3000), [Unroutable]);
    node.apply(declare(&every(1000)));
    assert_eq!(node.advance(1), [Stored, Stored, Stored]);
}

#[test]
fn changing_the_due_times_keeps_waiting_firings_or_reports_them_as_skipped() {
    for (blocked, blocked_ms, held_s, skipped) in [
        (to_small(1000, 1), 3000, vec![1, 2, 3], 0),
        (to_small(50_000, 1), 5_000_000, vec![50, 4950, 5000], 1),
        (to_small(1000, 1), 30_000, (1..=limits::FIRINGS_HELD_MAX as u64).collect(), 1),
        (ScheduleDefinition { firings_max: 2, ..to_small(1000, 1) }, 3000, vec![1, 2], 1),
    ] {
        let mut node = Node::new(&blocked);
        assert_eq!(node.advance(blocked_ms), [Unroutable]);
        node.apply(declare(&ScheduleDefinition { misfires_max: 1, ..every(86_400_000) }));
        let held_ms: Vec<u64> = held_s.into_iter().map(|due_s: u64| START_MS + due_s * 1000).collect();
        assert_eq!(node.view().held_due_ms, held_ms);
        assert_eq!(node.advance(1), vec![Stored; held_ms.len()]);
        assert_eq!(node.view().skipped, skipped);
    }
}

#[test]
fn carried_over_firings_wait_at_a_quota() {
    let mut node = Node::new(&every(1000));
    node.apply(Command::SetStorageLimits(StorageLimits { messages_max: 2, ..Default::default() }));
    node.now_ms += 3000;
    node.apply(declare(&every(86_400_000)));
    assert_eq!(node.advance(1), [Stored, Stored]);
    node.finish_one("q");
    assert_eq!(node.advance(1), [Stored]);
}

#[test]
fn waiting_firings_survive_any_number_of_redefinitions() {
    let mut node = Node::new(&to_small(1000, 0));
    for misfires_max in 1..30 {
        node.advance(1000);
        node.apply(declare(&to_small(1000, misfires_max)));
    }
    node.advance(1);
    assert_eq!(node.view().held_due_ms.len(), limits::FIRINGS_HELD_MAX);
    node.apply(declare(&every(1000)));
    node.advance(1);
    assert_eq!(node.view().fired, 29);
}

#[test]
fn a_failed_firing_is_final_if_other_queues_may_have_stored_it() {
    let mut definition = to_small(1000, 1);
    definition.message.independent = true;
    let mut node = Node::new(&definition);
    node.declare_small();
    assert_eq!(node.advance(2000), [Stored, Rejected]);
    assert_eq!(node.advance(999), []);
}

#[test]
fn only_a_higher_version_or_an_edit_changes_a_schedule() {
    let mut node = Node::new(&every(1000));
    let version = node.view().version;
    let mut run = |command| {
        let reply = Machine::open(&node.store).unwrap().apply(&mut node.store, START_MS, vec![command]).unwrap();
        let stored = Machine::open(&node.store).unwrap().schedule("s", 0).unwrap();
        (reply.replies[0].clone(), stored.definition)
    };
    let differs = Reply::Refused(Refusal::ScheduleDiffers { schedule: "s".into(), version });
    assert_eq!(run(versioned(&every(1000), version)), (Reply::ScheduleDeclared { created: false }, every(1000)));
    assert_eq!(run(versioned(&every(2000), version - 1)), (Reply::ScheduleSuperseded { version }, every(1000)));
    assert_eq!(run(versioned(&every(2000), version)), (differs.clone(), every(1000)));

    let if_revision = Some(every(1000).revision());
    let edit = DeclareSchedule { schedule: "s".into(), definition: every(3000), if_revision, ..Default::default() };
    assert_eq!(run(Command::DeclareSchedule(Box::new(edit))), (Reply::ScheduleUpdated, every(3000)));
    assert_eq!(run(versioned(&every(1000), version)), (Reply::ScheduleEditKept, every(3000)));
    assert_eq!(run(versioned(&every(2000), version)), (differs, every(3000)));
    assert_eq!(run(versioned(&every(2000), version + 1)), (Reply::ScheduleUpdated, every(2000)));
}

#[test]
fn a_conditional_update_can_be_retried_but_does_not_overwrite_another() {
    let update = |schedule: &str, every_ms| {
        let Command::DeclareSchedule(declare) = declare(&every(every_ms)) else { panic!("wrong command") };
        let if_revision = Some(every(1000).revision());
        Command::DeclareSchedule(Box::new(DeclareSchedule {
            schedule: schedule.into(),
            version: 0,
            if_revision,
            ..*declare
        }))
    };
    let mut node = Node::new(&every(1000));
    let commands = vec![update("s", 2000), update("s", 2000), update("s", 3000), update("deleted", 2000)];
    let expected = [
        Reply::ScheduleUpdated,
        Reply::ScheduleUpdated,
        Reply::Refused(Refusal::ScheduleChanged { schedule: "s".into() }),
        Reply::Refused(Refusal::ScheduleNotFound { schedule: "deleted".into() }),
    ];
    assert_eq!(node.machine.apply(&mut node.store, START_MS, commands).unwrap().replies, expected);
}

/// BullMQ 6.9.0 restarts the count whenever a scheduler is upserted, even after it has finished.
#[test]
fn an_unchanged_declaration_does_not_restart_the_count() {
    let mut node = Node::new(&limited(3));
    for by_ms in [1000, 1000, 1000, 1000, 2 * SCHEDULE_KEPT_MS, 1000] {
        node.advance(by_ms);
        assert_eq!(node.apply(declare(&limited(3))), Reply::ScheduleUpdated);
    }
    node.control(ScheduleControl::Pause);
    node.control(ScheduleControl::Resume);
    assert_eq!((node.view().fired, node.view().next_due_ms), (3, 0));
    assert_eq!(Inspector::new(&node.machine).declared_schedule(&node.view()), [Problem::FiringLimit(3)]);
}

/// BullMQ 6.9.0 deletes a run that is due but has not started.
#[test]
fn an_unchanged_declaration_keeps_a_due_run() {
    let recurrence = Recurrence { pattern: Some(Pattern::Cron(Cron::new("@daily", "UTC").unwrap())) };
    let daily = ScheduleDefinition { recurrence, ..every(1000) };
    let mut node = Node::new(&daily);
    node.now_ms += 86_400_000;
    node.apply(declare(&daily));
    assert_eq!(node.advance(1), [Stored]);
    node.apply(declare(&daily));
    node.finish_one("q");
}

/// BullMQ 6.9.0 starts a second run beside the active one when the interval changes, and keeps the old offset.
#[test]
fn a_changed_declaration_keeps_no_old_timing_and_starts_no_extra_run() {
    let mut node = Node::new(&skipping(86_400_000));
    assert_eq!(node.advance(86_400_000), [Stored]);
    let leases = node.receive("q");
    node.apply(declare(&skipping(1000)));
    assert!(node.advance(999).is_empty());
    assert_eq!(node.advance(1), [Overlapped]);
    node.apply(Command::Ack(Ack { queue: "q".into(), leases }));
    assert_eq!(node.advance(1000), [Stored]);
}

/// BullMQ 6.9.0 runs once more after the end date, and ignores a postponed start date.
#[test]
fn a_schedule_fires_only_between_its_start_and_end() {
    let mut node = Node::new(&ScheduleDefinition { end_at_ms: START_MS + 6000, ..every(4000) });
    assert_eq!(node.advance(20_000), [Stored]);
    let mut node = Node::new(&ScheduleDefinition { start_at_ms: START_MS + 4000, ..every(4000) });
    node.apply(declare(&ScheduleDefinition { start_at_ms: START_MS + 3_604_000, ..every(4000) }));
    assert!(node.advance(3_603_999).is_empty());
    assert_eq!(node.advance(1), [Stored]);
}

#[test]
fn the_firing_limit_bounds_catching_up_and_predictions() {
    let mut node = Node::new(&limited(2));
    assert_eq!(node.view().upcoming, [START_MS + 1000, START_MS + 2000]);
    assert_eq!(preview(&limited(2), &TimeZoneDatabase::original(), None, START_MS, 10).unwrap(), node.view().upcoming);
    assert_eq!(node.machine.forecast(&node.store, "q", START_MS, &[10_000]).unwrap().unwrap().due[0].firings, 2);
    assert_eq!(node.advance(10_000), [Stored, Stored]);
}

#[test]
fn only_a_new_recurrence_or_start_restarts_the_count() {
    let edited = PublishMessage { priority: 1, ..every(1000).message };
    for (changed, left) in [
        (ScheduleDefinition { message: edited, ..limited(3) }, 1),
        (limited(1), 0),
        (limited(6), 4),
        (ScheduleDefinition { start_at_ms: START_MS + 5000, ..limited(3) }, 3),
        (ScheduleDefinition { firings_max: 3, ..every(500) }, 3),
    ] {
        let mut node = Node::new(&limited(3));
        node.advance(2000);
        node.apply(declare(&changed));
        assert_eq!(node.advance(20_000).len(), left, "{changed:?}");
    }
}

#[test]
fn a_due_time_is_skipped_while_the_last_run_is_ready_leased_or_awaiting_a_retry() {
    let mut node = Node::new(&ScheduleDefinition { firings_max: 2, ..skipping(1000) });
    assert_eq!(node.advance(2000), [Stored, Overlapped]);
    let leases = node.receive("q");
    assert_eq!(node.advance(1000), [Overlapped]);
    node.apply(Command::Nack(Nack { queue: "q".into(), leases, delay_ms: 1500, ..Default::default() }));
    assert_eq!(node.advance(1000), [Overlapped]);
    node.advance(500);
    let leases = node.receive("q");
    node.apply(Command::Nack(Nack { queue: "q".into(), leases, reject: true, ..Default::default() }));
    assert_eq!(node.advance(500), [Stored]);
}

#[test]
fn a_trigger_joins_the_run_and_does_not_count_against_the_limit() {
    let mut node = Node::new(&ScheduleDefinition { firings_max: 2, ..skipping(1000) });
    node.advance(1000);
    node.control(ScheduleControl::Trigger);
    node.finish_one("q");
    assert_eq!(node.advance(1000), [Overlapped]);
    node.finish_one("q");
    assert_eq!(node.advance(1000), [Stored]);
}

#[test]
fn a_run_that_was_replaced_by_id_is_unfinished() {
    let mut definition = skipping(1000);
    definition.message.content.message_id = "report".into();
    let mut node = Node::new(&definition);
    node.advance(1000);
    let on_conflict = Some(OnConflict { action: ConflictAction::Replace.into(), max_wait_ms: 0 });
    let messages = vec![PublishMessage { on_conflict, ..definition.message }];
    node.apply(Command::Publish(Publish { messages, producer: None }));
    assert_eq!(node.advance(1000), [Overlapped]);
    node.finish_one("q");
    assert_eq!(node.advance(1000), [Stored]);
}

#[test]
fn a_run_that_was_replaced_in_a_delayed_exchange_is_unfinished() {
    for delay_ms in [0, 500] {
        let mut message = PublishMessage { exchange: "e".into(), delay_ms: 500, ..Default::default() };
        message.content.message_id = "report".into();
        let mut node = Node::new(&ScheduleDefinition { message: message.clone(), ..skipping(1000) });
        let exchange = DeclareExchange { exchange: "e".into(), routes_when_due: true, ..Default::default() };
        node.apply(Command::DeclareExchange(exchange));
        node.apply(Command::Bind(Binding { exchange: "e".into(), destination: "q".into(), ..Default::default() }));
        node.advance(1000);
        let on_conflict = Some(OnConflict { action: ConflictAction::Replace.into(), max_wait_ms: 0 });
        let messages = vec![PublishMessage { on_conflict, delay_ms, ..message }];
        node.apply(Command::Publish(Publish { messages, producer: None }));
        assert_eq!(node.advance(1000), [Overlapped]);
        node.finish_one("q");
        assert_eq!(node.advance(1000), [Stored]);
    }
}

#[test]
fn a_run_that_was_routed_in_a_burst_finishes_before_the_sweep() {
    let message = PublishMessage { exchange: "e".into(), delay_ms: 500, ..Default::default() };
    let mut node = Node::new(&ScheduleDefinition { message: message.clone(), ..skipping(1000) });
    let exchange = DeclareExchange { exchange: "e".into(), routes_when_due: true, ..Default::default() };
    node.apply(Command::DeclareExchange(exchange));
    node.apply(Command::Bind(Binding { exchange: "e".into(), destination: "q".into(), ..Default::default() }));
    assert_eq!(node.advance(1000), [Stored]);
    node.apply(Command::Publish(Publish { messages: vec![message; 200], producer: None }));

    assert_eq!(node.advance(1000), [Overlapped]);
    node.advance(999);
    node.finish_one("q");
    assert!(node.machine.garbage_entries() > 0);
    assert_eq!(node.advance(1), [Stored]);
}

#[test]
fn a_run_is_followed_through_an_exchange_to_every_queue() {
    for routes_when_due in [false, true] {
        let message = PublishMessage { exchange: "e".into(), delay_ms: 1500, ..Default::default() };
        let mut node = Node::new(&ScheduleDefinition { message, ..skipping(1000) });
        let kind = ExchangeKind::Fanout.into();
        let exchange = DeclareExchange { exchange: "e".into(), kind, routes_when_due, ..Default::default() };
        node.apply(Command::DeclareExchange(exchange));
        for queue in ["q", "other"] {
            node.apply(Command::Bind(Binding {
                exchange: "e".into(),
                destination: queue.into(),
                ..Default::default()
            }));
        }
        assert_eq!(node.advance(1000), [Stored]);
        assert_eq!(node.advance(1000), [Overlapped]);
        for queue in ["q", "other"] {
            assert_eq!(node.advance(1000), [Overlapped]);
            node.finish_one(queue);
        }
        assert_eq!(node.advance(1000), [Stored]);
    }
}

#[test]
fn a_carried_over_firing_does_not_revive_a_past_date_after_the_clock_is_set_back() {
    let mut node = Node::new(&every(1000));
    node.now_ms += 5000;
    let pattern = Some(Pattern::Dates(Dates { at_ms: vec![START_MS + 4000] }));
    node.apply(declare(&ScheduleDefinition { recurrence: Recurrence { pattern }, ..every(1000) }));
    let at_ms = START_MS + 2000;
    let expected_now_ms = node.now_ms;
    node.apply(Command::SetClusterTime(SetClusterTime { at_ms, expected_now_ms, expected_epoch: 0 }));
    node.now_ms = at_ms;
    assert_eq!(node.view().next_due_ms, 0);
    assert_eq!(node.advance(1), [Stored, Stored]);
    assert_eq!(node.view().next_due_ms, 0);
}

#[test]
fn a_carried_over_firing_is_not_repeated_after_the_clock_is_set_back() {
    let mut node = Node::new(&to_small(100_000, 1));
    assert_eq!(node.advance(190_000), [Unroutable]);
    node.apply(declare(&every(100_000)));
    let at_ms = START_MS + 50_000;
    let expected_now_ms = node.now_ms;
    node.apply(Command::SetClusterTime(SetClusterTime { at_ms, expected_now_ms, expected_epoch: 0 }));
    node.now_ms = at_ms;
    assert_eq!(node.advance(50_000), [Stored]);
}

#[test]
fn only_hours_that_the_time_zone_skips_or_repeats_meet_a_transition() {
    let node = Node::new(&every(1000));
    for (zone, expected) in [
        ("UTC", &[][..]),
        ("Asia/Tokyo", &[]),
        ("America/Sao_Paulo", &[]),
        ("Europe/London", &[1]),
        ("America/New_York", &[1, 2]),
        ("America/Santiago", &[0, 23]),
        ("Australia/Lord_Howe", &[1, 2]),
    ] {
        let daily = |hour: u32| Cron::new(&format!("11 {hour} * * *"), zone).unwrap();
        let hours = (0..24).filter(|hour| meets_transition(&daily(*hour), node.machine.zones(), 1_700_000_000_000));
        assert_eq!(hours.collect::<Vec<_>>(), expected, "{zone}");
    }
}

#[test]
fn a_declaration_can_pause_a_schedule_but_never_resumes_it() {
    let paused = |every_ms, version| {
        let Command::DeclareSchedule(declare) = versioned(&every(every_ms), version) else { panic!("wrong command") };
        Command::DeclareSchedule(Box::new(DeclareSchedule { paused: true, ..*declare }))
    };
    let mut node = Node::new(&every(1000));
    node.apply(Command::DeleteSchedule(DeleteSchedule { schedule: "s".into() }));
    for (every_ms, version) in [(1000, 0), (1000, 2), (500, 4)] {
        node.apply(paused(every_ms, version));
        assert_eq!(node.advance(1000), []);
        node.apply(versioned(&every(1000), version + 1));
        assert_eq!(node.advance(1000), []);

        node.control(ScheduleControl::Resume);
        node.apply(paused(1000, version + 1));
        assert_eq!(node.advance(1000), [FiringOutcome::Stored], "only an update changes an existing schedule");
    }
}

const REMOVED: Option<Suspension> = Some(Suspension::OwnerRemoved);

#[test]
fn a_suspended_schedule_can_be_neither_resumed_nor_triggered_even_if_it_has_finished() {
    for (definition, counted) in [(every(1000), 1), (limited(1), 0)] {
        let mut node = Node::new(&definition);
        node.declare_as_ann(1, &definition);
        node.advance(1000);
        node.suspend(1, REMOVED);
        node.suspend(1, Some(Suspension::PermissionLost));
        assert_eq!((node.advance(1000), node.machine.schedules_forbidden()), (vec![], counted));
        for control in [ScheduleControl::Resume, ScheduleControl::Trigger] {
            let command = Command::ControlSchedule(ControlSchedule { schedule: "s".into(), control: control.into() });
            let replies = node.machine.apply(&mut node.store, node.now_ms, vec![command]).unwrap().replies;
            assert!(matches!(replies[0], Reply::Refused(Refusal::ScheduleSuspended { .. })), "{replies:?}");
        }
    }
}

#[test]
fn a_suspension_applies_only_to_the_owner_that_was_checked() {
    let mut node = Node::new(&every(1000));
    node.declare_as_ann(2, &every(1000));
    node.suspend(1, REMOVED);
    assert_eq!(node.advance(1000), [Stored]);
    node.suspend(2, REMOVED);
    node.suspend(1, None);
    assert_eq!(node.advance(1000), []);
    let problems = Inspector::new(&node.machine).schedule(&node.view());
    assert_eq!(problems, [Problem::ScheduleSuspended(Suspension::OwnerRemoved, "ann".into())]);
}

#[test]
fn the_queue_that_a_suspended_schedule_publishes_to_has_a_warning() {
    for exchange in ["", "e"] {
        let mut definition = every(1000);
        definition.message.exchange = exchange.into();
        let mut node = Node::new(&definition);
        node.apply(Command::DeclareExchange(DeclareExchange { exchange: "e".into(), ..Default::default() }));
        let binding =
            Binding { exchange: "e".into(), destination: "q".into(), routing_key: "q".into(), ..Default::default() };
        node.apply(Command::Bind(binding));
        node.declare_as_ann(1, &definition);
        let problems = |node: &Node, queue| Inspector::new(&node.machine).queue(&node.machine.queue(queue).unwrap());
        node.suspend(1, REMOVED);
        assert_eq!(problems(&node, "q"), [Problem::SourceSuspended]);
        assert_eq!(problems(&node, "other"), []);
        node.suspend(1, None);
        assert_eq!(problems(&node, "q"), []);
    }
}

#[test]
fn the_end_of_a_suspension_resumes_a_schedule_unless_a_user_has_paused_it() {
    let endings: [fn(&mut Node); 3] = [
        |node| node.suspend(1, None),
        |node| node.declare_as_ann(2, &every(1000)),
        |node| node.declare_as_ann(2, &every(500)),
    ];
    for end in endings {
        for paused_at in ["never", "before", "during"] {
            let mut node = Node::new(&every(1000));
            node.declare_as_ann(1, &every(1000));
            if paused_at == "before" {
                node.control(ScheduleControl::Pause);
            }
            node.suspend(1, REMOVED);
            if paused_at == "during" {
                node.control(ScheduleControl::Pause);
            }
            assert_eq!((node.advance(5600), node.view().paused), (vec![], true));
            end(&mut node);
            assert_eq!((node.view().suspension, node.machine.schedules_forbidden()), (None, 0));
            assert_eq!(node.advance(400).len(), usize::from(paused_at == "never"), "{paused_at}");
        }
    }
}
