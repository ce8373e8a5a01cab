//! Operations on queues.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use dwell_client::{
    Backoff, BrowseOptions, CalendarTiming, Client, ConflictAction, ConsumeOptions, FailedSettings, Handle,
    HistorySettings, MessageState, NewTime, Overflow, PublishMessage, QueueSettings, RateLimit, Selection, Target,
};
use futures::TryStreamExt as _;
use futures::future::try_join_all;
use serde_json::{Value, json};

use crate::arguments::Arguments;
use crate::variable::Variable;
use crate::{responses, search};

/// Runs a queue operation. Returns the response and, optionally, a value to store in a scenario variable. If the
/// operation targets a specific message, `located` identifies that message.
pub async fn queue(
    client: &Client,
    of: &str,
    method: &str,
    located: Option<Handle>,
    mut arguments: Arguments,
) -> anyhow::Result<(Value, Option<Variable>)> {
    let queue: String = arguments.take("queue")?;
    let answer = match method {
        "publish" => {
            let message = outgoing(&queue, &mut arguments)?;
            arguments.end()?;
            let published = client.publish_one(message).await?;
            return Ok((responses::published(&published), Some(Variable::Published(published.handle))));
        }
        "publish_all" => {
            let bodies: Vec<String> = arguments.take("bodies")?;
            let message = |text: String| options(PublishMessage::new(&*queue, body(&text)?), &mut arguments.clone());
            let messages: anyhow::Result<Vec<_>> = bodies.into_iter().map(message).collect();
            responses::stored(&try_join_all(messages?.into_iter().map(|message| client.publish_one(message))).await?)
        }
        "consume" => {
            let mut options = ConsumeOptions::default();
            options.credit = arguments.find("prefetch")?.unwrap_or(options.credit);
            options.session_timeout = arguments.duration("session_timeout")?.unwrap_or_default();
            arguments.end()?;
            let consumer = client.consume(queue, options).await?;
            let consumer = Arc::new(tokio::sync::Mutex::new(Some(consumer)));
            return Ok((Value::Null, Some(Variable::Consumer { client: of.to_owned(), consumer })));
        }
        "receive" => {
            let wait = arguments.duration("wait")?.unwrap_or_default();
            arguments.end()?;
            let received = client.receive(queue, 1, wait).await?.pop();
            let Some(delivery) = received else { return Ok((Value::Null, None)) };
            return Ok((responses::delivery(&delivery), Some(Variable::Message(Arc::new(delivery)))));
        }
        "recall" | "reschedule" | "expire" | "retry" => mutate(client, method, queue, located, arguments).await?,
        "recall_matching" | "expire_matching" | "retry_matching" | "move_matching" => {
            mutate_matching(client, method, queue, arguments).await?
        }
        "get" => {
            let id: Option<String> = arguments.find("id")?;
            arguments.end()?;
            let found = match located {
                Some(handle) => vec![client.get_message(&handle).await?],
                None => client.messages_by_id(queue, id.context("`id` is missing")?).try_collect().await?,
            };
            found.iter().map(responses::standing).collect()
        }
        "browse" => {
            let options = BrowseOptions::default().with_bodies(arguments.flag("with_bodies")?);
            arguments.end()?;
            let mut found = Vec::new();
            for state in [
                MessageState::Scheduled,
                MessageState::Ready,
                MessageState::Leased,
                MessageState::Retained,
                MessageState::Failed,
            ] {
                found.extend(client.browse(&queue, state, options.clone()).try_collect::<Vec<_>>().await?);
            }
            found.iter().map(responses::standing).collect()
        }
        "search" => search::search(client, Some(queue.as_str()), arguments).await?,
        "history" => {
            let id = arguments.text("id")?;
            arguments.end()?;
            responses::history(&match located {
                Some(handle) => client.history_by_handle(&handle).await?,
                None => client.history(queue, id).await?,
            })
        }
        "forecast" => {
            let within: Duration = arguments.duration("within")?.context("`within` is missing")?;
            arguments.end()?;
            let forecast = client.forecast(queue, &[within]).await?;
            json!({ "due": forecast.due.first().map(|due| due.messages) })
        }
        _ => administer(client, method, queue, arguments).await?,
    };
    Ok((answer, None))
}

