//! Validates requests to modify or browse a queue's messages, or to forecast when they become due.

use std::collections::BTreeMap;

use dwell_machine as machine;
use dwell_machine::limits::{BROWSE_PAGE_MAX, HORIZON_MS, HORIZONS_MAX, MUTATE_HANDLES_MAX};
use dwell_proto::limits::BATCHED_MUTATIONS_MAX;
use dwell_proto::v1;
use dwell_proto::v1::new_time::Visible;
use dwell_proto::v1::target::By;

use super::calendar_timing::calendar_timing;
use super::enums::required;
use super::error_groups::error_group;
use super::{
    Checked, count, header_names, headers, invalid, name, optional_name, optional_time, page_size, priority, time,
    under, within,
};
use crate::auth::requirements::probes_content;

/// The change that a request makes to each of its messages.
#[derive(Debug)]
pub struct Change {
    pub mutation: machine::Mutation,
    /// The calendar that computes the due time of a reschedule.
    pub calendar: Option<Box<machine::CalendarTiming>>,
}

impl From<machine::Mutation> for Change {
    fn from(mutation: machine::Mutation) -> Change {
        Change { mutation, calendar: None }
    }
}

/// A set of messages in one queue, identified by sequence numbers or by a message ID.
#[derive(Debug, PartialEq)]
pub struct Named {
    /// The queue's name.
    pub queue: String,
    /// The target messages, identified by sequence number or by message ID.
    pub by: By,
    /// Whether to include messages that are currently leased to a consumer.
    pub revoke: bool,
    /// The pagination cursor for a lookup by message ID. Only messages with a higher sequence number are included.
    pub after: u64,
    /// Whether to delete the history of the messages.
    pub forget_history: bool,
}

/// Where a bulk operation looks for messages.
#[derive(Debug, PartialEq)]
pub enum Scope {
    Queue(String),
    AllQueues,
    /// Sequence numbers by queue name, and the namespace that the handles name, if any.
    Handles {
        sequences: BTreeMap<String, Vec<u64>>,
        namespace: Option<String>,
    },
}

/// The messages of a bulk operation.
#[derive(Debug, PartialEq)]
pub struct Selected {
    pub scope: Scope,
    /// The filter that messages must match.
    pub filter: machine::Filter,
    /// Whether to include messages that are currently leased to a consumer.
    pub revoke: bool,
    /// Whether this is a dry run, which only counts the messages.
    pub dry_run: bool,
    /// Whether the filter requires the permission to browse.
    pub probes_content: bool,
    /// Whether to delete the history of the messages.
    pub forget_history: bool,
}

/// The lookup key of a `GetMessage` request.
#[derive(Debug, PartialEq)]
pub enum Wanted {
    /// The message with this sequence number.
    Sequence(u64),
    /// All messages with this application-assigned message ID.
    MessageId {
        /// The message ID to look up.
        message_id: String,
        /// The pagination cursor. Only messages with a higher sequence number are returned.
        after: u64,
    },
}

/// Validates the `Target` that identifies the messages to recall, reschedule or expire.
pub fn target(target: Option<v1::Target>) -> Checked<Named> {
    under("target", checked_target(target.unwrap_or_default()))
}

/// Rejects the `forget_history` in the field `parent` of a request that is not a recall.
pub fn keeps_history(parent: &str, forget_history: bool) -> Checked<()> {
    if forget_history {
        return under(parent, invalid("forget_history", "must not be set, because only a recall can forget a job"));
    }
    Ok(())
}

/// Like [`target`], for a retry.
pub fn retried_target(given: Option<v1::Target>) -> Checked<Named> {
    let named = target(given)?;
    if named.revoke {
        return invalid("target.revoke", "must not be set, because leased messages cannot be retried");
    }
    Ok(named)
}

/// Checks the number of requests in a batch.
pub fn mutation_batch(request: &v1::MutateBatchRequest) -> Checked<()> {
    // A retry of the batch needs the stored outcomes of all its requests.
    const _: () = assert!(BATCHED_MUTATIONS_MAX as u64 <= dwell_machine::limits::PRODUCER_WINDOW);
    count("mutations", request.mutations.len(), 1, BATCHED_MUTATIONS_MAX)
}

