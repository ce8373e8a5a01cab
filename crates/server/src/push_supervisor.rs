//! Runs the [`Pusher`] for each push queue of the namespaces that this node leads.
//!
//! A pusher is an ordinary consumer that acts as the user who set the URL, and it runs unless it is
//! [suspended](crate::broker::sync::owner_enforcer). It is stopped by a signal, so the requests that it has started
//! finish beside those of its successor.

mod hold;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::types::GroupId;
use dwell_machine::{Machine, Partition, PushQueue, Suspension, WorkKind};
use dwell_proto::v1;
use futures::FutureExt as _;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::hold::Hold;
use crate::auth::NODE_USER;
use crate::broker::convert::push_settings;
use crate::broker::replicas::{Replica, Replicas};
use crate::broker::resources::Resources;
use crate::push::pusher::{PushTask, Pusher};
use crate::queue_health::PushProblem;
use crate::router::admit::Router;
use crate::router::node_broker::NodeBroker;

/// The pause before a failed read or a failed pusher is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The longest pause between two checks of a URL that is not allowed. A check can cause a DNS lookup.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(16);
/// The interval at which a stopping pusher's URL is compared. Requests that finish sooner are never aborted.
const URL_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Starts a supervisor for `default`, and for each replica that this node opens.
pub async fn supervise(system: Resources, replicas: Replicas, router: Arc<Router>) {
    let start = |resources: &Resources| {
        resources.group.spawn(Supervisor { resources: resources.clone(), router: router.clone() }.run());
    };
    start(&system);
    let mut changes = replicas.watch();
    let mut known = BTreeMap::<GroupId, Weak<Replica>>::new();
    loop {
        known.retain(|_, replica| replica.strong_count() > 0);
        for (group_id, replica) in changes.borrow_and_update().iter() {
            // A replica that was reopened has the same ID.
            if known.insert(*group_id, Arc::downgrade(replica)).is_none_or(|old| old.as_ptr() != Arc::as_ptr(replica)) {
                start(&replica.resources);
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// The supervisor of one replica's pushers.
struct Supervisor {
    resources: Resources,
    router: Arc<Router>,
}

/// A queue's pusher. Dropping it stops the pusher.
struct Supervised {
    /// Cancelled once the queue has changed.
    stop: CancellationToken,
    suspension: Option<Suspension>,
    hold: Hold,
    _problem: PushProblem,
    _guard: DropGuard,
}

impl Supervisor {
    async fn run(self) {
        let Resources { group, dispatcher, access, catalog_sync, stopping, .. } = &self.resources;
        let never_changes = watch::Sender::new(());
        let mut users = access.changes().unwrap_or_else(|| never_changes.subscribe());
        let mut leadership = group.leadership.clone();
        let mut queues = None;
        let mut running = BTreeMap::new();
        if access.is_on() {
            catalog_sync.started().await;
        }
        loop {
            if queues.is_none() {
                dispatcher.push_changes().reset();
                let leads = leadership.borrow_and_update().is_local;
                queues = if leads { push_queues(group).await } else { Some(Vec::new()) };
                if queues.as_ref().is_some_and(|queues| !queues.is_empty()) {
                    // A new leader of `default` may only just have applied a change to the users.
                    access.refresh().await;
                }
            }
            running = self.reconcile(running, queues.as_deref().unwrap_or_default());
            tokio::select! {
                biased;
                () = stopping.started() => return,
                changed = leadership.changed() => match changed {
                    Ok(()) => queues = None,
                    Err(_) => return,
                },
                () = dispatcher.push_changes().wait() => queues = None,
                Ok(()) = users.changed(), if !running.is_empty() => {}
                () = tokio::time::sleep(RETRY_AFTER), if queues.is_none() => {}
            }
        }
    }

    /// Keeps the pushers whose queue and suspension are unchanged, and replaces or stops the others.
    fn reconcile(&self, mut running: BTreeMap<u64, Supervised>, queues: &[PushQueue]) -> BTreeMap<u64, Supervised> {
        let entry = |queue: &PushQueue| {
            // Messages must not reach the URL while a suspension is still being committed.
            let suspension = queue.suspension.or_else(|| self.resources.access.suspension(&queue.into()));
            match running.remove(&queue.id) {
                Some(kept) if !kept.stop.is_cancelled() && kept.suspension == suspension => (queue.id, kept),
                previous => (queue.id, self.start(queue, suspension, previous.map(|it| it.hold))),
            }
        };
        queues.iter().map(entry).collect()
    }

    fn start(&self, queue: &PushQueue, suspension: Option<Suspension>, previous: Option<Hold>) -> Supervised {
        let Resources { group, dispatcher, namespace, pusher, queue_monitor, stopping, .. } = &self.resources;
        let problem = queue_monitor.track_push(group.group_id, queue.id);
        let stop = dispatcher.push_changes().token(queue.id);
        let hold = Hold::new(group, queue, previous);
        let clock = group.clock.clone();
        let task = PushTask {
            broker: Arc::new(
                NodeBroker::acting_as(self.router.clone(), user(queue)).in_partition(namespace.partition()),
            ),
            namespace: namespace.name().to_owned(),
            queue: queue.name.clone(),
            settings: share_of(settings_with_credentials(queue), namespace.partition()),
            secrets: queue.secrets.iter().map(|secret| secret.key.clone()).collect(),
            held_until_ms: hold.until_ms.clone(),
            now_ms: Arc::new(move || clock.now_ms()),
            stop: stop.clone(),
            replaced: CancellationToken::new(),
        };
        if let Some(suspension) = suspension {
            *problem.lock() = Some(suspension.explain(WorkKind::Push, &queue.owner.name));
        } else {
            let guard = stopping.pusher_guard();
            let watching = signal_new_url(group.clone(), queue.id, task.clone());
            let pushing = keep_pushing(pusher.clone(), task, problem.clone());
            group.spawn(async move {
                let _guard = guard;
                tokio::select! {
                    () = pushing => {}
                    () = watching => {}
                }
            });
        }
        Supervised { stop: stop.clone(), suspension, hold, _problem: problem, _guard: stop.drop_guard() }
    }
}

/// Returns the user that a queue's pusher acts as. A URL that was set before authentication was enabled keeps working.
fn user(queue: &PushQueue) -> &str {
    if queue.owner.name.is_empty() { NODE_USER } else { &queue.owner.name }
}

/// Returns the current push queues, or `None` if they cannot be read.
async fn push_queues(group: &Group) -> Option<Vec<PushQueue>> {
    // A stale read does not wake an idle group, and a queue that it misses is announced when it is applied.
    if group.read(Consistency::Stale, Machine::push_queues).await.ok()?.is_empty() {
        return Some(Vec::new());
    }
    // A new leader must not post to a URL that has already been replaced.
    group.read(Consistency::Linearizable, Machine::push_queues).await.ok()
}

/// Runs a pusher until it is told to stop, and restarts it if it fails.
async fn keep_pushing(pusher: Arc<dyn Pusher>, task: PushTask, problem: PushProblem) {
    while task.stop.run_until_cancelled(wait_until_allowed(&*pusher, &task, &problem)).await.is_some() {
        let previous = problem.lock().take();
        let reason = match AssertUnwindSafe(pusher.run(task.clone())).catch_unwind().await {
            _ if task.stop.is_cancelled() => return,
            Ok(Err(error)) => error.to_string(),
            Ok(Ok(())) | Err(_) => "the pusher ended unexpectedly".to_owned(),
        };
        *problem.lock() = Some(reason.clone());
        // The pusher of a deleted queue fails just before it is stopped, which deserves no warning.
        let is_stopped = tokio::time::timeout(RETRY_AFTER, task.stop.cancelled()).await.is_ok();
        if !is_stopped && previous.as_ref() != Some(&reason) {
            warn(&task, &reason);
        }
    }
}

/// Tells a stopped pusher when its queue has another URL, which can happen much later, under another leader. Never
/// returns.
async fn signal_new_url(group: Group, queue_id: u64, task: PushTask) {
    task.stop.cancelled().await;
    loop {
        tokio::time::sleep(URL_CHECK_INTERVAL).await;
        let current = group.read(Consistency::Stale, move |machine| machine.push_url(queue_id)).await;
        if current.ok().flatten().is_some_and(|url| url != task.settings.url) {
            task.replaced.cancel();
        }
    }
}

/// Waits until the queue's URL passes the allow list, so that a URL which does not uses up no attempts.
async fn wait_until_allowed(pusher: &dyn Pusher, task: &PushTask, problem: &PushProblem) {
    let mut interval = RETRY_AFTER;
    while let Err(error) = pusher.check(&task.namespace, &task.settings.url).await {
        let reason = error.to_string();
        if problem.lock().replace(reason.clone()).as_ref() != Some(&reason) {
            warn(task, &reason);
        }
        tokio::time::sleep(interval).await;
        interval = CHECK_INTERVAL_MAX.min(interval * 2);
    }
}

fn warn(task: &PushTask, reason: &str) {
    tracing::warn!(namespace = %task.namespace, queue = %task.queue, reason, "a queue is not being pushed");
}

/// Divides the concurrency among the partitions, each of which pushes its own messages.
fn share_of(settings: v1::PushSettings, partition: Option<Partition>) -> v1::PushSettings {
    let concurrency = settings.concurrency.div_ceil(partition.map_or(1, |partition| partition.count));
    v1::PushSettings { concurrency, ..settings }
}

/// Returns a queue's push settings with the write-only values that its requests need.
fn settings_with_credentials(queue: &PushQueue) -> v1::PushSettings {
    let mut settings = push_settings(&queue.settings);
    settings.headers.clone_from(&queue.credentials.headers);
    settings.url = queue.url();
    settings
}
