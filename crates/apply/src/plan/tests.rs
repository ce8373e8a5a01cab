//! Tests of planning, against states that are built from files.

use std::time::Duration;

use super::*;
use crate::secrets::Secret;
use crate::{snapshot, summary};

const SECRET: &str = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";
const SHOP: &str = r#"
policies:
  retry: {pattern: ^wait, message_ttl: 0s, dead_letter_exchange: ""}
exchanges:
  events: {kind: topic, routes_when_due: true}
queues:
  jobs: {attempts_max: 3, backoff: {kind: exponential, base: 1s}}
  legacy: {amqp: {queue_type: quorum}}
bindings:
  - {exchange: events, queue: jobs, routing_key: "order.#"}
schedules:
  report: {cron: 0 9 * * 1-5, message: {queue: jobs, body: " no\n1e3 "}}
"#;

fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000)
}

fn file(version: u32, objects: &str) -> File {
    File::parse(&format!("name: shop\nversion: {version}\n{objects}"), &|_: &Secret| Ok(SECRET.to_owned())).unwrap()
}

/// A namespace with the record of its file.
struct Namespace {
    state: NamespaceState,
    record: v1::File,
}

impl Namespace {
    /// Returns the namespace that results from applying `objects` with version 1.
    fn with(objects: &str) -> Namespace {
        let file = file(1, objects);
        let mut planner = Planner::with_updates(NamespaceState::default(), 1, 1_800_000_000_000);
        let mut record = v1::File { version: 1, digest: file.digest.clone(), ..Default::default() };
        for object in &file.objects {
            planner.decide(object).unwrap();
            record.objects.push(v1::RecordedObject { object: Some(object.id().to_proto()), shared: false });
            if let Object::Schedule { name, definition, .. } = object {
                let definition = Some(v1::ScheduleDefinition::clone(definition));
                let schedule = v1::Schedule { name: name.clone(), definition, version: 1, ..Default::default() };
                planner.state.schedules.insert(name.clone(), schedule);
            }
        }

        for queue in planner.state.queues.values_mut() {
            queue.version = 1;
            if let Some(push) = queue.settings.as_mut().and_then(|settings| settings.push.as_mut()) {
                push.secret.clear();
                queue.push_signed = true;
            }
        }
        Namespace { state: planner.state, record }
    }

    fn queue(&mut self, name: &str) -> &mut v1::Queue {
        self.state.queues.get_mut(name).unwrap()
    }

    fn plan(&self, version: u32, objects: &str, prune: bool) -> Result<Option<Plan>> {
        Plan::new(&file(version, objects), self.state.clone(), Some(&self.record), prune, now())
    }

    /// Returns a line for each step, except for the objects of the file that need nothing.
    fn changes(&self, version: u32, objects: &str, prune: bool) -> Vec<String> {
        let mut plan = self.plan(version, objects, prune).unwrap().unwrap();
        plan.skip_unsafe_deletions();
        let describe = |step: &Step| {
            let result = match (&step.outcome, &step.change) {
                (Outcome::Refused(reason), _) => reason.clone(),
                (Outcome::Skipped(_), _) => "Skipped".to_owned(),
                (_, Change::Declare(_, Action::Keep)) => return None,
                (_, Change::Declare(_, Action::Update(changes))) => changes.join("; "),
                (_, Change::Declare(_, action)) => format!("{action:?}"),
                (_, change) => format!("{change:?}"),
            };
            Some(format!("{}: {result}", step.id))
        };
        plan.steps.iter().filter_map(describe).collect()
    }
}

#[test]
fn objects_are_created_after_those_that_they_need() {
    let expected = [
        "policy retry: Create",
        "exchange events: Create",
        "queue jobs: Create",
        "queue legacy: Create",
        "binding from events to jobs with key order.#: Create",
        "schedule report: Create",
    ];
    assert_eq!(Namespace::with("").changes(2, SHOP, false), expected);
}

#[test]
fn defaults_and_other_spellings_are_no_change() {
    let respelled = SHOP
        .replace("attempts_max: 3", "attempts_max: 3, lease_timeout: 30s")
        .replace("1-5", "MON-FRI, time_zone: UTC, misfire: once")
        .replace("^wait", "^wait, apply_to: all");
    assert_eq!(Namespace::with(SHOP).changes(2, &respelled, true), [""; 0]);
}

