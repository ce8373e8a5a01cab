//! The AMQP part of the workload.
//!
//! Publishers use confirms or transactions, and delay messages with either an expiration or `x-delay`. Consumers
//! acknowledge, requeue or reject their deliveries, or disconnect without settling them. A client that loses its
//! connection reconnects to a random gateway.

mod client;

use std::io;
use std::time::Duration;

use bytes::Buf as _;
use dwell_checker::actor::{Actor, body};
use dwell_checker::history::amqp::{
    AmqpCall, COPIES, DELAYED, HOLDING, PARKING, PublishMode, REJECTED, Route, Verdict, WORK,
};
use dwell_checker::history::{Answer, Call};
use dwell_client::{Binding, Client, Error, ExchangeSettings, MutationOutcome, QueueSettings, Target};
use futures::future::join_all;
use lapin::BasicProperties;
use lapin::types::{AMQPValue, FieldTable};
use rand::RngExt as _;
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub use self::client::{Arrival, Channel, Envelope, Gateways, HEARTBEAT_S, PREFETCH, Purpose};

/// The role of each AMQP process.
pub(super) const PURPOSES: [Purpose; 8] = [
    Purpose::Confirms,
    Purpose::Confirms,
    Purpose::Transactions,
    Purpose::Consuming(WORK),
    Purpose::Consuming(WORK),
    Purpose::Consuming(COPIES[0]),
    Purpose::Consuming(COPIES[1]),
    Purpose::Consuming(REJECTED),
];
/// All AMQP queues, in the order in which messages flow through them.
const QUEUES: [&str; 6] = [HOLDING, PARKING, WORK, COPIES[0], COPIES[1], REJECTED];
/// Timeout for connecting to a gateway. After a timeout, the client retries with a randomly chosen gateway.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// Publish timeout, long enough for a publisher to stay connected through a leader election.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a consumer waits for a delivery before it reconnects.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);

/// Declares the AMQP workload's queues and exchange.
pub(super) async fn declare(client: &Client) -> Result<(), Error> {
    let unlimited = || QueueSettings::default().attempts_max(0);
    client.declare_queue(REJECTED, unlimited()).await?;
    client.declare_queue(WORK, unlimited().dead_letter_queue(REJECTED)).await?;
    client.declare_queue(PARKING, unlimited().dead_letter_queue(WORK)).await?;
    client.declare_exchange(DELAYED, ExchangeSettings::fanout().routes_when_due(true)).await?;
    for queue in COPIES {
        client.declare_queue(queue, unlimited()).await?;
        client.bind(Binding::to_queue(DELAYED, queue)).await?;
    }
    Ok(())
}

/// Deletes the AMQP workload's queues and exchange. Deleting the exchange also deletes the queue that holds its delayed
/// messages.
pub(super) async fn remove(client: &Client) -> Result<(), Error> {
    client.delete_exchange(DELAYED, false).await?;
    for queue in QUEUES.into_iter().filter(|queue| *queue != HOLDING) {
        client.delete_queue(queue, false, false).await?;
    }
    Ok(())
}

/// Runs one AMQP publisher or consumer until `end`. A publisher pauses for `interval` between calls.
pub(super) async fn run(mut actor: Actor, gateways: &dyn Gateways, purpose: Purpose, interval: Duration, end: Instant) {
    if let Purpose::Consuming(queue) = purpose {
        return consume_until(&mut actor, gateways, queue, true, sleep_until(end)).await;
    }
    while Instant::now() < end {
        let (connection, mut channel) = tokio::select! {
            biased;
            () = sleep_until(end) => return,
            opened = open(&mut actor, gateways, purpose) => opened,
        };
        while Instant::now() < end && publish(&mut actor, connection, &mut *channel, purpose).await {
            sleep(interval).await;
        }
    }
}

