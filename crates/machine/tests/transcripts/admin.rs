//! Parses the transcript commands for users, exchanges, mutations and schedules.

use dwell_machine::{
    Binding, Command, ControlSchedule, Cron, Dates, DeclareExchange, DeclareSchedule, DeleteExchange, DeleteSchedule,
    DestinationKind, ExchangeKind, ExpireNow, Filter, Interval, MoveMatching, Mutate, MutateById, MutateMatching,
    Mutation, Owner, Pattern, Permission, PutUser, PutUserWhen, Recall, Recurrence, RemoveUser, Reschedule, Retry,
    ScheduleControl, ScheduleDefinition, SetSuspension, SetWriteGrants, Suspension, Unbind, WorkKind,
};

use crate::transcripts::catalog;
use crate::transcripts::script::{Words, message, number, producer};

/// Parses one of these commands:
///
/// - `declare-exchange NAME direct|topic|fanout|headers [alternate=NAME] [auto_delete] [internal] [when_due]
///   [with=WORD]`, `delete-exchange NAME [if_unused]`
/// - `bind|unbind EXCHANGE queue|exchange NAME [key=KEY] [headers=NAME:VALUE,...] [types=NAME:TYPE,...] [any]`
/// - `recall|expire|retry|reschedule QUEUE [revoke] SEQUENCE... [delay=MS] [due_at=MS] [producer=ID/SEQUENCE]`. The
///   sequences can be replaced by `id=ID [after=SEQUENCE]` or `matching FILTER`, where `FILTER` is `[scheduled] [ready]
///   [leased] [retained] [failed] [headers=NAME:VALUE,...] [from=MS] [before=MS] [priority_min=N] [priority_max=N]`.
/// - `move QUEUE FILTER to=QUEUE`
/// - `schedule NAME QUEUE BODY [version=N] ...` with the message options of `publish`; one of `every=MS [anchor=MS]`,
///   `dates=MS,MS...` or `cron=FIELD_FIELD... [zone=NAME]`; and `[start=MS] [end=MS] [jitter=MS] [misfire_after=MS]
///   [misfires=N]`
/// - `first-user|add-user|change-user NAME [hash=TEXT] [administrator=true|false] [configure=PATTERN] [write=PATTERN]
///   [read=PATTERN] [in=NAMESPACE]`, `remove-user NAME`, `grant NAME [write=PATTERN]`
/// - `delete-schedule NAME`, `pause NAME`, `resume NAME`, `trigger NAME`
/// - namespace commands: see [`catalog::parse`]
pub fn parse(verb: &str, words: &mut Words) -> Result<Command, String> {
    let control = |words: &mut Words, control: ScheduleControl| {
        let schedule = words.next("schedule")?.into();
        Ok(Command::ControlSchedule(ControlSchedule { schedule, control: control.into() }))
    };
    match verb {
        "declare-exchange" => declare_exchange(words),
        "delete-exchange" => {
            let exchange = words.next("exchange")?.into();
            Ok(Command::DeleteExchange(DeleteExchange {
                exchange,
                if_unused: words.flag("if_unused"),
                if_empty: false,
            }))
        }
        "bind" => Ok(Command::Bind(binding(words)?)),
        "unbind" => Ok(Command::Unbind(Unbind { binding: binding(words)? })),
        "recall" => mutate(Mutation::Recall(Recall {}), words),
        "expire" => mutate(Mutation::ExpireNow(ExpireNow {}), words),
        "reschedule" => {
            let delay_ms = words.number("delay", 0)?;
            let due_at_ms = words.number("due_at", 0)?;
            mutate(Mutation::Reschedule(Reschedule { delay_ms, due_at_ms }), words)
        }
        "retry" => mutate(Mutation::Retry(Retry {}), words),
        "move" => move_messages(words),
        "schedule" => schedule(words),
        "delete-schedule" => Ok(Command::DeleteSchedule(DeleteSchedule { schedule: words.next("schedule")?.into() })),
        "pause" => control(words, ScheduleControl::Pause),
        "resume" => control(words, ScheduleControl::Resume),
        "trigger" => control(words, ScheduleControl::Trigger),
        "suspend" => Ok(Command::SetSuspension(SetSuspension {
            kind: WorkKind::Schedule.into(),
            name: words.next("schedule")?.into(),
            owner: Owner { name: words.next("owner")?.into(), id: 0 },
            suspension: Some(Suspension::OwnerRemoved.into()),
        })),
        "first-user" => put_user(PutUserWhen::First, words),
        "add-user" => put_user(PutUserWhen::New, words),
        "change-user" => put_user(PutUserWhen::Existing, words),
        "remove-user" => Ok(Command::RemoveUser(RemoveUser { user: words.next("user")?.into() })),
        "grant" => {
            let grant = (words.next("user")?.to_owned(), words.text("write").unwrap_or_default());
            Ok(Command::SetWriteGrants(SetWriteGrants { patterns: [grant].into() }))
        }
        verb => catalog::parse(verb, words),
    }
}