async fn administer(client: &Client, method: &str, queue: String, mut arguments: Arguments) -> anyhow::Result<Value> {
    let answer = match method {
        "declare" => {
            let settings = settings(&mut arguments)?.version(arguments.find("version")?.unwrap_or(0));
            arguments.end()?;
            client.declare_queue(queue, settings).await?;
            Value::Null
        }
        "update" => {
            let settings = settings(&mut arguments)?;
            arguments.end()?;
            client.update_queue(queue, settings).await?;
            Value::Null
        }
        "delete" => {
            let if_empty = arguments.flag("if_empty")?;
            arguments.end()?;
            client.delete_queue(queue, if_empty, false).await?.into()
        }
        "describe" => {
            arguments.end()?;
            responses::queue(&client.describe_queue(queue).await?)
        }
        _ => anyhow::bail!("unsupported operation: queue.{method}"),
    };
    Ok(answer)
}

async fn mutate(
    client: &Client,
    method: &str,
    queue: String,
    located: Option<Handle>,
    mut arguments: Arguments,
) -> anyhow::Result<Value> {
    let mut target = match located {
        Some(handle) => Target::handle(&handle),
        None => Target::message_id(queue, arguments.take::<String>("id")?),
    };
    if arguments.flag("revoke")? {
        target = target.revoke();
    }
    let delay = arguments.duration("delay")?.map(NewTime::delay);
    let time = delay.or(arguments.find("due_at")?.map(NewTime::due_at_ms));
    let time = match calendar(&mut arguments)? {
        Some(calendar) => Some(time.unwrap_or_else(NewTime::now).calendar(calendar)),
        None => time,
    };
    arguments.end()?;
    let mutation = match method {
        "recall" => client.recall(target).await?,
        "reschedule" => client.reschedule(target, time.context("`delay` or `at` is missing")?).await?,
        "retry" => client.retry(target).await?,
        _ => client.expire_now(target).await?,
    };
    Ok(responses::mutation(&mutation))
}

async fn mutate_matching(
    client: &Client,
    method: &str,
    queue: String,
    mut arguments: Arguments,
) -> anyhow::Result<Value> {
    let selection = selection(queue, &mut arguments)?;
    let to_queue = arguments.text("to_queue")?;
    arguments.end()?;
    let running = match method {
        "recall_matching" => client.recall_matching(selection).await?,
        "expire_matching" => client.expire_matching(selection).await?,
        "retry_matching" => client.retry_matching(selection).await?,
        _ => client.move_matching(selection, to_queue).await?,
    };
    Ok(responses::progress(&running.finish().await?))
}

fn selection(queue: String, arguments: &mut Arguments) -> anyhow::Result<Selection> {
    let filter = search::filter(arguments)?;
    let all = arguments.flag("all")?;
    let selection = if all { Selection::all(queue) } else { Selection::matching(queue, filter) };
    Ok(if arguments.flag("dry_run")? { selection.dry_run() } else { selection })
}

/// Builds a message to publish. `key` is a queue name, or a routing key for an exchange.
pub fn outgoing(key: &str, arguments: &mut Arguments) -> anyhow::Result<PublishMessage> {
    let text: String = arguments.take("body")?;
    options(PublishMessage::new(key, body(&text)?), arguments)
}

/// Decodes a message body. Binary bodies are written as `hex:00ff`.
fn body(text: &str) -> anyhow::Result<Vec<u8>> {
    let Some(digits) = text.strip_prefix("hex:") else { return Ok(text.into()) };
    let bytes = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16));
    Ok(bytes.collect::<Result<_, _>>()?)
}

