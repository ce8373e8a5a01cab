//! The part of the load that goes through the AMQP doors: publishers with confirms and with transactions, both ways to delay, and
//! consumers that acknowledge, requeue, reject, and leave with what they hold. Who loses a door takes any other.

mod doors;

use std::io;
use std::time::Duration;

use bytes::Buf as _;
use dwell_client::{Binding, Client, Error, ExchangeSettings, QueueSettings, RevisionOutcome, Target};
use futures::future::join_all;
use lapin::BasicProperties;
use lapin::types::{AMQPValue, FieldTable};
use rand::RngExt as _;
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub use self::doors::{Arrival, Channel, Doors, Envelope, HEARTBEAT_S, PREFETCH, Purpose};
use super::actor::{Actor, body};
use crate::history::amqp::{AmqpCall, COPIES, DELAYED, HOLDING, Manner, PARKING, REJECTED, Verdict, WORK, Way};
use crate::history::{Answer, Call};

/// What its processes do.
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
/// In the order in which messages pass them.
const QUEUES: [&str; 6] = [HOLDING, PARKING, WORK, COPIES[0], COPIES[1], REJECTED];
/// A door that does not let in within so long is left.
const OPENING: Duration = Duration::from_secs(1);
/// A publisher stays with its door through an election.
const CONFIRMING: Duration = Duration::from_secs(8);
/// A consumer to whom nothing comes for so long goes elsewhere.
const SILENCE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);

/// Declares queues and exchange.
pub(super) async fn declare(client: &Client) -> Result<(), Error> {
    let patient = || QueueSettings::default().delivery_limit(0);
    client.declare_queue(REJECTED, patient()).await?;
    client.declare_queue(WORK, patient().dead_letter_queue(REJECTED)).await?;
    client.declare_queue(PARKING, patient().dead_letter_queue(WORK)).await?;
    client.declare_exchange(DELAYED, ExchangeSettings::fanout().routes_when_due(true)).await?;
    for queue in COPIES {
        client.declare_queue(queue, patient()).await?;
        client.bind(Binding::to_queue(DELAYED, queue)).await?;
    }
    Ok(())
}

/// Deletes them. The holding queue follows its exchange.
pub(super) async fn remove(client: &Client) -> Result<(), Error> {
    client.delete_exchange(DELAYED, false).await?;
    for queue in QUEUES.into_iter().filter(|queue| *queue != HOLDING) {
        client.delete_queue(queue, false, false).await?;
    }
    Ok(())
}

/// One process, which begins nothing after `end`. A publisher calls once in an `interval`.
pub(super) async fn run(mut actor: Actor, doors: &dyn Doors, purpose: Purpose, interval: Duration, end: Instant) {
    if let Purpose::Consuming(queue) = purpose {
        return consume_until(&mut actor, doors, queue, true, sleep_until(end)).await;
    }
    while Instant::now() < end {
        let (connection, mut channel) = tokio::select! {
            biased;
            () = sleep_until(end) => return,
            opened = open(&mut actor, doors, purpose) => opened,
        };
        while Instant::now() < end && publish(&mut actor, connection, &mut *channel, purpose).await {
            sleep(interval).await;
        }
    }
}

/// Consumes until `load` has ended and nothing is left. False if that is not so by `deadline`.
pub(super) async fn drain(
    actors: &mut [Actor],
    doors: &dyn Doors,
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
            Purpose::Consuming(queue) => Some(consume_until(actor, doors, queue, false, emptied())),
            _ => None,
        });
        join_all(consumers).await;
        // Only when nobody consumes is it certain that nothing is half taken.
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
        if !super::actor::is_empty(client, queue).await {
            return false;
        }
    }
    true
}

/// A channel at whichever door lets in, and a name for its connection.
async fn open(actor: &mut Actor, doors: &dyn Doors, purpose: Purpose) -> (u64, Box<dyn Channel>) {
    loop {
        let choice = usize::from(actor.random.random::<u16>());
        match timeout(OPENING, doors.open(choice, purpose)).await {
            Ok(Ok(channel)) => return (actor.next_message(), channel),
            _ => sleep(PAUSE).await,
        }
    }
}

