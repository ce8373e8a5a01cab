//! Parses transcript commands.

use std::collections::BTreeMap;
use std::str::FromStr;

use bytes::Bytes;
use dwell_machine::{
    Ack, AmqpOverflow, AmqpSettings, Attach, Backoff, BackoffKind, Command, Content, DeadLetter, DeadLetterStrategy,
    DeclareQueue, DeleteQueue, Detach, DetachAll, Extend, HeaderType, Lease, Nack, Overflow, ProducerSequence, Publish,
    PublishMessage, QueueSettings, QueueType, Receive, Release, RoutingOverride, SetClusterTime, SetCredit, Transact,
    UpdateQueue,
};

use crate::transcripts::admin;

/// The context for parsing transcript commands: the known consumers and the current time.
#[derive(Debug, Default)]
pub struct Names {
    /// The key and stream ID of each consumer, by consumer ID.
    pub consumers: BTreeMap<String, (u64, u64)>,
    /// The ID of the most recently attached stream. IDs start at 1.
    pub last_attachment: u64,
    /// The current cluster time.
    pub now_ms: u64,
    pub time_changes: u64,
}

/// The positional arguments and `key=value` pairs on one line of a script.
pub struct Words<'a> {
    bare: std::vec::IntoIter<&'a str>,
    pairs: BTreeMap<&'a str, &'a str>,
}

impl<'a> Words<'a> {
    fn new(line: &'a str) -> Self {
        let (pairs, bare): (Vec<&str>, Vec<&str>) = line.split_whitespace().partition(|word| word.contains('='));
        Self { bare: bare.into_iter(), pairs: pairs.into_iter().filter_map(|pair| pair.split_once('=')).collect() }
    }

    pub fn next(&mut self, what: &str) -> Result<&'a str, String> {
        self.bare.next().ok_or_else(|| format!("the {what} is missing"))
    }

    pub fn number<N: FromStr>(&mut self, key: &str, default: N) -> Result<N, String> {
        self.pairs.remove(key).map_or(Ok(default), |value| number(value))
    }

    /// Consumes the next positional word if it equals `word`, and returns whether it did.
    pub fn flag(&mut self, word: &str) -> bool {
        let is_next = self.bare.as_slice().first() == Some(&word);
        if is_next {
            self.bare.next();
        }
        is_next
    }

    /// Removes and returns the value of `key`, if present.
    pub fn text(&mut self, key: &str) -> Option<String> {
        self.pairs.remove(key).map(str::to_owned)
    }

    /// Parses the argument `key` as one of the named choices in `values`. Returns `default` if the argument is absent.
    pub fn one_of<T: Copy>(&mut self, key: &str, values: &[(&str, T)], default: T) -> Result<T, String> {
        let Some(given) = self.pairs.remove(key) else { return Ok(default) };
        let found = values.iter().find(|(name, _)| *name == given);
        found.map(|(_, value)| *value).ok_or_else(|| format!("invalid value `{given}` for `{key}`"))
    }

    /// Parses `headers=NAME:VALUE,...`.
    pub fn headers(&mut self) -> Result<BTreeMap<String, String>, String> {
        self.named("headers")
    }

    /// Parses `types=NAME:TYPE,...`. Supports only the types that transcripts use.
    pub fn header_types(&mut self) -> Result<BTreeMap<String, i32>, String> {
        let known = [
            ("text", HeaderType::Text),
            ("integer", HeaderType::Integer),
            ("float", HeaderType::Float),
            ("void", HeaderType::Void),
        ];
        let typed = |(name, given): (String, String)| {
            let (_, kind) =
                known.into_iter().find(|(word, _)| *word == given).ok_or(format!("unknown header type `{given}`"))?;
            Ok((name, kind.into()))
        };
        self.named("types")?.into_iter().map(typed).collect()
    }

    fn named(&mut self, key: &str) -> Result<BTreeMap<String, String>, String> {
        let text = self.pairs.remove(key).unwrap_or_default();
        let header = |pair: &str| {
            let (name, value) = pair.split_once(':').ok_or_else(|| format!("`{pair}` is not NAME:VALUE"))?;
            Ok((name.to_owned(), value.to_owned()))
        };
        text.split(',').filter(|pair| !pair.is_empty()).map(header).collect()
    }

    /// Parses all remaining positional words as numbers.
    pub fn numbers(&mut self) -> Result<Vec<u64>, String> {
        self.bare.by_ref().map(number).collect()
    }

    fn leases(&mut self) -> Result<Vec<Lease>, String> {
        self.bare.by_ref().map(lease).collect()
    }

    fn finish(self) -> Result<(), String> {
        match (self.bare.as_slice().first(), self.pairs.keys().next()) {
            (None, None) => Ok(()),
            (Some(word), _) | (None, Some(word)) => Err(format!("unexpected argument `{word}`")),
        }
    }
}