/// Like [`target`], for a request in a batch.
pub fn batched_target(given: Option<v1::Target>) -> Checked<Named> {
    let named = target(given)?;
    if named.forget_history {
        return invalid("target.forget_history", "must not be set in a batch; call `Recall` instead");
    }
    Ok(named)
}

fn checked_target(target: v1::Target) -> Checked<Named> {
    name("queue", &target.queue)?;
    let Some(by) = target.by else { return invalid("by", "must specify either `sequences` or a message ID") };
    match &by {
        By::Sequences(named) => count("sequences.sequences", named.sequences.len(), 1, MUTATE_HANDLES_MAX)?,
        // Do not restrict the characters in the message ID, because publish requests do not restrict them either.
        By::MessageId(id) if id.is_empty() => return invalid("message_id", "must not be empty"),
        By::MessageId(id) => super::text("message_id", id)?,
    }
    Ok(Named {
        queue: target.queue,
        by,
        revoke: target.revoke,
        after: target.after,
        forget_history: target.forget_history,
    })
}

/// Validates the queue and filter of a bulk operation or dry run.
pub fn selection(selection: Option<v1::Selection>, now_ms: u64) -> Checked<Selected> {
    under("selection", selected(selection.unwrap_or_default(), now_ms))
}

fn selected(selection: v1::Selection, now_ms: u64) -> Checked<Selected> {
    let scope = scope(&selection)?;
    let probes_content = probes_content(&selection);
    let mut filter = under("filter", filter(selection.filter.unwrap_or_default(), now_ms))?;
    let is_listed = !selection.handles.is_empty();
    if is_listed && selection.forget_history && leaves_out(&filter) {
        return invalid("forget_history", "cannot be combined with both `handles` and `filter`; remove the filter");
    }
    if is_listed && !filter.names_a_state() {
        filter = machine::Filter { scheduled: true, ready: true, leased: true, retained: true, failed: true, ..filter };
    }
    match (selection.all, is_listed || leaves_out(&filter)) {
        (true, _) if selection.queue.is_empty() => invalid("all", "requires a queue; purge one queue at a time"),
        (false, false) if selection.all_queues => {
            invalid("filter", "must have a condition that excludes some messages")
        }
        (true, true) => invalid("all", "cannot be combined with conditions in `filter`; set only one of them"),
        (false, false) => invalid(
            "filter",
            "must have a condition that excludes some messages (empty `headers` do not count); set `all` to select \
             every message in the queue",
        ),
        _ => Ok(Selected {
            scope,
            filter,
            revoke: selection.revoke,
            dry_run: selection.dry_run,
            probes_content,
            forget_history: selection.forget_history,
        }),
    }
}

fn scope(selection: &v1::Selection) -> Checked<Scope> {
    let v1::Selection { queue, all_queues, handles, .. } = selection;
    match (!queue.is_empty(), *all_queues, !handles.is_empty()) {
        (_, false, false) => name("queue", queue).map(|_| Scope::Queue(queue.clone())),
        (false, true, false) => Ok(Scope::AllQueues),
        (false, false, true) => listed(handles),
        (true, true, false) => invalid("all_queues", "cannot be combined with a queue name"),
        (_, _, true) => invalid("handles", "cannot be combined with a queue name or `all_queues`"),
    }
}

fn listed(handles: &[v1::Handle]) -> Checked<Scope> {
    count("handles", handles.len(), 1, MUTATE_HANDLES_MAX)?;
    let mut sequences = BTreeMap::<String, Vec<u64>>::new();
    let mut namespace = None;
    for (position, handle) in handles.iter().enumerate() {
        name(&format!("handles[{position}].queue"), &handle.queue)?;
        super::text(&format!("handles[{position}].namespace"), &handle.namespace)?;
        if !handle.namespace.is_empty()
            && *namespace.get_or_insert_with(|| handle.namespace.clone()) != handle.namespace
        {
            return invalid("handles", "must all belong to one namespace");
        }
        sequences.entry(handle.queue.clone()).or_default().push(handle.sequence);
    }
    Ok(Scope::Handles { sequences, namespace })
}