/// False if the channel is of no more use.
async fn publish(actor: &mut Actor, connection: u64, channel: &mut dyn Channel, purpose: Purpose) -> bool {
    let manner = match purpose {
        Purpose::Transactions if actor.one_in(5) => Manner::RolledBack,
        Purpose::Transactions => Manner::Committed,
        _ => Manner::Confirmed,
    };
    let count = actor.random.random_range(1..=4);
    let messages: Vec<(u64, Way)> = (0..count).map(|_| (actor.next_message(), way(actor))).collect();
    let envelopes = messages.iter().map(|&(message, way)| envelope(message, way)).collect();
    let publishing = async {
        channel.publish(envelopes).await?;
        match manner {
            Manner::Confirmed => Ok(()),
            manner => channel.end_transaction(manner == Manner::Committed).await,
        }
    };
    let call = AmqpCall::Publish { connection, manner, messages: messages.clone() };
    if perform(actor, call, CONFIRMING, publishing, |()| Answer::Done).await.is_none() {
        return false;
    }
    if let Some(&(message, Way::Delayed(_))) = messages.first()
        && actor.one_in(2)
    {
        let recalling = actor.client.recall(Target::message_id(HOLDING, message.to_string()));
        let answer = |answer: &dwell_client::Revision| Answer::Recalled {
            messages: answer.revised.iter().filter(|revised| revised.outcome == RevisionOutcome::Done).count() as u64,
        };
        actor.perform(Call::Amqp(AmqpCall::Recall { message }), OPENING, recalling, answer).await;
    }
    true
}

fn way(actor: &mut Actor) -> Way {
    match actor.random.random_range(0..4) {
        0 => Way::Parked(actor.random.random_range(1..2000)),
        // Some are due about when they are recalled.
        1 if actor.one_in(2) => Way::Delayed(actor.random.random_range(1..40)),
        1 => Way::Delayed(actor.random.random_range(1..2000)),
        _ => Way::Direct,
    }
}

fn envelope(message: u64, way: Way) -> Envelope {
    let properties = BasicProperties::default().with_message_id(message.to_string().into());
    let (exchange, routing_key, properties) = match way {
        Way::Direct => ("", WORK, properties),
        Way::Parked(delay_ms) => ("", PARKING, properties.with_expiration(delay_ms.to_string().into())),
        Way::Delayed(delay_ms) => {
            let mut headers = FieldTable::default();
            headers.insert("x-delay".into(), AMQPValue::LongLongInt(delay_ms.cast_signed()));
            (DELAYED, "", properties.with_headers(headers))
        }
    };
    Envelope { exchange, routing_key, properties, body: body(message, 8) }
}

/// Who is not `fickle` acknowledges everything.
async fn consume_until(
    actor: &mut Actor,
    doors: &dyn Doors,
    queue: &'static str,
    fickle: bool,
    end: impl Future<Output = ()>,
) {
    let consuming = async {
        loop {
            let (connection, mut channel) = open(actor, doors, Purpose::Consuming(queue)).await;
            while consume_one(actor, connection, &mut *channel, queue, fickle).await.is_some() {}
        }
    };
    tokio::select! {
        biased;
        () = end => {}
        () = consuming => {}
    }
}

/// None: the connection is to end.
async fn consume_one(
    actor: &mut Actor,
    connection: u64,
    channel: &mut dyn Channel,
    queue: &'static str,
    fickle: bool,
) -> Option<()> {
    // Number 0 is nobody's.
    let number = |arrival: &Arrival| arrival.body.clone().try_get_u64().unwrap_or(0);
    let answer = |arrival: &Arrival| Answer::Arrived { message: number(arrival), redelivered: arrival.redelivered };
    let call = AmqpCall::Receive { connection, queue: queue.into() };
    let arrival = perform(actor, call, SILENCE, channel.receive(), answer).await?;
    let verdict = match actor.random.random_range(0..40) {
        _ if !fickle => Verdict::Ack,
        0 => return None,
        1..4 => Verdict::Requeue,
        4..8 if queue == WORK => Verdict::Reject,
        _ => Verdict::Ack,
    };
    let call = AmqpCall::Settle { queue: queue.into(), message: number(&arrival), verdict };
    let invocation = actor.recorder.invoke(actor.process, Call::Amqp(call));
    let sent = timeout(SILENCE, channel.settle(arrival.tag, verdict)).await;
    actor.recorder.info(invocation, "there is no answer to it");
    sent.ok()?.ok()
}

/// Whatever goes wrong, AMQP does not tell whether the call was done.
async fn perform<T>(
    actor: &Actor,
    call: AmqpCall,
    patience: Duration,
    work: impl Future<Output = io::Result<T>>,
    answer: impl FnOnce(&T) -> Answer,
) -> Option<T> {
    let work = async { work.await.map_err(|error| Error::Unknown(error.to_string())) };
    actor.perform(Call::Amqp(call), patience, work, answer).await
}
