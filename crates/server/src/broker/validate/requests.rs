//! Helpers for property tests and fuzzers. They build sample requests and convert encoded requests into commands.

#![allow(clippy::unwrap_used, reason = "property tests and fuzzers detect failures as panics")]

use std::collections::BTreeMap;

use bytes::Bytes;
use dwell_machine::{Batch, Command, Machine, MemoryStore, TimeZoneDatabase};
use dwell_proto::externalscaler::ScaledObjectRef;
use dwell_proto::request::{RequestError, decode};
use dwell_proto::v1;
use prost::Message;

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;
const SOON_MS: i64 = NOW_MS as i64 + 1000;
const LIMITS: Limits = Limits { body_bytes_max: 1024 };

/// A function that decodes and validates a request. It returns the command, or `None` if the request produces no
/// command.
pub type Convert = fn(Bytes) -> Result<Option<Command>, Refused>;

/// The reason why a request was rejected.
#[derive(Debug)]
pub enum Refused {
    /// The bytes cannot be decoded as the expected request type.
    Undecodable,
    /// The request failed validation.
    Invalid(Invalid),
}

impl From<RequestError> for Refused {
    fn from(_: RequestError) -> Refused {
        Refused::Undecodable
    }
}

impl From<Invalid> for Refused {
    fn from(invalid: Invalid) -> Refused {
        Refused::Invalid(invalid)
    }
}

fn as_publish(bytes: Bytes) -> Result<Option<Command>, Refused> {
    Ok(Some(Command::Publish(publish(decode::<v1::PublishRequest>(bytes)?, &LIMITS, NOW_MS)?)))
}

fn as_transact(bytes: Bytes) -> Result<Option<Command>, Refused> {
    Ok(Some(Command::Transact(transact(decode::<v1::TransactRequest>(bytes)?, &LIMITS, NOW_MS)?)))
}

fn as_consume(bytes: Bytes) -> Result<Option<Command>, Refused> {
    use v1::consume_request::Request;
    let queue = || "q".to_owned();
    Ok(match decode::<v1::ConsumeRequest>(bytes)?.request {
        Some(Request::Attach(given)) => {
            // The server generates a consumer ID if the request has none, so the command's ID is never empty.
            let mut command = attach(given)?;
            command.consumer_id.push('x');
            Some(Command::Attach(command))
        }
        Some(Request::Ack(given)) => Some(Command::Ack(ack(queue(), given.leases)?)),
        Some(Request::Nack(given)) => Some(Command::Nack(nack(queue(), given)?)),
        Some(Request::Extend(given)) => Some(Command::Extend(extend(queue(), given.leases, given.lease_timeout_ms)?)),
        Some(Request::Credit(given)) => {
            set_credit(given)?;
            None
        }
        Some(Request::Demand(given)) => {
            demand(given)?;
            None
        }
        Some(Request::Take(_) | Request::Unsent(_) | Request::Close(_) | Request::Detach(_)) | None => None,
    })
}

fn as_receive(bytes: Bytes) -> Result<Option<Command>, Refused> {
    Ok(Some(Command::Receive(receive(decode::<v1::ReceiveRequest>(bytes)?)?.0)))
}

fn as_declare_queue(bytes: Bytes) -> Result<Option<Command>, Refused> {
    Ok(Some(Command::DeclareQueue(super::declare_queue(decode::<v1::DeclareQueueRequest>(bytes)?)?)))
}

fn as_update_queue(bytes: Bytes) -> Result<Option<Command>, Refused> {
    Ok(Some(Command::UpdateQueue(update_queue(decode::<v1::UpdateQueueRequest>(bytes)?)?)))
}

fn as_declare_exchange(bytes: Bytes) -> Result<Option<Command>, Refused> {
    Ok(Some(Command::DeclareExchange(declare_exchange(decode::<v1::DeclareExchangeRequest>(bytes)?)?)))
}