pub fn number<N: FromStr>(text: &str) -> Result<N, String> {
    text.parse().map_err(|_| format!("`{text}` is not a number in range"))
}

/// Parses `SEQUENCE/TOKEN`.
fn lease(text: &str) -> Result<Lease, String> {
    let (sequence, token) = text.split_once('/').ok_or_else(|| format!("`{text}` is not SEQUENCE/TOKEN"))?;
    Ok(Lease { sequence: number(sequence)?, token: number(token)? })
}

/// Parses one of these commands:
///
/// - `declare QUEUE [SETTING...] [with=WORD]`, where `with` sets `declared_with`. The settings are `lease_timeout=MS`,
///   `attempts_max=N`, `default_delay=MS`, `ttl=MS`, `idle=MS`, `messages_max=N`, `bytes_max=N`,
///   `overflow=reject|drop|dead-letter`, `dead_letter=[EXCHANGE]/[KEY]`, `priority_max=N`, `dedupe=MS`,
///   `backoff=fixed|linear|exponential/BASE/CAP`, `aging=MS`, `single`, `paused`, `auto_delete`, `idle_discards`,
///   `limits_ready`, `ready_bytes_max=N`, `strategy=at-least-once|at-most-once` and `amqp=classic|quorum
///   [ignores_priority] [zero_ttl] [zero_length] [reject_dlx]`.
/// - `update QUEUE FIELD [SETTING...]`: updates one setting, given by its full field name
/// - `delete QUEUE [if_empty] [if_unused] [if_none_waits]`
/// - `publish QUEUE BODY [copies=N] [priority=N] [delay=MS] [due_at=MS] [ttl=MS] [expires_at=MS]
///   [producer=ID/SEQUENCE] [exchange=NAME] [dedupe=ID] [group=NAME] [id=ID] [headers=NAME:VALUE,...] [mandatory]
///   [immediate] [unique] [independent] [additional=KEY,...] [only=QUEUE] [types=NAME:TYPE,...] [zero_ttl]
///   [x_delay=MS]`: with an exchange, `QUEUE` is the routing key
/// - `transact QUEUE SEQUENCE/TOKEN... then QUEUE BODY ...`: acknowledges the leases and publishes like `publish`
/// - `attach QUEUE CONSUMER [credit=N] [session_timeout=MS] [priority=N] [exclusive] [new_client] [exclusive_owner]
///   [cancelled] [SEQUENCE/TOKEN...]`: the leases are those that the client claims to hold
/// - `detach CONSUMER [attachment=N] [in_order] [started=TOKEN]`: a stream failure, or a graceful detach with
///   `in_order`
/// - `close CONSUMER [attachment=N] [in_order]`
/// - `credit CONSUMER N [cancel]`
/// - `receive QUEUE [max=N] [lease_timeout=MS]`
/// - `ack QUEUE SEQUENCE/TOKEN...`
/// - `nack QUEUE [reject] [immediate] [skip_attempt_count] SEQUENCE/TOKEN... [delay=MS] [reason=WORD]`
/// - `extend QUEUE SEQUENCE/TOKEN... [lease_timeout=MS]`
/// - `release`, `detach-all`
/// - exchange, mutation and schedule commands: see [`admin::parse`]
pub fn parse(line: &str, names: &mut Names) -> Result<Command, String> {
    let mut words = Words::new(line);
    let verb = words.next("command")?;
    let command = match verb {
        "declare" => declare(&mut words)?,
        "delete" => Command::DeleteQueue(DeleteQueue {
            queue: words.next("queue")?.into(),
            if_empty: words.flag("if_empty"),
            if_unused: words.flag("if_unused"),
            if_none_waits: words.flag("if_none_waits"),
        }),
        "publish" => Command::Publish(publication(&mut words)?),
        "attach" => attach(&mut words, names)?,
        "detach" | "close" => {
            let (consumer, attachment) = session(&mut words, names)?;
            let attachment = words.number("attachment", attachment)?;
            let in_order = words.flag("in_order");
            let started = words.text("started").map(|token| number(&token)).transpose()?;
            let unsent = words.number("unsent", 0)?;
            Command::Detach(Detach { consumer, attachment, close: verb == "close", in_order, started, unsent })
        }
        "credit" => {
            let (consumer, attachment) = session(&mut words, names)?;
            let credit = number(words.next("credit")?)?;
            Command::SetCredit(SetCredit { consumer, attachment, credit, cancel: words.flag("cancel") })
        }
        "receive" => Command::Receive(Receive {
            queue: words.next("queue")?.into(),
            messages_max: words.number("max", 1)?,
            lease_timeout_ms: words.number("lease_timeout", 0)?,
            bytes_max: words.number("bytes_max", 0)?,
        }),
        "ack" => Command::Ack(Ack { queue: words.next("queue")?.into(), leases: words.leases()? }),
        "update" => {
            let queue = words.next("queue")?.into();
            let field = words.next("field")?.into();
            Command::UpdateQueue(UpdateQueue { queue, fields: vec![field], settings: settings(&mut words)? })
        }
        "transact" => transact(&mut words)?,
        "nack" => Command::Nack(Nack {
            queue: words.next("queue")?.into(),
            reject: words.flag("reject"),
            immediate: words.flag("immediate"),
            skip_attempt_count: words.flag("skip_attempt_count"),
            leases: words.leases()?,
            delay_ms: words.number("delay", 0)?,
            error: words.text("reason").unwrap_or_default(),
            ..Nack::default()
        }),
        "extend" => Command::Extend(Extend {
            queue: words.next("queue")?.into(),
            leases: words.leases()?,
            lease_timeout_ms: words.number("lease_timeout", 0)?,
        }),
        "release" => Command::Release(Release::default()),
        "set-time" => Command::SetClusterTime(SetClusterTime {
            at_ms: number(words.next("time")?)?,
            expected_now_ms: words.number("seen", names.now_ms)?,
            expected_epoch: words.number("settings", names.time_changes)?,
        }),
        "detach-all" => Command::DetachAll(DetachAll {}),
        verb => admin::parse(verb, &mut words)?,
    };
    let command = match words.text("by") {
        Some(user) => command.scoped_to_user(&user),
        None => command,
    };
    words.finish()?;
    Ok(command.with_digest())
}