fn put_user(when: PutUserWhen, words: &mut Words) -> Result<Command, String> {
    let user = words.next("user")?.into();
    let administrator = words.text("administrator").map(|value| value == "true");
    let mut pattern = |key: &str| words.text(key);
    let configure = pattern("configure");
    let write = pattern("write");
    let read = pattern("read");
    let permission = (configure.is_some() || write.is_some() || read.is_some()).then(|| Permission {
        configure: configure.unwrap_or_default(),
        write: write.unwrap_or_default(),
        read: read.unwrap_or_default(),
        ..Default::default()
    });
    let password_hash = words.text("hash");
    Ok(Command::PutUser(PutUser {
        user,
        when: when.into(),
        password_hash,
        administrator,
        permission,
        namespace: words.text("in").unwrap_or_default(),
        ..Default::default()
    }))
}

fn declare_exchange(words: &mut Words) -> Result<Command, String> {
    let exchange = words.next("exchange")?.into();
    let kind = match words.next("kind")? {
        "direct" => ExchangeKind::Direct,
        "topic" => ExchangeKind::Topic,
        "fanout" => ExchangeKind::Fanout,
        "headers" => ExchangeKind::Headers,
        kind => return Err(format!("unknown exchange kind `{kind}`")),
    };
    let alternate = words.text("alternate").unwrap_or_default();
    let kind = kind.into();
    let auto_delete = words.flag("auto_delete");
    let internal = words.flag("internal");
    let routes_when_due = words.flag("when_due");
    let declared_with = words.text("with").unwrap_or_default();
    Ok(Command::DeclareExchange(DeclareExchange {
        exchange,
        kind,
        alternate,
        auto_delete,
        internal,
        routes_when_due,
        declared_with,
        ..Default::default()
    }))
}

fn binding(words: &mut Words) -> Result<Binding, String> {
    let exchange = words.next("exchange")?.into();
    let destination_kind = match words.next("kind of destination")? {
        "queue" => DestinationKind::Queue,
        "exchange" => DestinationKind::Exchange,
        kind => return Err(format!("unknown destination kind `{kind}`")),
    };
    Ok(Binding {
        header_types: words.header_types()?,
        exchange,
        destination_kind: destination_kind.into(),
        destination: words.next("destination")?.into(),
        routing_key: words.text("key").unwrap_or_default(),
        headers: words.headers()?,
        match_any: words.flag("any"),
        declared_with: String::new(),
    })
}

fn mutate(mutation: Mutation, words: &mut Words) -> Result<Command, String> {
    let queue = words.next("queue")?.into();
    let revoke = words.flag("revoke");
    let mutation = Some(mutation);
    let producer = producer(words)?;
    if let Some(message_id) = words.text("id") {
        let after = words.number("after", 0)?;
        return Ok(Command::MutateById(MutateById {
            queue,
            message_id,
            revoke,
            after,
            mutation,
            producer,
            recall_pattern: None,
            ..Default::default()
        }));
    }
    if !words.flag("matching") {
        return Ok(Command::Mutate(Mutate {
            queue,
            sequences: words.numbers()?,
            revoke,
            mutation,
            producer,
            recall_pattern: None,
            ..Default::default()
        }));
    }
    let filter = filter(words)?;
    Ok(Command::MutateMatching(MutateMatching {
        queue,
        filter,
        revoke,
        cursor: Default::default(),
        mutation,
        recall_pattern: None,
        ..Default::default()
    }))
}

fn move_messages(words: &mut Words) -> Result<Command, String> {
    let queue = words.next("queue")?.into();
    let to = words.text("to").unwrap_or_default();
    Ok(Command::MoveMatching(MoveMatching {
        queue,
        filter: filter(words)?,
        cursor: Default::default(),
        to,
        ..Default::default()
    }))
}

fn filter(words: &mut Words) -> Result<Filter, String> {
    Ok(Filter {
        scheduled: words.flag("scheduled"),
        ready: words.flag("ready"),
        leased: words.flag("leased"),
        retained: words.flag("retained"),
        failed: words.flag("failed"),
        headers: words.headers()?,
        due_from_ms: words.number("from", 0)?,
        due_before_ms: words.number("before", 0)?,
        priority_min: words.number("priority_min", 0)?,
        priority_max: words.text("priority_max").map(|priority| number(&priority)).transpose()?,
        ..Filter::default()
    })
}

fn schedule(words: &mut Words) -> Result<Command, String> {
    let schedule = words.next("schedule")?.into();
    let version = words.number("version", 0)?;
    let pattern = match (words.text("dates"), words.text("cron")) {
        (Some(dates), _) => {
            Pattern::Dates(Dates { at_ms: dates.split(',').map(number).collect::<Result<_, String>>()? })
        }
        (None, Some(fields)) => {
            let time_zone = words.text("zone").unwrap_or_else(|| "UTC".into());
            Pattern::Cron(Cron { expression: fields.replace('_', " "), time_zone, grammar: 1 })
        }
        (None, None) => Pattern::Interval(Interval {
            every_ms: words.number("every", 1000)?,
            anchor_ms: words.number("anchor", 0)?,
        }),
    };
    let definition = ScheduleDefinition {
        recurrence: Recurrence { pattern: Some(pattern) },
        start_at_ms: words.number("start", 0)?,
        end_at_ms: words.number("end", 0)?,
        jitter_ms: words.number("jitter", 0)?,
        misfire_after_ms: words.number("misfire_after", 60_000)?,
        misfires_max: words.number("misfires", 1)?,
        message: message(words)?,
        ..ScheduleDefinition::default()
    };
    Ok(Command::DeclareSchedule(Box::new(DeclareSchedule { schedule, definition, version, ..Default::default() })))
}
