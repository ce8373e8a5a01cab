//! Drains and reads all queues after the last fault has healed.

use std::time::Duration;

use dwell_checker::actor::{Actor, is_empty};
use dwell_checker::history::{Answer, Call, Publication, Recorder, Settlement};
use dwell_client::{Client, PublisherOptions};
use rand::RngExt;
use tokio::time::{Instant, sleep};

use super::spec::Workload;
use super::topology::{PRIORITIES, queues, schedules};

/// Maximum number of messages per receive call.
const MESSAGES_MAX: u32 = 100;
/// Time that a receive call waits for messages.
const WAIT: Duration = Duration::from_millis(200);
/// Minimum timeout for a call, even if the deadline for draining the queues has passed.
const TIMEOUT_MIN: Duration = Duration::from_secs(3);
const TIMEOUT_MAX: Duration = Duration::from_secs(40);
/// Number of messages used to test priority ordering.
const PRIORITIES_TRIED: usize = 12;

/// See [`Workload::finish`].
pub(super) async fn run(
    workload: &Workload,
    clients: Vec<Client>,
    recorder: &Recorder,
    load: impl Future<Output = ()>,
) -> bool {
    if clients.is_empty() {
        return false;
    }
    let deadline = Instant::now() + workload.quiescence_timeout;
    // Use process numbers above those of the main workload.
    let first = workload.processes * 3 + 1;
    let actors = (first..).zip(clients.iter().cycle());
    let mut actors = actors.map(|(process, client)| workload.actor(process, client.clone(), recorder));
    let Some(mut actor) = actors.next() else { return false };
    let queues_drained = queues().into_iter().filter(|queue| !queue.kept);
    let drains: Vec<(String, Actor)> = queues_drained.map(|queue| queue.name).zip(actors).collect();
    let drain_all = || futures::future::join_all(drains.iter().map(|(queue, actor)| drain(actor, queue, deadline)));
    // Start draining before the main workload has finished, so that a call stuck on a dead connection does not delay
    // messages that are due.
    tokio::join!(load, stop_schedules(workload, &actor, deadline), drain_all());
    let drained = drain_all().await;
    try_priorities(&mut actor, deadline).await;
    for queue in queues() {
        while !actor.browse(&queue.name, max_wait(deadline)).await && pause_before(deadline).await {}
    }
    drained.into_iter().all(|drained| drained)
}

async fn stop_schedules(workload: &Workload, actor: &Actor, deadline: Instant) {
    for schedule in schedules(workload.schedules) {
        loop {
            let call = Call::StopSchedule { schedule: schedule.schedule.clone() };
            let stopping = async {
                actor.client.pause_schedule(&schedule.schedule).await?;
                let report = actor.client.describe_schedule(&schedule.schedule, 0).await?;
                Ok(report.schedule.unwrap_or_default().fired)
            };
            let max_wait = deadline.saturating_duration_since(Instant::now());
            let stopped = actor.perform(call, max_wait, stopping, |&fired| Answer::Schedule { fired }).await;
            if stopped.is_some() || !pause_before(deadline).await {
                break;
            }
        }
    }
}

/// Sleeps briefly before a retry. Returns false if `deadline` has passed.
async fn pause_before(deadline: Instant) -> bool {
    sleep(Duration::from_millis(50)).await;
    Instant::now() < deadline
}

/// Returns a call timeout based on the time remaining, so that an unavailable cluster cannot prolong the final phase
/// far beyond `deadline`.
fn max_wait(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
}

/// Consumes from a queue until it has no scheduled, ready or leased messages. Returns false if `deadline` passes first.
async fn drain(actor: &Actor, queue: &str, deadline: Instant) -> bool {
    loop {
        let received = actor.receive(queue, MESSAGES_MAX, WAIT, max_wait(deadline)).await;
        let settling = received.iter().map(|delivery| actor.settle(delivery, Settlement::Ack, max_wait(deadline)));
        futures::future::join_all(settling).await;
        if received.is_empty() && is_empty(&actor.client, queue).await {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
    }
}

/// Publishes messages with random priorities to an empty queue, and receives them one at a time.
async fn try_priorities(actor: &mut Actor, deadline: Instant) {
    let publisher = actor.client.publisher(PublisherOptions::default());
    for _ in 0..PRIORITIES_TRIED {
        if Instant::now() >= deadline {
            return;
        }
        let priority = actor.random.random_range(0..=255);
        let message =
            Publication { message: actor.next_message(), to: PRIORITIES.into(), priority, ..Publication::default() };
        actor.publish(&publisher, None, vec![message], max_wait(deadline)).await;
    }
    loop {
        let received = actor.receive(PRIORITIES, 1, WAIT, max_wait(deadline)).await;
        for delivery in &received {
            actor.settle(delivery, Settlement::Ack, max_wait(deadline)).await;
        }
        let done = received.is_empty() && is_empty(&actor.client, PRIORITIES).await;
        if done || Instant::now() >= deadline {
            return;
        }
    }
}