/// Validates the selection of a bulk retry.
pub fn retried(given: Option<v1::Selection>, now_ms: u64) -> Checked<Selected> {
    let selected = selection(given, now_ms)?;
    if selected.revoke {
        return invalid("selection.revoke", "must not be set, because leased messages cannot be retried");
    }
    Ok(selected)
}

/// Validates a request to move messages. Returns the messages and their destination.
pub fn moved(request: v1::MoveMatchingRequest, now_ms: u64) -> Checked<(Selected, String)> {
    let selected = selection(request.selection, now_ms)?;
    if selected.revoke {
        return invalid("selection.revoke", "must not be set, because leased messages cannot be moved");
    }
    keeps_history("selection", selected.forget_history)?;
    let to = request.to_queue;
    name("to_queue", &to)?;
    let is_source = match &selected.scope {
        Scope::Queue(queue) => *queue == to,
        Scope::Handles { sequences, .. } => sequences.contains_key(&to),
        Scope::AllQueues => return invalid("to_queue", "requires a source queue or handles"),
    };
    if is_source {
        return invalid("to_queue", "must differ from the source queue; to run failed jobs again, retry them");
    }
    if to.ends_with(machine::HOLDING_QUEUE_SUFFIX) {
        return invalid("to_queue", format!("must not be a holding queue, which delivers nothing (got `{to}`)"));
    }
    Ok((selected, to))
}

/// Returns the filter's message ID, if it has no other condition.
pub fn sole_id(filter: &machine::Filter) -> Option<&str> {
    let rest = machine::Filter { message_id: String::new(), ..filter.clone() };
    (!filter.message_id.is_empty() && !leaves_out(&rest)).then_some(filter.message_id.as_str())
}

/// Returns `true` unless the filter matches every possible message.
fn leaves_out(filter: &machine::Filter) -> bool {
    let machine::Filter { scheduled, ready, leased, retained, failed, .. } = filter;
    // Omitting only retained or failed messages is not a condition, because that still empties a healthy queue.
    let is_any_state = matches!(
        (scheduled, ready, leased, *retained || *failed),
        (true, true, true, _) | (false, false, false, false)
    );
    let is_any_time = filter.due_from_ms == 0 && filter.due_before_ms == 0;
    let is_any_priority = filter.priority_min == 0 && filter.priority_max.is_none_or(|max| max >= u8::MAX.into());
    !(is_any_state && !filter.has_content_condition() && is_any_time && is_any_priority)
        || filter.has_failure_condition()
}

fn filter(filter: v1::Filter, now_ms: u64) -> Checked<machine::Filter> {
    super::text("message_id_prefix", &filter.message_id_prefix)?;
    super::text("message_id", &filter.message_id)?;
    headers("headers", &filter.headers)?;
    header_names("absent_headers", filter.absent_headers.iter())?;
    let mut checked = machine::Filter {
        // Check the range, because a timestamp given in seconds instead of milliseconds would silently match all
        // messages or none.
        due_from_ms: optional_time("due_from_ms", filter.due_from_ms, now_ms)?,
        due_before_ms: optional_time("due_before_ms", filter.due_before_ms, now_ms)?,
        error_group: filter.error_group.as_deref().map(error_group).transpose()?,
        retrying: filter.retrying,
        priority_min: priority("priority_min", filter.priority_min)?,
        priority_max: filter.priority_max.map(|max| priority("priority_max", max)).transpose()?,
        message_id_prefix: filter.message_id_prefix,
        message_id: filter.message_id,
        headers: filter.headers,
        absent_headers: filter.absent_headers,
        ..machine::Filter::default()
    };
    // A group must be acted on as it was listed, although bulk operations skip some states by default.
    if checked.has_failure_condition() && filter.states.is_empty() {
        checked.scheduled = true;
        checked.ready = true;
        [checked.leased, checked.retained, checked.failed] = [!filter.retrying; 3];
    }
    for wanted in filter.states {
        match required("states", wanted)? {
            machine::MessageState::Scheduled => checked.scheduled = true,
            machine::MessageState::Ready => checked.ready = true,
            machine::MessageState::Leased => checked.leased = true,
            machine::MessageState::Retained => checked.retained = true,
            machine::MessageState::Failed => checked.failed = true,
        }
    }
    Ok(checked)
}