fn as_bind(bytes: Bytes) -> Result<Option<Command>, Refused> {
    Ok(Some(Command::Bind(binding(decode::<v1::BindRequest>(bytes)?.binding)?)))
}

fn as_reschedule(bytes: Bytes) -> Result<Option<Command>, Refused> {
    let request = decode::<v1::RescheduleRequest>(bytes)?;
    let super::Change { mutation, calendar } = new_time(request.time, NOW_MS)?;
    let mutation = Some(mutation);
    let Named { queue, by, revoke, after, .. } = target(request.target)?;
    let producer = super::producer(request.producer)?;
    Ok(Some(match by {
        v1::target::By::Sequences(v1::Sequences { sequences }) => Command::Mutate(dwell_machine::Mutate {
            queue,
            sequences,
            revoke,
            mutation,
            producer,
            calendar,
            recall_pattern: None,
            ..Default::default()
        }),
        v1::target::By::MessageId(message_id) => Command::MutateById(dwell_machine::MutateById {
            queue,
            message_id,
            revoke,
            after,
            mutation,
            producer,
            calendar,
            recall_pattern: None,
            ..Default::default()
        }),
    }))
}

fn as_reschedule_matching(bytes: Bytes) -> Result<Option<Command>, Refused> {
    let request = decode::<v1::RescheduleMatchingRequest>(bytes)?;
    let mutation = Some(new_time(request.time, NOW_MS)?.mutation);
    let Selected { scope, filter, revoke, dry_run, .. } = selection(request.selection, NOW_MS)?;
    let super::Scope::Queue(queue) = scope else { return Ok(None) };
    let command = dwell_machine::MutateMatching {
        queue,
        filter,
        revoke,
        cursor: Bytes::new(),
        mutation,
        recall_pattern: None,
        ..Default::default()
    };
    if dry_run {
        let (machine, store) = with_a_queue();
        dwell_machine::DryRun::default().count_mutation(&machine, &store, &command, NOW_MS).unwrap();
        return Ok(None);
    }
    Ok(Some(Command::MutateMatching(command)))
}

fn as_move(bytes: Bytes) -> Result<Option<Command>, Refused> {
    let (Selected { scope, filter, dry_run, .. }, to) = moved(decode::<v1::MoveMatchingRequest>(bytes)?, NOW_MS)?;
    let super::Scope::Queue(queue) = scope else { return Ok(None) };
    let command = dwell_machine::MoveMatching { queue, filter, to, ..Default::default() };
    if dry_run {
        let (machine, store) = with_a_queue();
        dwell_machine::DryRun::default().count_move(&machine, &store, &command, NOW_MS).unwrap();
        return Ok(None);
    }
    Ok(Some(Command::MoveMatching(command)))
}

fn as_browse(bytes: Bytes) -> Result<Option<Command>, Refused> {
    let request = decode::<v1::BrowseMessagesRequest>(bytes)?;
    let browse = dwell_machine::Browse { queue: "q".to_owned(), ..browse(request, NOW_MS)? };
    let (machine, store) = with_a_queue();
    // Any page token must either be rejected or decode to a valid starting position.
    let _ = machine.browse(&store, &browse).unwrap();
    Ok(None)
}

fn as_get(bytes: Bytes) -> Result<Option<Command>, Refused> {
    let wanted = wanted(&decode::<v1::GetMessageRequest>(bytes)?)?;
    let (machine, store) = with_a_queue();
    match wanted {
        Wanted::Sequence(sequence) => drop(machine.message(&store, "q", sequence).unwrap()),
        Wanted::MessageId { message_id, after } => {
            drop(machine.messages_by_id(&store, "q", &message_id, after).unwrap());
        }
    }
    Ok(None)
}

fn as_history(bytes: Bytes) -> Result<Option<Command>, Refused> {
    let request = decode::<v1::GetHistoryRequest>(bytes)?;
    let (machine, store) = with_a_queue();
    machine.history(&store, "q", history_subject(&request)?, None).unwrap();
    Ok(None)
}