/// Consumes messages until the `load` future has completed and all queues are empty. Returns false if `deadline` passes
/// first.
pub(super) async fn drain(
    actors: &mut [Actor],
    gateways: &dyn Gateways,
    load: impl Future<Output = ()> + Clone,
    deadline: Instant,
) -> bool {
    let Some((client, recorder)) = actors.first().map(|actor| (actor.client.clone(), actor.recorder.clone())) else {
        return false;
    };
    loop {
        let emptied = || async {
            load.clone().await;
            while Instant::now() < deadline && !is_empty(&client).await {
                sleep(PAUSE).await;
            }
        };
        let consumers = actors.iter_mut().zip(PURPOSES).filter_map(|(actor, purpose)| match purpose {
            Purpose::Consuming(queue) => Some(consume_until(actor, gateways, queue, false, emptied())),
            _ => None,
        });
        join_all(consumers).await;
        // Check again after the consumers have stopped, because a delivery may have been in flight during the earlier
        // check.
        if is_empty(&client).await {
            recorder.amqp_drained();
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
    }
}

async fn is_empty(client: &Client) -> bool {
    for queue in QUEUES {
        if !dwell_checker::actor::is_empty(client, queue).await {
            return false;
        }
    }
    true
}

/// Tries random gateways until one accepts the connection. Returns a connection ID and the channel.
async fn open(actor: &mut Actor, gateways: &dyn Gateways, purpose: Purpose) -> (u64, Box<dyn Channel>) {
    loop {
        let choice = usize::from(actor.random.random::<u16>());
        match timeout(OPEN_TIMEOUT, gateways.open(choice, purpose)).await {
            Ok(Ok(channel)) => return (actor.next_message(), channel),
            _ => sleep(PAUSE).await,
        }
    }
}

/// Publishes a random batch, and sometimes recalls its first message. Returns false if the channel is no longer usable.
async fn publish(actor: &mut Actor, connection: u64, channel: &mut dyn Channel, purpose: Purpose) -> bool {
    let mode = match purpose {
        Purpose::Transactions if actor.one_in(5) => PublishMode::RolledBack,
        Purpose::Transactions => PublishMode::Committed,
        _ => PublishMode::Confirmed,
    };
    let count = actor.random.random_range(1..=4);
    let messages: Vec<(u64, Route)> = (0..count).map(|_| (actor.next_message(), route(actor))).collect();
    let envelopes = messages
        .iter()
        .map(|&(message, route)| envelope(message, mode.message_id(messages[0].0, message), route))
        .collect();
    let publishing = async {
        channel.publish(envelopes).await?;
        match mode {
            PublishMode::Confirmed => Ok(()),
            mode => channel.end_transaction(mode == PublishMode::Committed).await,
        }
    };
    let call = AmqpCall::Publish { connection, mode, messages: messages.clone() };
    if perform(actor, call, CONFIRM_TIMEOUT, publishing, |()| Answer::Done).await.is_none() {
        return false;
    }
    if let Some(&(message, Route::Delayed(_))) = messages.first()
        && actor.one_in(2)
    {
        let recalling = actor.client.recall(Target::message_id(HOLDING, message.to_string()));
        let answer = |answer: &dwell_client::Mutation| Answer::Recalled {
            messages: answer.mutated.iter().filter(|mutated| mutated.outcome == MutationOutcome::Done).count() as u64,
        };
        actor.perform(Call::Amqp(AmqpCall::Recall { message }), OPEN_TIMEOUT, recalling, answer).await;
    }
    true
}

fn route(actor: &mut Actor) -> Route {
    match actor.random.random_range(0..4) {
        0 => Route::Parked(actor.random.random_range(1..2000)),
        // Use very short delays, so that a recall races with the message becoming due.
        1 if actor.one_in(2) => Route::Delayed(actor.random.random_range(1..40)),
        1 => Route::Delayed(actor.random.random_range(1..2000)),
        _ => Route::Direct,
    }
}

fn envelope(message: u64, message_id: String, route: Route) -> Envelope {
    let properties = BasicProperties::default().with_message_id(message_id.into());
    let (exchange, routing_key, properties) = match route {
        Route::Direct => ("", WORK, properties),
        Route::Parked(delay_ms) => ("", PARKING, properties.with_expiration(delay_ms.to_string().into())),
        Route::Delayed(delay_ms) => {
            let mut headers = FieldTable::default();
            headers.insert("x-delay".into(), AMQPValue::LongLongInt(delay_ms.cast_signed()));
            (DELAYED, "", properties.with_headers(headers))
        }
    };
    Envelope { exchange, routing_key, properties, body: body(message, 8) }
}

/// Consumes messages until the `end` future completes. If `unreliable` is set, the consumer does not always acknowledge
/// a message. It may instead requeue the message, reject it or disconnect.
async fn consume_until(
    actor: &mut Actor,
    gateways: &dyn Gateways,
    queue: &'static str,
    unreliable: bool,
    end: impl Future<Output = ()>,
) {
    let consuming = async {
        loop {
            let (connection, mut channel) = open(actor, gateways, Purpose::Consuming(queue)).await;
            while consume_one(actor, connection, &mut *channel, queue, unreliable).await.is_some() {}
        }
    };
    tokio::select! {
        biased;
        () = end => {}
        () = consuming => {}
    }
}

/// Receives and settles one delivery. Returns `None` if the connection should be closed.
async fn consume_one(
    actor: &mut Actor,
    connection: u64,
    channel: &mut dyn Channel,
    queue: &'static str,
    unreliable: bool,
) -> Option<()> {
    // If the body is truncated, record the message number as 0. No published message has that number.
    let number = |arrival: &Arrival| arrival.body.clone().try_get_u64().unwrap_or(0);
    let answer = |arrival: &Arrival| Answer::Arrived { message: number(arrival), redelivered: arrival.redelivered };
    let call = AmqpCall::Receive { connection, queue: queue.into() };
    let arrival = perform(actor, call, IDLE_TIMEOUT, channel.receive(), answer).await?;
    let verdict = match actor.random.random_range(0..40) {
        _ if !unreliable => Verdict::Ack,
        0 => return None,
        1..4 => Verdict::Requeue,
        4..8 if queue == WORK => Verdict::Reject,
        _ => Verdict::Ack,
    };
    let call = AmqpCall::Settle { queue: queue.into(), message: number(&arrival), verdict };
    let invocation = actor.recorder.invoke(actor.process, Call::Amqp(call));
    let sent = timeout(IDLE_TIMEOUT, channel.settle(arrival.tag, verdict)).await;
    actor.recorder.info(invocation, "AMQP does not confirm settlements");
    sent.ok()?.ok()
}

/// Runs and records a call. Every error counts as an unknown outcome, because AMQP does not report whether a failed
/// call took effect.
async fn perform<T>(
    actor: &Actor,
    call: AmqpCall,
    max_wait: Duration,
    work: impl Future<Output = io::Result<T>>,
    answer: impl FnOnce(&T) -> Answer,
) -> Option<T> {
    let work = async { work.await.map_err(|error| Error::Unknown(error.to_string())) };
    actor.perform(Call::Amqp(call), max_wait, work, answer).await
}