fn declare(words: &mut Words) -> Result<Command, String> {
    Ok(Command::DeclareQueue(DeclareQueue {
        queue: words.next("queue")?.into(),
        settings: settings(words)?,
        declared_with: words.text("with").unwrap_or_default(),
        ..Default::default()
    }))
}

fn settings(words: &mut Words) -> Result<QueueSettings, String> {
    let overflows =
        [("reject", Overflow::Reject), ("drop", Overflow::DropHead), ("dead-letter", Overflow::DeadLetterHead)];
    let dead_letter = words.pairs.remove("dead_letter").map(|letter| {
        let (exchange, key) = letter.split_once('/').ok_or("`dead_letter` must be EXCHANGE/KEY")?;
        let routing_key = (!key.is_empty()).then(|| key.to_owned());
        Ok::<_, String>(DeadLetter { exchange: exchange.into(), routing_key })
    });
    let strategies =
        [("at-least-once", DeadLetterStrategy::AtLeastOnce), ("at-most-once", DeadLetterStrategy::AtMostOnce)];
    let priority_max = words.pairs.remove("priority_max").map(number);
    Ok(QueueSettings {
        lease_timeout_ms: words.number("lease_timeout", 1000)?,
        attempts_max: words.number("attempts_max", 0)?,
        default_delay_ms: words.number("default_delay", 0)?,
        message_ttl_ms: words.number("ttl", 0)?,
        idle_ttl_ms: words.number("idle", 0)?,
        messages_max: words.number("messages_max", 0)?,
        bytes_max: words.number("bytes_max", 0)?,
        overflow: words.one_of("overflow", &overflows, Overflow::Reject)?.into(),
        dead_letter: dead_letter.transpose()?,
        priority_max: priority_max.transpose()?,
        dedupe_window_ms: words.number("dedupe", 0)?,
        backoff: words.pairs.remove("backoff").map(backoff).transpose()?,
        aging_ms: words.number("aging", 0)?,
        work_timeout_ms: words.number("work_timeout", 0)?,
        single_active_consumer: words.flag("single"),
        paused: words.flag("paused"),
        auto_delete: words.flag("auto_delete"),
        idle_discards: words.flag("idle_discards"),
        limits_ready: words.flag("limits_ready"),
        ready_bytes_max: words.number("ready_bytes_max", 0)?,
        dead_letter_strategy: words.one_of("strategy", &strategies, DeadLetterStrategy::Unspecified)?.into(),
        amqp: amqp_settings(words)?,
        ..QueueSettings::default()
    })
}