fn options(mut message: PublishMessage, arguments: &mut Arguments) -> anyhow::Result<PublishMessage> {
    for (key, value) in arguments.find::<HashMap<String, String>>("headers")?.unwrap_or_default() {
        message = message.header(key, value);
    }
    type Put<T> = fn(PublishMessage, T) -> PublishMessage;
    let texts: [(&str, Put<String>); 6] = [
        ("id", PublishMessage::message_id),
        ("group", PublishMessage::group),
        ("dedupe_id", PublishMessage::dedupe_id),
        ("content_type", PublishMessage::content_type),
        ("correlation_id", PublishMessage::correlation_id),
        ("reply_to", PublishMessage::reply_to),
    ];
    for (name, put) in texts {
        if let Some(text) = arguments.find(name)? {
            message = put(message, text);
        }
    }
    let durations: [(&str, Put<Duration>); 3] =
        [("delay", PublishMessage::delay), ("ttl", PublishMessage::ttl), ("max_wait", PublishMessage::max_wait)];
    for (name, put) in durations {
        if let Some(duration) = arguments.duration(name)? {
            message = put(message, duration);
        }
    }
    if let Some(action) = arguments.find::<String>("on_conflict")? {
        let action = ConflictAction::from_str_name(&format!("CONFLICT_ACTION_{}", action.to_uppercase()));
        message = message.on_conflict(action.context("unknown `on_conflict` action")?);
    }
    if let Some(at_ms) = arguments.find("due_at")? {
        message = message.due_at_ms(at_ms);
    }
    if let Some(calendar) = calendar(arguments)? {
        message = message.calendar(calendar);
    }
    if let Some(priority) = arguments.find("priority")? {
        message = message.priority(priority);
    }
    Ok(if arguments.flag("unique")? { message.unique() } else { message })
}

fn calendar(arguments: &mut Arguments) -> anyhow::Result<Option<CalendarTiming>> {
    let Some(mut fields) = arguments.find::<Arguments>("calendar")? else { return Ok(None) };
    let timing = CalendarTiming {
        name: fields.take("name")?,
        time_zone: fields.text("time_zone")?,
        working_time_ms: fields.duration("working_time")?.unwrap_or_default().as_millis().try_into()?,
        working_days: fields.find("working_days")?.unwrap_or_default(),
    };
    fields.end()?;
    Ok(Some(timing))
}

fn settings(arguments: &mut Arguments) -> anyhow::Result<QueueSettings> {
    let mut settings = QueueSettings::default();
    type Put<T> = fn(QueueSettings, T) -> QueueSettings;
    let durations: [(&str, Put<Duration>); 3] = [
        ("lease_timeout", QueueSettings::lease_timeout),
        ("work_timeout", QueueSettings::work_timeout),
        ("backoff", |settings, wait| settings.backoff(Backoff::fixed(wait))),
    ];
    for (name, put) in durations {
        if let Some(duration) = arguments.duration(name)? {
            settings = put(settings, duration);
        }
    }
    if let Some(attempts) = arguments.find("attempts_max")? {
        settings = settings.attempts_max(attempts);
    }
    if let Some(messages) = arguments.find("messages_max")? {
        settings = settings.messages_max(messages);
    }
    if let Some(priority) = arguments.find("priority_max")? {
        settings = settings.priority_max(priority);
    }
    if let Some(queue) = arguments.find::<String>("dead_letter")? {
        settings = settings.dead_letter_queue(queue);
    }
    if let Some(overflow) = arguments.find::<String>("overflow")? {
        let overflow = Overflow::from_str_name(&format!("OVERFLOW_{}", overflow.to_uppercase()));
        settings = settings.overflow(overflow.context("unknown `overflow` policy")?);
    }
    if let Some(enabled) = arguments.find::<bool>("history")? {
        settings = settings.history(HistorySettings { disabled: !enabled, ..Default::default() });
    }
    if let Some(keeps) = arguments.find::<bool>("failed")? {
        settings = settings.failed(FailedSettings { discard: !keeps, ..Default::default() });
    }
    limits(settings, arguments)
}

fn limits(mut settings: QueueSettings, arguments: &mut Arguments) -> anyhow::Result<QueueSettings> {
    if let Some(limit) = arguments.find("rate_limit")? {
        settings = settings.rate_limit(rate_limit(limit)?);
    }
    if let Some(limit) = arguments.find("group_rate_limit")? {
        settings = settings.group_rate_limit(rate_limit(limit)?);
    }
    if let Some(messages) = arguments.find("concurrency_max")? {
        settings = settings.concurrency_max(messages);
    }
    if let Some(messages) = arguments.find("group_concurrency_max")? {
        settings = settings.group_concurrency_max(messages);
    }
    if let Some(round_robin) = arguments.find("round_robin")? {
        settings = settings.round_robin(round_robin);
    }
    Ok(settings)
}

fn rate_limit(mut arguments: Arguments) -> anyhow::Result<RateLimit> {
    let interval = arguments.duration("interval")?.context("`interval` is missing")?;
    let limit = RateLimit::new(arguments.take("count")?, interval).burst(arguments.find("burst")?.unwrap_or(1));
    arguments.end()?;
    Ok(limit)
}
