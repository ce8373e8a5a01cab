//! Revising, browsing, forecasting.

use dwell_machine as machine;
use dwell_machine::limits::{BROWSE_PAGE_MAX, HORIZON_MS, HORIZONS_MAX, REVISE_HANDLES_MAX};
use dwell_proto::v1;
use dwell_proto::v1::new_time::Visible;
use dwell_proto::v1::target::By;

use super::{Checked, count, headers, invalid, name, optional_time, page_size, priority, time, under, within};

/// Certain messages of a queue.
#[derive(Debug, PartialEq)]
pub struct Named {
    /// The queue's name.
    pub queue: String,
    /// Which of its messages.
    pub by: By,
    /// Leased ones too.
    pub revoke: bool,
    /// By message id: only messages with greater sequences.
    pub after: u64,
}

/// The messages of a queue that match.
#[derive(Debug, PartialEq)]
pub struct Selected {
    /// The queue's name.
    pub queue: String,
    /// Which of its messages.
    pub filter: machine::Filter,
    /// Leased ones too.
    pub revoke: bool,
    /// A dry run.
    pub count_only: bool,
}

/// What a request for messages asks for.
#[derive(Debug, PartialEq)]
pub enum Wanted {
    /// The message with this sequence.
    Sequence(u64),
    /// Messages with an id of the application's.
    MessageId {
        /// The id.
        message_id: String,
        /// Only those with greater sequences.
        after: u64,
    },
}

/// Names certain messages.
pub fn target(target: Option<v1::Target>) -> Checked<Named> {
    under("target", checked_target(target.unwrap_or_default()))
}

fn checked_target(target: v1::Target) -> Checked<Named> {
    name("queue", &target.queue)?;
    let Some(by) = target.by else { return invalid("by", "must be set: `sequences` or `message_id`") };
    match &by {
        By::Sequences(named) => count("sequences.sequences", named.sequences.len(), 1, REVISE_HANDLES_MAX)?,
        // A message id may hold anything, as when it was published.
        By::MessageId(id) if id.is_empty() => return invalid("message_id", "must have 1 to 255 bytes, not 0"),
        By::MessageId(id) => super::text("message_id", id)?,
    }
    Ok(Named { queue: target.queue, by, revoke: target.revoke, after: target.after })
}

/// Selects messages by a filter, to revise them or, for a dry run, to count them.
pub fn selection(
    selection: Option<v1::Selection>,
    count_only: Option<v1::Selection>,
    now_ms: u64,
) -> Checked<Selected> {
    match (selection, count_only) {
        (Some(_), Some(_)) => {
            invalid("count_only", "must be unset with `selection`: what is only counted is not revised")
        }
        (None, Some(counted)) => {
            let selected = under("count_only", selected(counted, now_ms))?;
            Ok(Selected { count_only: true, ..selected })
        }
        (selection, None) => under("selection", selected(selection.unwrap_or_default(), now_ms)),
    }
}

fn selected(selection: v1::Selection, now_ms: u64) -> Checked<Selected> {
    name("queue", &selection.queue)?;
    let filter = under("filter", filter(selection.filter.unwrap_or_default(), now_ms))?;
    match (selection.all, leaves_out(&filter)) {
        (true, true) => invalid("all", "must be unset beside conditions in `filter`, or `filter` be left out"),
        (false, false) => invalid(
            "filter",
            "must have a condition that leaves messages out (empty `headers` are none); set `all` for every message of \
             the queue",
        ),
        _ => Ok(Selected { queue: selection.queue, filter, revoke: selection.revoke, count_only: false }),
    }
}

/// Selects messages to redrive, or for a dry run to count them: what they are, and whether they are only counted.
pub fn redrive(request: v1::RedriveMatchingRequest, now_ms: u64) -> Checked<(machine::RedriveMatching, bool)> {
    let Selected { queue, mut filter, revoke, count_only } = selection(request.selection, request.count_only, now_ms)?;
    if revoke {
        let field = if count_only { "count_only.revoke" } else { "selection.revoke" };
        return invalid(field, "must be unset: what consumers have is not redriven");
    }
    let to = request.to_queue;
    if !to.is_empty() {
        name("to_queue", &to)?;
    }
    if to == queue {
        return invalid("to_queue", "must be another queue than the one that the messages are in");
    }
    let names_a_state = filter.scheduled || filter.ready || filter.leased;
    filter.ready |= !names_a_state;
    Ok((machine::RedriveMatching { queue, filter, cursor: Default::default(), to }, count_only))
}