fn amqp_settings(words: &mut Words) -> Result<Option<AmqpSettings>, String> {
    let types = [("classic", Some(QueueType::Classic)), ("quorum", Some(QueueType::Quorum))];
    Ok(words.one_of("amqp", &types, None)?.map(|queue_type| AmqpSettings {
        unlimited_deliveries: false,
        queue_type: queue_type.into(),
        ignores_priority: words.flag("ignores_priority"),
        zero_ttl: words.flag("zero_ttl"),
        zero_length: words.flag("zero_length"),
        overflow: if words.flag("reject_dlx") { AmqpOverflow::RejectPublishDlx.into() } else { 0 },
    }))
}

fn backoff(text: &str) -> Result<Backoff, String> {
    let [kind, base, cap] = text.split('/').collect::<Vec<_>>()[..] else {
        return Err(format!("`{text}` is not KIND/BASE/CAP"));
    };
    let kind = match kind {
        "fixed" => BackoffKind::Fixed,
        "linear" => BackoffKind::Linear,
        "exponential" => BackoffKind::Exponential,
        kind => return Err(format!("unknown backoff kind `{kind}`")),
    };
    Ok(Backoff { kind: kind.into(), base_ms: number(base)?, cap_ms: number(cap)?, jitter_percent: 0 })
}