#[test]
fn an_update_shows_only_what_differs() {
    let changed = SHOP.replace("max: 3", "max: 5").replace("0 9 *", "0 8 *").replace("1-5", "1-5, misfire: once");
    let expected = ["queue jobs: attempts_max: 3 -> 5", r#"schedule report: cron: "0 9 * * 1-5" -> "0 8 * * 1-5""#];
    assert_eq!(Namespace::with(SHOP).changes(2, &changed, false), expected);
}

#[test]
fn an_older_file_is_ignored_and_a_changed_one_needs_a_new_version() {
    let namespace = Namespace::with(SHOP);
    assert!(namespace.plan(0, "", true).unwrap().is_none());
    assert!(namespace.plan(1, "", true).unwrap_err().to_string().contains("raise its `version`"));
    assert_eq!(namespace.changes(1, SHOP, true), [""; 0]);
}

#[test]
fn what_cannot_change_is_refused_with_a_remedy() {
    let mut namespace = Namespace::with(SHOP);
    namespace.queue("jobs").version = 7;
    for (from, to, reason) in [
        ("max: 3", "max: 5", "raise the file's `version` above 7"),
        ("max: 3", "max: 3, priority_max: 5", "`priority_max` cannot change"),
        ("quorum", "classic", "`amqp` cannot change"),
        ("topic", "direct", r#"kind: "topic" -> "direct""#),
        ("queue: jobs, routing", "queue: absent, routing", "queue absent is not in the namespace"),
        ("0 9 *", "0 25 *", "is invalid"),
    ] {
        let changes = namespace.changes(2, &SHOP.replace(from, to), false);
        assert!(changes[0].contains(reason), "{changes:?}");
    }
}

#[test]
fn an_operators_update_is_kept_and_reported() {
    let mut namespace = Namespace::with(SHOP);
    let jobs = namespace.queue("jobs");
    jobs.original_settings = jobs.settings.clone();
    jobs.settings.as_mut().unwrap().paused = true;

    let plan = namespace.plan(2, SHOP, false).unwrap().unwrap();
    assert!(plan.steps.iter().all(Step::is_unchanged));
    assert!(plan.warnings[0].contains("paused: true -> false"), "{:?}", plan.warnings);
}

#[test]
fn secrets_are_sent_to_the_server_for_comparison() {
    let hooks = "queues: {hooks: {push: {url: 'https://example.com', secret: {env: SECRET}}}}";
    let namespace = Namespace::with(hooks);
    assert_eq!(namespace.changes(1, hooks, false), ["queue hooks: Verify"]);
    assert_eq!(namespace.changes(2, hooks, false), ["queue hooks: push secrets: cannot be compared"]);

    let without_secret = hooks.replace(", secret: {env: SECRET}", "");
    assert_eq!(namespace.changes(2, &without_secret, false), [""; 0]);
    assert!(Namespace::with("").changes(2, &without_secret, false)[0].contains("no signing secret"));
}

#[test]
fn pruning_deletes_queues_before_the_bindings_that_reveal_their_held_messages() {
    let expected = [
        "schedule report: Delete",
        "queue jobs: Delete",
        "queue legacy: Delete",
        "binding from events to jobs with key order.#: Delete",
        "exchange events: Delete",
        "policy retry: Delete",
    ];
    let namespace = Namespace::with(SHOP);
    assert_eq!(namespace.changes(2, "", true), expected);
    assert_eq!(namespace.changes(2, "", false), expected.map(|line| line.replace("Delete", "Leave")));
}

#[test]
fn pruning_spares_what_is_not_recorded_or_is_in_another_file() {
    let mut namespace = Namespace::with("queues: {a: {}, b: {}, c: {}, d: {}}");
    namespace.record.objects[0].shared = true;
    namespace.state.queues.remove("b");
    namespace.record.objects.pop();
    assert_eq!(namespace.changes(2, "", true), ["queue a: Forget", "queue b: Forget", "queue c: Delete"]);

    namespace.record.hidden_objects = 1;
    assert!(namespace.plan(2, "", true).is_err());
}

#[test]
fn a_queue_with_messages_keeps_its_routes_but_its_schedule_stops() {
    let none = v1::QueueCounts::default();
    for counts in [
        v1::QueueCounts { scheduled: 1, ..none },
        v1::QueueCounts { leased: 1, ..none },
        v1::QueueCounts { failed: 1, ..none },
    ] {
        let mut namespace = Namespace::with(SHOP);
        namespace.queue("jobs").counts = Some(counts);

        let changes = namespace.changes(2, "", true);
        assert_eq!(changes[0], "schedule report: Delete");
        assert!(changes[1].starts_with("queue jobs: it holds 1 message"), "{changes:?}");
        assert!(changes[2..].iter().all(|line| line.ends_with("Skipped")), "{changes:?}");
    }
}

#[test]
fn pruning_takes_neither_held_messages_nor_the_binding_of_somebody_else() {
    let mut namespace = Namespace::with(SHOP);
    namespace.queue("events@delayed").counts = Some(v1::QueueCounts { scheduled: 2, ..Default::default() });
    namespace.state.add_binding(dwell_client::Binding::to_queue("other", "legacy"));

    let changes = namespace.changes(2, "", true).join("\n");
    assert!(changes.contains("exchange events: it holds 2 messages"), "{changes}");
    assert!(changes.contains("queue legacy: the binding from other to legacy is not pruned"), "{changes}");
}

#[test]
fn pruning_spares_what_a_remaining_object_names() {
    let used = r#"
calendars: {it: {weekly: [{days: [monday], start: "09:00", end: "17:00"}]}}
exchanges: {it: {kind: fanout}}
queues: {it: {}}
"#;
    for (user, refusal) in [
        ("queues: {a: {dead_letter: {exchange: '', routing_key: it}}}", "queue it: queue a still uses it"),
        ("queues: {a: {calendar: it}}", "calendar it: queue a still uses it"),
        ("schedules: {a: {every: 1h, message: {queue: it}}}", "queue it: schedule a still uses it"),
        ("policies: {a: {pattern: a, dead_letter_exchange: it}}", "exchange it: policy a still uses it"),
        ("exchanges: {a: {kind: direct, alternate: it}}", "exchange it: exchange a still uses it"),
    ] {
        let changes = Namespace::with(used).changes(2, user, true);
        assert!(changes.iter().any(|change| change.starts_with(refusal)), "{changes:?}");
    }
}

#[test]
fn a_queue_is_pruned_in_the_run_that_points_its_schedule_elsewhere() {
    let before = "queues: {old: {}}\nschedules: {a: {cron: 0 9 * * *, message: {queue: old}}}";
    let changes = Namespace::with(before).changes(2, &before.replace("old", "new"), true);
    assert_eq!(changes[2], "queue old: Delete");
}

#[test]
fn the_cause_of_a_failure_is_the_refused_object_and_not_a_skipped_one() {
    let mut plan = Namespace::with("").plan(2, "queues: {a: {}, b: {calendar: absent}}", false).unwrap().unwrap();
    plan.skip_rest("of b");
    assert!(summary::first_refusal(&plan).unwrap().starts_with("queue b: calendar absent"));
}

#[test]
fn nothing_is_pruned_if_a_declaration_is_refused() {
    let changes = Namespace::with("queues: {old: {}}").changes(2, "queues: {new: {lease_timeout: 1ms}}", true);
    assert_eq!(changes[1], "queue old: Skipped");
}

const OFFICE: &str = r#"
schedules:
  payroll: {cron: 0 18 L * *, calendar: office, when_closed: previous_day, message: {queue: calls}}
queues:
  calls: {calendar: office}
calendars:
  office:
    weekly: [{days: [monday, friday], start: "09:00", end: "17:00"}]
    dates: [{date: 2027-12-24}]
"#;

#[test]
fn a_calendar_is_declared_before_its_users_and_pruned_after_them() {
    let created = ["calendar office: Create", "queue calls: Create", "schedule payroll: Create"];
    assert_eq!(Namespace::with("").changes(2, OFFICE, false), created);
    let deleted = ["schedule payroll: Delete", "queue calls: Delete", "calendar office: Delete"];
    assert_eq!(Namespace::with(OFFICE).changes(2, "", true), deleted);

    let missing = Namespace::with("").changes(2, "queues: {calls: {calendar: office}}", false);
    assert!(missing[0].contains("calendar office is not in the namespace"), "{missing:?}");
}

#[test]
fn a_calendar_is_compared_regardless_of_order_and_survives_an_export() {
    let namespace = Namespace::with(OFFICE);
    assert_eq!(namespace.changes(2, &OFFICE.replace("monday, friday", "friday, monday"), true), [""; 0]);
    let extended = OFFICE.replace("[{date:", "[{date: 2027-12-31}, {date:");
    let added = r#"calendar office: dates: with {"date":"2027-12-31","periods":[]}"#;
    assert_eq!(namespace.changes(2, &extended, true), [added]);

    let text = snapshot::write(namespace.state.clone(), "shop", 0, now()).unwrap().text;
    assert_eq!(namespace.changes(2, text.strip_prefix("name: shop\nversion: 2\n").unwrap(), true), [""; 0]);
}

#[test]
fn imported_dates_are_no_difference_and_stay_out_of_an_export() {
    let mut namespace = Namespace::with(OFFICE);
    let office = namespace.state.calendars.get_mut("office").unwrap();
    office.declaration = office.definition.clone();
    let holiday = v1::DateEntry { date: "2027-12-25".to_owned(), ..Default::default() };
    office.imported = Some(v1::ImportedDates { dates: vec![holiday.clone()], ..Default::default() });
    office.definition.as_mut().unwrap().dates.push(holiday);

    assert_eq!(namespace.changes(2, OFFICE, true), [""; 0]);
    let changes = namespace.changes(2, &OFFICE.replace("17:00", "18:00"), true);
    assert!(changes[0].contains("18:00") && !changes[0].contains("2027-12-25"), "{changes:?}");

    let export = snapshot::write(namespace.state.clone(), "shop", 0, now()).unwrap();
    assert!(!export.text.contains("2027-12-25"));
    assert_eq!(export.calendars_with_imports, ["office"]);
}

#[test]
fn an_exported_file_changes_nothing_and_recreates_everything() {
    let namespace = Namespace::with(SHOP);
    let text = snapshot::write(namespace.state.clone(), "shop", 0, now()).unwrap().text;
    let objects = text.strip_prefix("name: shop\nversion: 2\n").unwrap();

    assert_eq!(namespace.changes(2, objects, true), [""; 0]);
    assert_eq!(Namespace::with(objects).changes(2, SHOP, true), [""; 0]);
}