fn as_forecast(bytes: Bytes) -> Result<Option<Command>, Refused> {
    let horizons_ms = forecast(&decode::<v1::ForecastRequest>(bytes)?)?;
    let (machine, store) = with_a_queue();
    machine.forecast(&store, "q", NOW_MS, &horizons_ms).unwrap();
    Ok(None)
}

fn as_declare_schedule(bytes: Bytes) -> Result<Option<Command>, Refused> {
    let request = decode::<v1::DeclareScheduleRequest>(bytes)?;
    Ok(Some(Command::DeclareSchedule(Box::new(declare_schedule(
        request,
        &LIMITS,
        &TimeZoneDatabase::original(),
        NOW_MS,
        NOW_MS,
    )?))))
}

fn as_preview(bytes: Bytes) -> Result<Option<Command>, Refused> {
    let (definition, next_max) =
        preview(decode::<v1::PreviewScheduleRequest>(bytes)?, &TimeZoneDatabase::original(), NOW_MS)?;
    let due =
        dwell_machine::preview(&definition, &TimeZoneDatabase::original(), None, NOW_MS, next_max.min(20)).unwrap();
    assert!(due.is_sorted());
    Ok(None)
}

fn as_scaling(bytes: Bytes) -> Result<Option<Command>, Refused> {
    scaling(decode::<ScaledObjectRef>(bytes)?)?;
    Ok(None)
}

fn as_add_member(bytes: Bytes) -> Result<Option<Command>, Refused> {
    add_member(decode::<v1::AddMemberRequest>(bytes)?)?;
    Ok(None)
}

fn message() -> v1::PublishMessage {
    let content = v1::Message {
        body: Bytes::from_static(b"body"),
        headers: BTreeMap::from([("trace".to_owned(), "1".to_owned())]),
        content_type: "text/plain".to_owned(),
        message_id: "m".to_owned(),
        priority: 3,
        ..Default::default()
    };
    let visible = Some(v1::timing::Visible::DelayMs(1000));
    let timing = v1::Timing {
        from_x_delay: false,
        zero_ttl: false,
        visible,
        ttl_ms: Some(60_000),
        expires_at_ms: Some(SOON_MS),
        ttl_from_ms: None,
        was_held: false,
        was_received: false,
    };
    v1::PublishMessage {
        routing_key: "q".to_owned(),
        message: Some(content),
        timing: Some(timing),
        dedupe_id: "d".to_owned(),
        group: "g".to_owned(),
        ..Default::default()
    }
}

fn producer() -> Option<v1::ProducerSequence> {
    Some(v1::ProducerSequence { producer_id: "p".to_owned(), sequence: 1, ..Default::default() })
}

fn settings() -> v1::QueueSettings {
    v1::QueueSettings {
        lease_timeout_ms: 1000,
        attempts_max: 4,
        messages_max: 10,
        overflow: 3,
        dead_letter: Some(v1::DeadLetter { exchange: String::new(), routing_key: Some("q".to_owned()) }),
        priority_max: Some(9),
        backoff: Some(v1::Backoff { kind: 3, base_ms: 100, cap_ms: 1000, jitter_percent: 10 }),
        aging_ms: 1000,
        work_timeout_ms: 1000,
        dead_letter_strategy: 1,
        rate_limit: Some(v1::RateLimit { count: 15, interval_ms: 1600, burst: 17 }),
        concurrency_max: 18,
        group_rate_limit: Some(v1::RateLimit { count: 19, interval_ms: 2000, burst: 21 }),
        group_concurrency_max: 22,
        round_robin: true,
        history: Some(v1::HistorySettings {
            disabled: false,
            retention_ms: 2300,
            bytes_max: 24_000,
            all_messages: true,
        }),
        amqp: Some(v1::AmqpSettings { queue_type: 2, overflow: 1, ..Default::default() }),
        ..Default::default()
    }
}