/// True if there may be messages that the filter does not choose.
fn leaves_out(filter: &machine::Filter) -> bool {
    let machine::Filter { scheduled, ready, leased, headers, .. } = filter;
    // None of the states means all of them.
    let is_any_state = scheduled == ready && ready == leased;
    let is_any_time = filter.due_from_ms == 0 && filter.due_before_ms == 0;
    let is_any_priority = filter.priority_min == 0 && filter.priority_max.is_none_or(|max| max >= u8::MAX.into());
    !(is_any_state && headers.is_empty() && is_any_time && is_any_priority)
}

fn filter(filter: v1::Filter, now_ms: u64) -> Checked<machine::Filter> {
    headers("headers", &filter.headers)?;
    let mut checked = machine::Filter {
        // Seconds in place of milliseconds would choose all messages, or none.
        due_from_ms: optional_time("due_from_ms", filter.due_from_ms, now_ms)?,
        due_before_ms: optional_time("due_before_ms", filter.due_before_ms, now_ms)?,
        priority_min: priority("priority_min", filter.priority_min)?,
        priority_max: filter.priority_max.map(|max| priority("priority_max", max)).transpose()?,
        headers: filter.headers,
        ..machine::Filter::default()
    };
    for wanted in filter.states {
        match state("states", wanted)? {
            machine::MessageState::Scheduled => checked.scheduled = true,
            machine::MessageState::Ready => checked.ready = true,
            machine::MessageState::Leased => checked.leased = true,
        }
    }
    Ok(checked)
}

fn state(field: &str, state: i32) -> Checked<machine::MessageState> {
    match v1::MessageState::try_from(state) {
        Ok(v1::MessageState::Scheduled) => Ok(machine::MessageState::Scheduled),
        Ok(v1::MessageState::Ready) => Ok(machine::MessageState::Ready),
        Ok(v1::MessageState::Leased) => Ok(machine::MessageState::Leased),
        Ok(v1::MessageState::Unspecified) | Err(_) => {
            invalid(field, format!("must be one of the states, 1 to 3, not {state}"))
        }
    }
}

/// Another due time.
pub fn new_time(time_given: Option<v1::NewTime>, now_ms: u64) -> Checked<machine::Reschedule> {
    let (mut delay_ms, mut deliver_at_ms) = (0, 0);
    match time_given.unwrap_or_default().visible {
        Some(Visible::DelayMs(delay)) => delay_ms = within("time.delay_ms", delay, 0, HORIZON_MS)?,
        Some(Visible::DeliverAtMs(at)) => deliver_at_ms = time("time.deliver_at_ms", at, now_ms)?,
        None => return invalid("time", "must be set: `delay_ms` or `deliver_at_ms`"),
    }
    Ok(machine::Reschedule { delay_ms, deliver_at_ms })
}

/// Checks which messages are asked for, by sequence or by their own id.
pub fn wanted(request: &v1::GetMessageRequest) -> Checked<Wanted> {
    name("queue", &request.queue)?;
    super::text("message_id", &request.message_id)?;
    match (request.sequence, &request.message_id[..]) {
        (0, "") => invalid("sequence", "must be set, or `message_id`"),
        (sequence, "") => Ok(Wanted::Sequence(sequence)),
        (0, message_id) => Ok(Wanted::MessageId { message_id: message_id.to_owned(), after: request.after }),
        _ => invalid("message_id", "must be empty beside a `sequence`: choose one of them"),
    }
}

/// Checks a browse.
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

/// The one state to show.
fn browsed_state(given: i32, of_filter: &[i32]) -> Checked<machine::MessageState> {
    match of_filter {
        [] => state("state", given),
        [of_filter] if given == 0 || given == *of_filter => state("filter.states", *of_filter),
        _ if given == 0 => invalid("filter.states", "must name one state: a browse shows one at a time"),
        _ => invalid("filter.states", format!("must be empty, or name `state` alone, which is {given}")),
    }
}