/// Validates the new due time in a reschedule request.
pub fn new_time(time_given: Option<v1::NewTime>, now_ms: u64) -> Checked<Change> {
    let v1::NewTime { visible, calendar } = time_given.unwrap_or_default();
    let calendar = under("time.calendar", calendar.map(calendar_timing).transpose())?.map(Box::new);

    let mut delay_ms = 0;
    let mut due_at_ms = 0;
    match visible {
        Some(Visible::DelayMs(delay)) => delay_ms = within("time.delay_ms", delay, 0, HORIZON_MS)?,
        Some(Visible::DueAtMs(at)) => due_at_ms = time("time.due_at_ms", at, now_ms)?,
        None if calendar.is_some() => {}
        None => return invalid("time", "must specify `delay`, `due_at` or `calendar`"),
    }
    Ok(Change { mutation: machine::Mutation::Reschedule(machine::Reschedule { delay_ms, due_at_ms }), calendar })
}

/// Validates a message lookup, which specifies either a sequence number or a message ID.
pub fn wanted(request: &v1::GetMessageRequest) -> Checked<Wanted> {
    name("queue", &request.queue)?;
    super::text("message_id", &request.message_id)?;
    match (request.sequence, &request.message_id[..]) {
        (0, "") => invalid("sequence", "or a message ID must be set"),
        (sequence, "") => Ok(Wanted::Sequence(sequence)),
        (0, message_id) => Ok(Wanted::MessageId { message_id: message_id.to_owned(), after: request.after }),
        _ => invalid("message_id", "cannot be combined with `sequence`; set only one of them"),
    }
}

/// Validates a search request. The queue is `None` for all queues.
pub fn search(
    request: v1::SearchMessagesRequest,
    now_ms: u64,
) -> Checked<(Option<String>, machine::Filter, machine::SearchPurpose)> {
    optional_name("queue", &request.queue)?;
    let limit = page_size(request.limit).or_else(|error| invalid("limit", error.problem))?;
    let filter = under("filter", filter(request.filter.unwrap_or_default(), now_ms))?;
    Ok((Some(request.queue).filter(|queue| !queue.is_empty()), filter, machine::SearchPurpose::List(limit)))
}

/// Validates an export request and returns its filter.
pub fn export(request: &v1::ExportMessagesRequest, now_ms: u64) -> Checked<machine::Filter> {
    name("queue", &request.queue)?;
    let given = request.filter.clone().unwrap_or_default();
    if !given.states.is_empty() {
        return invalid("filter.states", "must be empty; select by the `state` of each result instead");
    }
    under("filter", filter(given, now_ms))
}

/// Validates a browse request.
pub fn browse(request: v1::BrowseMessagesRequest, now_ms: u64) -> Checked<machine::Browse> {
    name("queue", &request.queue)?;
    let given = request.filter.unwrap_or_default();
    let state = browsed_state(request.state, &given.states)?;
    Ok(machine::Browse {
        queue: request.queue,
        state,
        filter: under("filter", filter(given, now_ms))?,
        cursor: request.page_token,
        limit: page_size(request.page_size)?.min(BROWSE_PAGE_MAX),
        with_bodies: request.with_bodies,
    })
}

/// Returns the message state to browse, taken from the request's `state` or `filter.states` field. Only one state can
/// be browsed at a time.
fn browsed_state(given: i32, of_filter: &[i32]) -> Checked<machine::MessageState> {
    match of_filter {
        [] => required("state", given),
        [of_filter] if given == 0 || given == *of_filter => required("filter.states", *of_filter),
        _ if given == 0 => invalid("filter.states", "must contain exactly one state when browsing"),
        _ => invalid("filter.states", format!("must be empty or contain only the value of `state` ({given})")),
    }
}