fn definitions() -> Vec<v1::ScheduleDefinition> {
    use v1::schedule_definition::Recurrence;
    let cron = v1::Cron {
        expression: "*/5 2-4 1,L * MON#2".to_owned(),
        time_zone: "Europe/Vienna".to_owned(),
        ..Default::default()
    };
    let patterns = [
        Recurrence::Cron(cron),
        Recurrence::CalendarInterval(v1::CalendarInterval { months: 1, ..Default::default() }),
        Recurrence::Interval(v1::Interval { every_ms: 1000, anchor_ms: Some(SOON_MS) }),
        Recurrence::Dates(v1::Dates { at_ms: vec![SOON_MS, SOON_MS + 1] }),
    ];
    let recurring = v1::PublishMessage { timing: None, ..message() };
    let definition = |recurrence| v1::ScheduleDefinition {
        recurrence: Some(recurrence),
        start_at_ms: Some(SOON_MS),
        end_at_ms: Some(SOON_MS + 1_000_000),
        jitter_ms: 10,
        misfire: 3,
        misfires_max: 4,
        message: Some(recurring.clone()),
        ..Default::default()
    };
    patterns.map(definition).into()
}

/// Returns an encoded sample of every request type that needs validation, with its conversion function.
pub fn requests() -> Vec<(Bytes, Convert)> {
    let mut requests: Vec<(Bytes, Convert)> = Vec::new();
    let mut add = |request: Vec<u8>, convert: Convert| requests.push((request.into(), convert));
    let queue = || "q".to_owned();
    let leases = || vec![v1::Lease { sequence: 1, token: 1 }, v1::Lease { sequence: 2, token: 300 }];
    let on_conflict = Some(v1::OnConflict { action: 2, max_wait_ms: 5000 });
    let replacement = v1::PublishMessage { on_conflict, dedupe_id: String::new(), ..message() };
    let messages = vec![message(), replacement, v1::PublishMessage { routing_key: queue(), ..Default::default() }];
    let published = v1::PublishRequest { messages: messages.clone(), producer: producer() };
    add(published.encode_to_vec(), as_publish);
    let acks = vec![v1::QueueLeases { queue: queue(), leases: leases() }];
    let transaction = v1::TransactRequest { acks, messages, producer: producer() };
    add(transaction.encode_to_vec(), as_transact);
    use v1::consume_request::Request;
    for request in [
        Request::Attach(v1::Attach {
            queue: queue(),
            consumer_id: "c".to_owned(),
            credit: 10,
            session_timeout_ms: 1000,
            holding: leases(),
            ..Default::default()
        }),
        Request::Ack(v1::SettleAck { request_id: 1, leases: leases() }),
        Request::Nack(v1::SettleNack { request_id: 1, leases: leases(), delay_ms: Some(5), ..Default::default() }),
        Request::Nack(v1::SettleNack {
            request_id: 1,
            leases: leases(),
            reject: true,
            error: "no order in it".to_owned(),
            ..Default::default()
        }),
        Request::Extend(v1::SettleExtend { request_id: 1, leases: leases(), lease_timeout_ms: 1000 }),
        Request::Credit(v1::SetCredit { credit: 5, pause: true, cancel: true, extra_credit: 1 }),
        Request::Demand(v1::Demand { count: 2 }),
    ] {
        add(v1::ConsumeRequest { request: Some(request), consumer: 7, started: Some(3) }.encode_to_vec(), as_consume);
    }
    let received = v1::ReceiveRequest { queue: queue(), messages_max: 3, wait_ms: 10, lease_timeout_ms: 500 };
    add(received.encode_to_vec(), as_receive);
    let declared = v1::DeclareQueueRequest {
        queue: "r".to_owned(),
        settings: Some(settings()),
        declared_with: "classic".into(),
        version: 0,
    };
    add(declared.encode_to_vec(), as_declare_queue);
    let fields = ["attempts_max", "dead_letter", "backoff", "aging_ms"].map(str::to_owned).into();
    let updated = v1::UpdateQueueRequest { queue: queue(), settings: Some(settings()), fields };
    add(updated.encode_to_vec(), as_update_queue);
    let exchange = v1::DeclareExchangeRequest {
        exchange: "e".to_owned(),
        kind: 5,
        hash_header: "h".to_owned(),
        hash_property: 0,
        alternate: "a".to_owned(),
        auto_delete: true,
        internal: true,
        routes_when_due: true,
        declared_with: "topic".into(),
    };
    add(exchange.encode_to_vec(), as_declare_exchange);
    let binding = v1::Binding {
        exchange: "e".to_owned(),
        destination: Some(v1::binding::Destination::Queue(queue())),
        routing_key: "a.*.#".to_owned(),
        headers: BTreeMap::from([("k".to_owned(), "v".to_owned())]),
        match_any: true,
        declared_with: "digest".into(),
        header_types: BTreeMap::from([("k".to_owned(), 1)]),
    };
    add(v1::BindRequest { binding: Some(binding) }.encode_to_vec(), as_bind);
    let time = || Some(v1::NewTime { visible: Some(v1::new_time::Visible::DueAtMs(SOON_MS)), calendar: None });
    for by in [
        v1::target::By::Sequences(v1::Sequences { sequences: vec![1, 2, 300] }),
        v1::target::By::MessageId("m".to_owned()),
    ] {
        let target = Some(v1::Target { queue: queue(), by: Some(by), revoke: true, after: 1, forget_history: false });
        add(v1::RescheduleRequest { target, time: time(), ..Default::default() }.encode_to_vec(), as_reschedule);
    }
    let filter = v1::Filter {
        states: vec![1, 2, 3],
        message_id_prefix: "m".to_owned(),
        message_id: "m1".to_owned(),
        headers: BTreeMap::from([("trace".to_owned(), "1".to_owned())]),
        absent_headers: vec!["tenant".to_owned()],
        due_from_ms: Some(SOON_MS),
        due_before_ms: Some(SOON_MS + 1),
        error_group: Some("0123456789abcdef".to_owned()),
        retrying: true,
        priority_min: 1,
        priority_max: Some(9),
    };
    let browsed = v1::BrowseMessagesRequest {
        queue: queue(),
        state: 1,
        page_size: 10,
        page_token: sample_page_token(),
        with_bodies: true,
        filter: Some(v1::Filter { states: vec![1], ..filter.clone() }),
    };
    add(browsed.encode_to_vec(), as_browse);
    let selection = Some(v1::Selection { queue: queue(), filter: Some(filter), revoke: true, ..Default::default() });
    let matching = v1::RescheduleMatchingRequest { selection, time: time() };
    add(matching.encode_to_vec(), as_reschedule_matching);
    let counted = v1::RescheduleMatchingRequest {
        selection: matching.selection.map(|it| v1::Selection { dry_run: true, ..it }),
        ..matching
    };
    add(counted.encode_to_vec(), as_reschedule_matching);
    let selection = Some(v1::Selection { queue: queue(), all: true, ..Default::default() });
    let moving = v1::MoveMatchingRequest { selection, to_queue: "dead".to_owned() };
    add(moving.encode_to_vec(), as_move);
    let counted = v1::MoveMatchingRequest {
        selection: moving.selection.map(|it| v1::Selection { dry_run: true, ..it }),
        ..moving
    };
    add(counted.encode_to_vec(), as_move);
    for (sequence, message_id) in [(3, ""), (0, "m")] {
        let message_id = message_id.to_owned();
        let got = v1::GetMessageRequest { queue: queue(), sequence, message_id, after: 1 };
        add(got.encode_to_vec(), as_get);
    }
    let history = v1::GetHistoryRequest { queue: queue(), message_id: "m".to_owned(), ..Default::default() };
    add(history.encode_to_vec(), as_history);
    let foreseen = v1::ForecastRequest { queue: queue(), horizons_ms: vec![0, 60_000] };
    add(foreseen.encode_to_vec(), as_forecast);
    for definition in definitions() {
        let definition = Some(definition);
        let previewed = v1::PreviewScheduleRequest { definition: definition.clone(), next_max: 5 };
        add(previewed.encode_to_vec(), as_preview);
        let schedule = "s".to_owned();
        let declared =
            v1::DeclareScheduleRequest { schedule, definition, if_revision: Some(1), paused: true, version: 1 };
        add(declared.encode_to_vec(), as_declare_schedule);
    }
    let member = v1::AddMemberRequest {
        node_id: 4,
        peer_address: "node-4:7601".to_owned(),
        client_address: "node-4:7600".to_owned(),
        catch_up_timeout_ms: 1000,
    };
    add(member.encode_to_vec(), as_add_member);
    let given = [("queue", "q, r"), ("messagesPerReplica", "10"), ("leadTime", "1h 30m"), ("countLeased", "false")];
    let scaler_metadata = given.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    add(ScaledObjectRef { scaler_metadata, ..Default::default() }.encode_to_vec(), as_scaling);
    requests
}