/// Checks a forecast; its horizons.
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
    use std::collections::BTreeMap;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn target_by(by: Option<By>) -> Result<Named, String> {
        target(Some(v1::Target { queue: "q".into(), by, revoke: true, after: 0 })).map_err(|error| error.to_string())
    }

    fn filtered(filter: v1::Filter) -> Result<machine::Filter, String> {
        let given = v1::Selection { queue: "q".into(), filter: Some(filter), ..Default::default() };
        selection(Some(given), None, NOW_MS).map(|selected| selected.filter).map_err(|error| error.to_string())
    }

    #[test]
    fn a_target_names_1_to_1000_sequences_or_an_id() {
        let sequences = |count| Some(By::Sequences(v1::Sequences { sequences: vec![1; count] }));
        assert_eq!(target_by(None).unwrap_err(), "`target.by` must be set: `sequences` or `message_id`");
        assert_eq!(target_by(sequences(0)).unwrap_err(), "`target.sequences.sequences` must be 1 to 1000, not 0");
        assert_eq!(target_by(sequences(1001)).unwrap_err(), "`target.sequences.sequences` must be 1 to 1000, not 1001");
        assert!(target_by(sequences(1000)).unwrap().revoke);
        let id = |length| Some(By::MessageId("i".repeat(length)));
        assert_eq!(target_by(id(0)).unwrap_err(), "`target.message_id` must have 1 to 255 bytes, not 0");
        assert_eq!(target_by(id(256)).unwrap_err(), "`target.message_id` must have at most 255 bytes, not 256");
        assert!(target_by(id(255)).is_ok());
        assert_eq!(target(None).unwrap_err().to_string(), "`target.queue` must have 1 to 255 bytes, not 0");
    }

    #[test]
    fn a_filter_takes_states_times_near_now_and_priorities_to_255() {
        let none = v1::Filter::default;
        let filter = filtered(v1::Filter { states: vec![1, 3], ..none() }).unwrap();
        assert_eq!((filter.scheduled, filter.ready, filter.leased), (true, false, true));
        for (wrong, field) in [
            (v1::Filter { states: vec![0], ..none() }, "`selection.filter.states`"),
            (v1::Filter { states: vec![4], ..none() }, "`selection.filter.states`"),
            (v1::Filter { due_from_ms: Some(1_800_000_000), ..none() }, "`selection.filter.due_from_ms`"),
            (v1::Filter { due_before_ms: Some(0), ..none() }, "`selection.filter.due_before_ms`"),
            (v1::Filter { priority_min: 256, ..none() }, "`selection.filter.priority_min`"),
            (v1::Filter { priority_max: Some(256), ..none() }, "`selection.filter.priority_max`"),
        ] {
            let problem = filtered(wrong).unwrap_err();
            assert!(problem.starts_with(field), "{problem}");
        }
    }

    #[test]
    fn a_selection_without_a_condition_is_refused_unless_it_says_all() {
        let refusal = "`selection.filter` must have a condition that leaves messages out (empty `headers` are none); set \
                       `all` for every message of the queue";
        let none = v1::Filter::default;
        for empty in [
            None,
            Some(none()),
            Some(v1::Filter { headers: BTreeMap::new(), ..none() }),
            Some(v1::Filter { states: vec![3, 2, 1], ..none() }),
            Some(v1::Filter { priority_min: 0, priority_max: Some(255), ..none() }),
        ] {
            let given = v1::Selection { queue: "q".into(), filter: empty, ..Default::default() };
            let refused = selection(Some(given.clone()), None, NOW_MS).unwrap_err();
            assert_eq!(refused.to_string(), refusal, "{given:?}");
            let refused = selection(None, Some(given.clone()), NOW_MS).unwrap_err().to_string();
            assert_eq!(refused, refusal.replace("selection.", "count_only."), "{given:?}");
            let all = v1::Selection { all: true, ..given };
            assert!(selection(Some(all), None, NOW_MS).is_ok());
        }
    }

    #[test]
    fn a_selection_of_all_has_no_conditions_and_one_with_conditions_is_not_of_all() {
        let none = v1::Filter::default;
        let headers = BTreeMap::from([("customer".to_owned(), "4".to_owned())]);
        let time_ms = Some(NOW_MS as i64);
        for conditions in [
            v1::Filter { headers, ..none() },
            v1::Filter { states: vec![1, 2], ..none() },
            v1::Filter { due_from_ms: time_ms, ..none() },
            v1::Filter { due_before_ms: time_ms, ..none() },
            v1::Filter { priority_min: 1, ..none() },
            v1::Filter { priority_max: Some(254), ..none() },
        ] {
            assert!(filtered(conditions.clone()).is_ok(), "{conditions:?}");
            let given = v1::Selection { queue: "q".into(), filter: Some(conditions), all: true, ..Default::default() };
            let refused = selection(Some(given), None, NOW_MS).unwrap_err().to_string();
            let expected = "`selection.all` must be unset beside conditions in `filter`, or `filter` be left out";
            assert_eq!(refused, expected);
        }
    }

    #[test]
    fn messages_are_revised_or_counted_and_not_both() {
        let all = || Some(v1::Selection { queue: "q".into(), all: true, ..Default::default() });
        assert!(!selection(all(), None, NOW_MS).unwrap().count_only);
        assert!(selection(None, all(), NOW_MS).unwrap().count_only);
        assert!(
            selection(all(), all(), NOW_MS).unwrap_err().to_string().starts_with("`count_only` must be unset with")
        );
        let nothing = selection(None, None, NOW_MS).unwrap_err().to_string();
        assert_eq!(nothing, "`selection.queue` must have 1 to 255 bytes, not 0");
    }

    #[test]
    fn a_redrive_is_of_ready_messages_unless_it_names_others_and_leads_elsewhere() {
        let with = |selection: v1::Selection, to_queue: &str| {
            let selection = Some(v1::Selection { queue: "q".into(), ..selection });
            let request = v1::RedriveMatchingRequest { selection, to_queue: to_queue.into(), ..Default::default() };
            redrive(request, NOW_MS).map(|(redrive, _)| redrive).map_err(|error| error.to_string())
        };
        let all = || v1::Selection { all: true, ..Default::default() };
        let filter = with(all(), "").unwrap().filter;
        assert_eq!((filter.scheduled, filter.ready, filter.leased), (false, true, false));
        let scheduled = Some(v1::Filter { states: vec![1], ..Default::default() });
        let filter = with(v1::Selection { filter: scheduled, ..Default::default() }, "other").unwrap().filter;
        assert_eq!((filter.scheduled, filter.ready, filter.leased), (true, false, false));
        assert!(with(all(), "q").unwrap_err().starts_with("`to_queue` must be another queue"));
        assert!(with(all(), &"q".repeat(256)).unwrap_err().starts_with("`to_queue` must have 1 to 255 bytes"));
        assert!(with(v1::Selection { revoke: true, ..all() }, "").unwrap_err().starts_with("`selection.revoke` must"));
        assert!(
            with(v1::Selection::default(), "").unwrap_err().starts_with("`selection.filter` must have a condition")
        );
    }

    #[test]
    fn a_message_is_got_by_its_sequence_or_by_its_own_id() {
        let get = |sequence, message_id: &str| {
            let message_id = message_id.to_owned();
            let request =
                v1::GetMessageRequest { queue: "q".into(), sequence, message_id, after: 7, ..Default::default() };
            wanted(&request).map_err(|error| error.to_string())
        };
        assert_eq!(get(5, ""), Ok(Wanted::Sequence(5)));
        assert_eq!(get(0, "m"), Ok(Wanted::MessageId { message_id: "m".into(), after: 7 }));
        assert_eq!(get(0, "").unwrap_err(), "`sequence` must be set, or `message_id`");
        assert_eq!(get(5, "m").unwrap_err(), "`message_id` must be empty beside a `sequence`: choose one of them");
        assert_eq!(get(0, &"m".repeat(256)).unwrap_err(), "`message_id` must have at most 255 bytes, not 256");
    }

    #[test]
    fn a_reschedule_has_a_delay_or_a_time() {
        let with = |visible| new_time(Some(v1::NewTime { visible }), NOW_MS).map_err(|error| error.to_string());
        assert_eq!(with(Some(Visible::DelayMs(5))).unwrap().delay_ms, 5);
        assert_eq!(with(None).unwrap_err(), "`time` must be set: `delay_ms` or `deliver_at_ms`");
        assert_eq!(with(Some(Visible::DelayMs(-1))).unwrap_err(), "`time.delay_ms` must be 0 to 315360000000, not -1");
        assert!(with(Some(Visible::DeliverAtMs(1_800_000_000))).unwrap_err().starts_with("`time.deliver_at_ms`"));
    }

    #[test]
    fn a_forecast_has_100_horizons_at_most_and_none_in_the_past() {
        let with = |horizons_ms| {
            let request = v1::ForecastRequest { queue: "q".into(), horizons_ms, ..Default::default() };
            forecast(&request).map_err(|error| error.to_string())
        };
        assert_eq!(with(vec![0, 60_000]), Ok(vec![0, 60_000]));
        assert_eq!(with(vec![1; 101]).unwrap_err(), "`horizons_ms` must be at most 100, not 101");
        assert_eq!(with(vec![1, -1]).unwrap_err(), "`horizons_ms[1]` must be 0 to 315360000000, not -1");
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
        assert_eq!(show(0, &[]).unwrap_err(), "`state` must be one of the states, 1 to 3, not 0");
        assert_eq!(show(0, &[4]).unwrap_err(), "`filter.states` must be one of the states, 1 to 3, not 4");
        let several = "`filter.states` must name one state: a browse shows one at a time";
        assert_eq!(show(0, &[1, 2]).unwrap_err(), several);
        for states in [&[1][..], &[1, 2]] {
            let another = "`filter.states` must be empty, or name `state` alone, which is 2";
            assert_eq!(show(2, states).unwrap_err(), another);
        }
    }

    #[test]
    fn a_browse_takes_the_filter_of_a_recall_and_needs_none() {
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