/// Validates a request to forecast how many messages will become due. Returns the look-ahead periods in milliseconds.
pub fn forecast(request: &v1::ForecastRequest) -> Checked<Vec<u64>> {
    name("queue", &request.queue)?;
    count("horizons_ms", request.horizons_ms.len(), 0, HORIZONS_MAX)?;
    let horizons = request.horizons_ms.iter().enumerate();
    horizons
        .map(|(position, horizon_ms)| within(&format!("horizons_ms[{position}]"), *horizon_ms, 0, HORIZON_MS))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn target_by(by: Option<By>) -> Result<Named, String> {
        target(Some(v1::Target { queue: "q".into(), by, revoke: true, after: 0, forget_history: false }))
            .map_err(|error| error.to_string())
    }

    fn filtered(filter: v1::Filter) -> Result<machine::Filter, String> {
        let given = v1::Selection { queue: "q".into(), filter: Some(filter), ..Default::default() };
        selection(Some(given), NOW_MS).map(|selected| selected.filter).map_err(|error| error.to_string())
    }

    #[test]
    fn a_target_names_1_to_1000_sequences_or_an_id() {
        let sequences = |count| Some(By::Sequences(v1::Sequences { sequences: vec![1; count] }));
        assert_eq!(target_by(None).unwrap_err(), "`target.by` must specify either `sequences` or a message ID");
        assert_eq!(
            target_by(sequences(0)).unwrap_err(),
            "`target.sequences.sequences` must have 1 to 1000 entries (got 0)"
        );
        assert_eq!(
            target_by(sequences(1001)).unwrap_err(),
            "`target.sequences.sequences` must have 1 to 1000 entries (got 1001)"
        );
        assert!(target_by(sequences(1000)).unwrap().revoke);
        let id = |length| Some(By::MessageId("i".repeat(length)));
        assert_eq!(target_by(id(0)).unwrap_err(), "`target.message_id` must not be empty");
        assert_eq!(target_by(id(256)).unwrap_err(), "`target.message_id` must be at most 255 bytes (got 256 bytes)");
        assert!(target_by(id(255)).is_ok());
        assert_eq!(target(None).unwrap_err().to_string(), "`target.queue` must not be empty");
    }

    #[test]
    fn filter_states_times_and_priorities_are_validated() {
        let none = v1::Filter::default;
        let filter = filtered(v1::Filter { states: vec![1, 3], ..none() }).unwrap();
        assert_eq!((filter.scheduled, filter.ready, filter.leased), (true, false, true));
        for (wrong, field) in [
            (v1::Filter { states: vec![0], ..none() }, "`selection.filter.states`"),
            (v1::Filter { states: vec![6], ..none() }, "`selection.filter.states`"),
            (v1::Filter { due_from_ms: Some(1_800_000_000), ..none() }, "`selection.filter.due_from_ms`"),
            (v1::Filter { due_before_ms: Some(0), ..none() }, "`selection.filter.due_before_ms`"),
            (v1::Filter { absent_headers: vec![String::new()], ..none() }, "`selection.filter.absent_headers`"),
            (v1::Filter { priority_min: 256, ..none() }, "`selection.filter.priority_min`"),
            (v1::Filter { priority_max: Some(256), ..none() }, "`selection.filter.priority_max`"),
        ] {
            let problem = filtered(wrong).unwrap_err();
            assert!(problem.starts_with(field), "{problem}");
        }
    }

    #[test]
    fn a_selection_without_conditions_requires_all() {
        let refusal = "`selection.filter` must have a condition that excludes some messages (empty `headers` do not \
                       count); set `all` to select every message in the queue";
        let none = v1::Filter::default;
        for empty in [
            None,
            Some(none()),
            Some(v1::Filter { headers: BTreeMap::new(), ..none() }),
            Some(v1::Filter { states: vec![3, 2, 1], ..none() }),
            Some(v1::Filter { states: vec![4, 3, 2, 1], ..none() }),
            Some(v1::Filter { priority_min: 0, priority_max: Some(255), ..none() }),
        ] {
            let given = v1::Selection { queue: "q".into(), filter: empty, ..Default::default() };
            let refused = selection(Some(given.clone()), NOW_MS).unwrap_err();
            assert_eq!(refused.to_string(), refusal, "{given:?}");
            let refused =
                selection(Some(v1::Selection { dry_run: true, ..given.clone() }), NOW_MS).unwrap_err().to_string();
            assert_eq!(refused, refusal, "{given:?}");
            let all = v1::Selection { all: true, ..given };
            assert!(selection(Some(all), NOW_MS).is_ok());
        }
    }

    #[test]
    fn all_and_filter_conditions_are_mutually_exclusive() {
        let none = v1::Filter::default;
        let headers = BTreeMap::from([("customer".to_owned(), "4".to_owned())]);
        let time_ms = Some(NOW_MS as i64);
        for conditions in [
            v1::Filter { headers, ..none() },
            v1::Filter { absent_headers: vec!["trace".into()], ..none() },
            v1::Filter { states: vec![1, 2], ..none() },
            v1::Filter { states: vec![4], ..none() },
            v1::Filter { states: vec![5], ..none() },
            v1::Filter { due_from_ms: time_ms, ..none() },
            v1::Filter { due_before_ms: time_ms, ..none() },
            v1::Filter { priority_min: 1, ..none() },
            v1::Filter { priority_max: Some(254), ..none() },
        ] {
            assert!(filtered(conditions.clone()).is_ok(), "{conditions:?}");
            let given = v1::Selection { queue: "q".into(), filter: Some(conditions), all: true, ..Default::default() };
            let refused = selection(Some(given), NOW_MS).unwrap_err().to_string();
            let expected = "`selection.all` cannot be combined with conditions in `filter`; set only one of them";
            assert_eq!(refused, expected);
        }
    }

    #[test]
    fn a_selection_has_one_scope_and_cannot_purge_all_queues() {
        let field = |given| selection(Some(given), NOW_MS).unwrap_err().field;
        let everywhere = || v1::Selection { all_queues: true, ..Default::default() };
        assert_eq!(field(everywhere()), "selection.filter");
        assert_eq!(field(v1::Selection { all: true, ..everywhere() }), "selection.all");
        assert_eq!(field(v1::Selection { queue: "q".into(), ..everywhere() }), "selection.all_queues");
        let handles = vec![v1::Handle { queue: "q".into(), sequence: 1, ..Default::default() }];
        assert_eq!(field(v1::Selection { handles, ..everywhere() }), "selection.handles");
    }

    #[test]
    fn a_selection_is_required_and_can_be_a_dry_run() {
        let all = |dry_run| Some(v1::Selection { queue: "q".into(), all: true, dry_run, ..Default::default() });
        assert!(!selection(all(false), NOW_MS).unwrap().dry_run);
        assert!(selection(all(true), NOW_MS).unwrap().dry_run);
        let nothing = selection(None, NOW_MS).unwrap_err().to_string();
        assert_eq!(nothing, "`selection.queue` must not be empty");
    }

    #[test]
    fn a_move_needs_another_ordinary_queue() {
        let with = |selection: v1::Selection, to_queue: &str| {
            let selection = Some(v1::Selection { queue: "q".into(), ..selection });
            let request = v1::MoveMatchingRequest { selection, to_queue: to_queue.into() };
            moved(request, NOW_MS).map(drop).map_err(|error| error.field.to_string())
        };
        let all = || v1::Selection { all: true, ..Default::default() };
        assert_eq!(with(all(), "other"), Ok(()));
        for to_queue in ["", "q", "x@delayed", &"q".repeat(256)] {
            assert_eq!(with(all(), to_queue).unwrap_err(), "to_queue");
        }
        assert_eq!(with(v1::Selection { revoke: true, ..all() }, "other").unwrap_err(), "selection.revoke");
        assert_eq!(with(v1::Selection::default(), "other").unwrap_err(), "selection.filter");
    }

    #[test]
    fn a_retry_revokes_no_lease() {
        let selection = v1::Selection { queue: "q".into(), all: true, revoke: true, ..Default::default() };
        assert_eq!(retried(Some(selection), NOW_MS).unwrap_err().field, "selection.revoke");
        let target = v1::Target {
            queue: "q".into(),
            by: Some(By::MessageId("m".into())),
            revoke: true,
            after: 0,
            forget_history: false,
        };
        assert_eq!(retried_target(Some(target)).unwrap_err().field, "target.revoke");
    }

    #[test]
    fn a_message_is_looked_up_by_sequence_or_message_id() {
        let get = |sequence, message_id: &str| {
            let message_id = message_id.to_owned();
            let request = v1::GetMessageRequest { queue: "q".into(), sequence, message_id, after: 7 };
            wanted(&request).map_err(|error| error.to_string())
        };
        assert_eq!(get(5, ""), Ok(Wanted::Sequence(5)));
        assert_eq!(get(0, "m"), Ok(Wanted::MessageId { message_id: "m".into(), after: 7 }));
        assert_eq!(get(0, "").unwrap_err(), "`sequence` or a message ID must be set");
        assert_eq!(get(5, "m").unwrap_err(), "`message_id` cannot be combined with `sequence`; set only one of them");
        assert_eq!(get(0, &"m".repeat(256)).unwrap_err(), "`message_id` must be at most 255 bytes (got 256 bytes)");
    }

    #[test]
    fn a_reschedule_has_a_delay_or_a_time() {
        let with = |visible| {
            new_time(Some(v1::NewTime { visible, calendar: None }), NOW_MS).map_err(|error| error.to_string())
        };
        let delayed = machine::Mutation::Reschedule(machine::Reschedule { delay_ms: 5, due_at_ms: 0 });
        assert_eq!(with(Some(Visible::DelayMs(5))).unwrap().mutation, delayed);
        assert_eq!(with(None).unwrap_err(), "`time` must specify `delay`, `due_at` or `calendar`");
        assert_eq!(
            with(Some(Visible::DelayMs(-1))).unwrap_err(),
            "`time.delay_ms` must be between 0 and 10 years (got -1 ms)"
        );
        assert!(with(Some(Visible::DueAtMs(1_800_000_000))).unwrap_err().starts_with("`time.due_at_ms`"));
    }

    #[test]
    fn a_forecast_has_100_horizons_at_most_and_none_in_the_past() {
        let with = |horizons_ms| {
            let request = v1::ForecastRequest { queue: "q".into(), horizons_ms };
            forecast(&request).map_err(|error| error.to_string())
        };
        assert_eq!(with(vec![0, 60_000]), Ok(vec![0, 60_000]));
        assert_eq!(with(vec![1; 101]).unwrap_err(), "`horizons_ms` must have at most 100 entries (got 101)");
        assert_eq!(with(vec![1, -1]).unwrap_err(), "`horizons_ms[1]` must be between 0 and 10 years (got -1 ms)");
    }

    #[test]
    fn a_browse_shows_one_state() {
        let show = |state, states: &[i32]| {
            let filter = (!states.is_empty()).then(|| v1::Filter { states: states.to_vec(), ..Default::default() });
            let request = v1::BrowseMessagesRequest { queue: "q".into(), state, filter, ..Default::default() };
            browse(request, NOW_MS).map(|browse| (browse.state, browse.limit)).map_err(|error| error.to_string())
        };
        for (state, states) in [(2, &[][..]), (2, &[2]), (0, &[2])] {
            assert_eq!(show(state, states), Ok((machine::MessageState::Ready, 100)));
        }
        assert_eq!(
            show(0, &[]).unwrap_err(),
            "`state` must be one of scheduled, ready, leased, retained, failed (got 0)"
        );
        assert_eq!(
            show(0, &[6]).unwrap_err(),
            "`filter.states` must be one of scheduled, ready, leased, retained, failed (got 6)"
        );
        let several = "`filter.states` must contain exactly one state when browsing";
        assert_eq!(show(0, &[1, 2]).unwrap_err(), several);
        for states in [&[1][..], &[1, 2]] {
            let another = "`filter.states` must be empty or contain only the value of `state` (2)";
            assert_eq!(show(2, states).unwrap_err(), another);
        }
    }

    #[test]
    fn browsing_accepts_an_optional_filter() {
        let with = |filter| {
            let request = v1::BrowseMessagesRequest { queue: "q".into(), state: 1, filter, ..Default::default() };
            browse(request, NOW_MS).map(|browse| browse.filter).map_err(|error| error.to_string())
        };
        assert_eq!(with(None), Ok(machine::Filter::default()));
        let headers = BTreeMap::from([("customer".to_owned(), "4".to_owned())]);
        let filter = v1::Filter { headers: headers.clone(), priority_max: Some(9), ..Default::default() };
        let checked = with(Some(filter)).unwrap();
        assert_eq!((checked.headers, checked.priority_max), (headers, Some(9)));
        let seconds = v1::Filter { due_from_ms: Some(1_800_000_000), ..Default::default() };
        assert!(with(Some(seconds)).unwrap_err().starts_with("`filter.due_from_ms` must be"));
    }
}