/// Returns a state machine with one queue of five messages, two of which are leased.
fn with_a_queue() -> (Machine, MemoryStore) {
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    let declared = dwell_machine::DeclareQueue {
        queue: "q".to_owned(),
        settings: queue_settings(None).unwrap(),
        ..Default::default()
    };
    let now = v1::PublishMessage { routing_key: "q".to_owned(), ..Default::default() };
    let later = v1::PublishMessage { dedupe_id: String::new(), group: String::new(), ..message() };
    let messages = vec![now.clone(), now.clone(), now, later.clone(), later];
    let published = v1::PublishRequest { messages, ..Default::default() };
    let received = dwell_machine::Receive { queue: "q".to_owned(), messages_max: 2, lease_timeout_ms: 0, bytes_max: 0 };
    let commands = vec![
        Command::DeclareQueue(declared),
        Command::Publish(publish(published, &LIMITS, NOW_MS).unwrap()),
        Command::Receive(received),
    ];
    machine.apply(&mut store, NOW_MS, commands).unwrap();
    (machine, store)
}

fn sample_page_token() -> Bytes {
    let (machine, store) = with_a_queue();
    let request = v1::BrowseMessagesRequest { queue: "q".to_owned(), state: 1, page_size: 1, ..Default::default() };
    let page = machine.browse(&store, &browse(request, NOW_MS).unwrap()).unwrap().unwrap();
    page.next.unwrap()
}

/// The maximum memory used by one element of a repeated request field, in bytes. The largest element is a
/// `PublishMessage`. During conversion, it is held in memory as both the API type and the state machine type.
pub const ELEMENT_BYTES: usize = size_of::<v1::PublishMessage>() + size_of::<dwell_machine::PublishMessage>();

/// The additional memory allowed for the state machine that serves read requests, in bytes.
pub const MACHINE_BYTES: usize = 256 * 1024;

/// Round-trips a command through the log encoding, applies it, and advances time by more than a day.
///
/// # Panics
/// Panics if any step fails.
pub fn follow(command: Command) {
    let (_, mut commands) = Batch::decode(Batch::encode(NOW_MS, [command.clone()])).unwrap();
    assert_eq!(commands.pop().as_ref(), Some(&command));
    let (mut machine, mut store) = with_a_queue();
    for (at_ms, command) in [
        (NOW_MS, command),
        (NOW_MS + 2000, Command::Release(dwell_machine::Release::default())),
        (NOW_MS + 100_000_000, Command::Release(dwell_machine::Release::default())),
    ] {
        machine.apply(&mut store, at_ms, vec![command]).unwrap();
    }
    Machine::open(&store).unwrap();
}