/// Parses a message's routing key, body and options.
pub fn message(words: &mut Words) -> Result<PublishMessage, String> {
    let mut message = PublishMessage {
        routing_key: words.next("queue")?.into(),
        content: Content {
            body: Bytes::from(words.next("body")?.to_owned()),
            headers: words.headers()?,
            header_types: words.header_types()?,
            message_id: words.text("id").unwrap_or_default(),
            ..Content::default()
        },
        priority: words.number("priority", 0)?,
        delay_ms: words.number("delay", 0)?,
        due_at_ms: words.number("due_at", 0)?,
        ttl_ms: words.number("ttl", 0)?,
        expires_at_ms: words.number("expires_at", 0)?,
        exchange: words.text("exchange").unwrap_or_default(),
        dedupe_id: words.text("dedupe").unwrap_or_default(),
        group: words.text("group").unwrap_or_default(),
        mandatory: words.flag("mandatory"),
        immediate: words.flag("immediate"),
        unique: words.flag("unique"),
        independent: words.flag("independent"),
        routing_override: routing_override(words),
        zero_ttl: words.flag("zero_ttl"),
        ttl_from_ms: 0,
        was_held: false,
        was_received: false,
        calendar: None,
        from_x_delay: false,
        on_conflict: None,
        recall_pattern: None,
        user: String::new(),
    };
    if let Some(delay_ms) = words.text("x_delay") {
        if (message.delay_ms, message.due_at_ms) == (0, 0) {
            message.delay_ms = number(&delay_ms)?;
            message.from_x_delay = true;
        }
        message.content.headers.insert("x-delay".into(), delay_ms);
        // The header applies only to messages with AMQP properties.
        message.content.properties = vec![0, 0];
    }
    Ok(message)
}

/// Parses `additional=KEY,...` and `only=QUEUE`.
fn routing_override(words: &mut Words) -> Option<Box<RoutingOverride>> {
    let additional_keys = words.text("additional").map(|keys| keys.split(',').map(str::to_owned).collect());
    let additional_keys: Vec<String> = additional_keys.unwrap_or_default();
    let queue = words.text("only").unwrap_or_default();
    (!additional_keys.is_empty() || !queue.is_empty()).then(|| Box::new(RoutingOverride { additional_keys, queue }))
}

/// Parses `producer=ID/SEQUENCE [position=TEXT] [previous=TEXT]`.
pub fn producer(words: &mut Words) -> Result<Option<ProducerSequence>, String> {
    let producer = words.pairs.remove("producer").map(|producer| {
        let (id, sequence) = producer.split_once('/').ok_or("`producer` must be ID/SEQUENCE")?;
        let [position, previous_position] =
            ["position", "previous"].map(|key| Bytes::from(words.text(key).unwrap_or_default()));
        let producer_id = id.into();
        let sequence = number(sequence)?;
        Ok::<_, String>(ProducerSequence { producer_id, sequence, position, previous_position, ..Default::default() })
    });
    producer.transpose()
}

fn publication(words: &mut Words) -> Result<Publish, String> {
    let message = message(words)?;
    let producer = producer(words)?;
    let copies = words.number("copies", 1)?;
    Ok(Publish { messages: vec![message; copies], producer })
}

fn transact(words: &mut Words) -> Result<Command, String> {
    let queue = words.next("queue")?.into();
    let mut leases = Vec::new();
    loop {
        match words.next("word `then`")? {
            "then" => break,
            word => leases.push(lease(word)?),
        }
    }
    Ok(Command::Transact(Transact { acks: vec![Ack { queue, leases }], publish: publication(words)? }))
}

fn attach(words: &mut Words, names: &mut Names) -> Result<Command, String> {
    names.last_attachment += 1;
    Ok(Command::Attach(Attach {
        queue: words.next("queue")?.into(),
        consumer_id: words.next("consumer")?.into(),
        credit: words.number("credit", 1)?,
        session_timeout_ms: words.number("session_timeout", 1000)?,
        exclusive: words.flag("exclusive"),
        is_new_client: words.flag("new_client"),
        exclusive_owner: words.flag("exclusive_owner"),
        cancelled: words.flag("cancelled"),
        priority: words.number("priority", 0)?,
        epoch: words.number("epoch", 0)?,
        instance_id: words.number("instance", 0)?,
        holding: words.leases()?,
        attachment: names.last_attachment,
        ..Default::default()
    }))
}

fn session(words: &mut Words, names: &Names) -> Result<(u64, u64), String> {
    let consumer_id = words.next("consumer")?;
    names.consumers.get(consumer_id).copied().ok_or_else(|| format!("consumer `{consumer_id}` never attached"))
}
