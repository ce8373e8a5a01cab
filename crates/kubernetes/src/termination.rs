//! Delays the termination of a pod until the cluster can do without it.
//!
//! Kubernetes runs the preStop hook whichever tool deletes a pod, and keeps the node running until the hook returns. One
//! check therefore covers rollouts, rollbacks, scale-downs and manual deletions.
//!
//! # Concurrent deletions
//!
//! Terminating pods are ordered by the time of their deletion, and each treats its predecessors as already stopped. Two
//! pods therefore never both stop in reliance on each other.
//!
//! # Scaling to zero
//!
//! Scaling to zero stops the cluster and keeps its members, however many pods return. Only the hook of a pod that a
//! scale-down deleted removes other pods' members, and only after their replicas have moved.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use dwell_admin::Report;
use dwell_client::{Client, ClientOptions, Member};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use tokio::time::{Instant, sleep, timeout};

use crate::api::{StatefulSetApi, StatefulSetState, ordinal_of};
use crate::quorum::{Layout, NodeIds, is_responsive};
use crate::topology::{HostTemplate, Topology};
use crate::{addresses, membership, status_server};

/// The resolution of deletion timestamps. After this time, all of a pod's predecessors are visible in the API.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The duration of an outage after which a pod restarts anyway. The restart may be the repair.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which a hook waits for its first response from the Kubernetes API.
const API_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait for other pods without access to the API. They may have been uninstalled.
const WITHOUT_API_TIMEOUT: Duration = Duration::from_secs(300);
/// The interval at which an unchanged event is repeated, because Kubernetes discards events after an hour.
const EVENT_REPEAT_INTERVAL: Duration = Duration::from_secs(600);
const EVENT_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// The reason why a pod's container is being stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The whole cluster is shutting down, the grace period is over, or the kubelet is restarting the container.
    Unconditional,
    /// The pod will be recreated.
    Restart,
    /// The StatefulSet is shrinking, and the pod will not be recreated.
    ScaleDown,
}

/// The reason why the StatefulSet cannot be read.
enum NoState {
    /// The StatefulSet or the service account was deleted.
    Uninstalled,
    /// The API does not respond, or the pod's Role was deleted.
    NoAccess,
}

/// The observations that carry over from one check to the next.
struct History {
    /// The last time at which this pod was ready.
    ready_at: Instant,
    /// The last time at which the cluster had a leader.
    leader_at: Instant,
    /// The lowest ordinal whose drain this hook may have started.
    drained_from: Option<u32>,
}

/// The preStop hook of one pod.
pub struct Termination<'a> {
    /// The pod's name, which ends in its ordinal.
    pub pod_name: String,
    /// The template for pod host names.
    pub hosts: HostTemplate,
    /// The client port of every pod.
    pub client_port: u16,
    /// The HTTP port of every pod.
    pub http_port: u16,
    /// The nodes to ask for the cluster's members while the Kubernetes API is inaccessible.
    pub servers: &'a [String],
    /// Loads the credentials for the cluster. It is called for each connection, so that a failure is retried.
    pub options: &'a dyn Fn() -> Result<ClientOptions, dwell_client::Error>,
    /// The timeout for a blocked drain, as in [`prune`](membership::prune).
    pub drain_timeout: Option<Duration>,
    /// The destination of a drain's progress.
    pub report: &'a dyn Report,
}

impl Termination<'_> {
    /// Returns once the node may stop, but not before `withdrawal` has passed.
    ///
    /// # Errors
    /// Fails only if the pod's name is invalid, or the pod has no service account token.
    pub async fn wait(self, withdrawal: Duration) -> anyhow::Result<()> {
        let ordinal = Topology::parse_ordinal(&self.pod_name)?;
        let api = StatefulSetApi::in_cluster(&self.pod_name).context("the pod needs a service account token")?;
        Hook { api, ordinal, pod: self }.wait(withdrawal).await;
        Ok(())
    }
}

/// A running preStop hook.
struct Hook<'a> {
    api: StatefulSetApi,
    ordinal: u32,
    pod: Termination<'a>,
}

impl Hook<'_> {
    /// Waits until the node may stop. Every error is retried, because Kubernetes stops the node if the hook fails.
    async fn wait(&self, withdrawal: Duration) {
        let withdrawal = withdrawal.max(TIMESTAMP_RESOLUTION);
        // Read the replica count at once. If it rose from zero during the withdrawal, it would look like a scale-down.
        let (at_deletion, ()) = tokio::join!(timeout(withdrawal, self.state()), sleep(withdrawal));
        if matches!(at_deletion, Ok(Ok(StatefulSetState { replicas: 0, .. }))) {
            return;
        }
        let mut state = timeout(API_TIMEOUT, self.state()).await.unwrap_or(Err(NoState::NoAccess));
        while let Err(NoState::NoAccess) = self.wait_with_api(state).await
            && let Ok(Some(current)) = timeout(WITHOUT_API_TIMEOUT, self.wait_without_api()).await
        {
            state = Ok(current);
        }
    }

    async fn wait_with_api(&self, first: Result<StatefulSetState, NoState>) -> Result<(), NoState> {
        let mut history = History { ready_at: Instant::now(), leader_at: Instant::now(), drained_from: None };
        let mut state = first?;
        let mut last_event = None;
        loop {
            let outcome = match cause(&state, self.ordinal, Timestamp::now()) {
                Cause::Unconditional => Ok(()),
                Cause::Restart => self.check_restart(&state, &mut history).await,
                Cause::ScaleDown => {
                    let outcome = self.leave(&state).await;
                    let drained_from = history.drained_from.into_iter().chain([state.replicas]).min();
                    history = History { ready_at: Instant::now(), leader_at: Instant::now(), drained_from };
                    outcome
                }
            };
            let Err(reason) = outcome else { return Ok(()) };
            self.report(&state, format!("{reason:#}"), &mut last_event).await;
            sleep(POLL_INTERVAL).await;
            state = self.state().await?;
        }
    }

    /// Waits until all other pods are ready, or until the release turns out to be uninstalled. Returns the current
    /// state instead if the API becomes accessible.
    async fn wait_without_api(&self) -> Option<StatefulSetState> {
        addresses::register([], &self.pod.hosts);
        while !self.are_others_ready().await.unwrap_or(false) {
            match timeout(REQUEST_TIMEOUT, self.state()).await {
                Ok(Ok(state)) => return Some(state),
                Ok(Err(NoState::Uninstalled)) => break,
                Ok(Err(NoState::NoAccess)) | Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
        None
    }

    async fn are_others_ready(&self) -> Result<bool, dwell_client::Error> {
        let members = Client::connect_with(self.pod.servers, self.options()?)?.discover().await?.members;
        let ordinals = members.iter().filter_map(|member| self.pod.hosts.ordinal(&member.peer_address));
        let others: Vec<u32> = ordinals.filter(|ordinal| *ordinal != self.ordinal).collect();
        Ok(others.len() == self.ready_pods(others).await.len())
    }

    /// Reads the StatefulSet, and retries while the API is unavailable.
    async fn state(&self) -> Result<StatefulSetState, NoState> {
        loop {
            match timeout(REQUEST_TIMEOUT, self.api.state()).await {
                Ok(Ok(state)) => {
                    addresses::register(&state.pods, &self.pod.hosts);
                    return Ok(state);
                }
                Ok(Err(kube::Error::Api(status))) if matches!(status.code, 401 | 404) => {
                    return Err(NoState::Uninstalled);
                }
                Ok(Err(kube::Error::Api(status))) if status.code == 403 => return Err(NoState::NoAccess),
                Ok(Err(_)) | Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Connects to the pods that stay, because a removed node serves no requests.
    fn client(&self, state: &StatefulSetState) -> Result<Client, dwell_client::Error> {
        let others = (0..state.replicas).filter(|ordinal| *ordinal != self.ordinal);
        let ordinals = (self.ordinal < state.replicas).then_some(self.ordinal).into_iter().chain(others);
        let seeds = ordinals.map(|ordinal| format!("{}:{}", self.pod.hosts.host(ordinal), self.pod.client_port));
        Client::connect_with(seeds, self.options()?)
    }

    fn options(&self) -> Result<ClientOptions, dwell_client::Error> {
        Ok((self.pod.options)()?.retry_deadline(REQUEST_TIMEOUT).pin_cluster(true))
    }

    async fn check_restart(&self, state: &StatefulSetState, history: &mut History) -> anyhow::Result<()> {
        let client = self.client(state)?;
        let layout = Layout::read(&client).await;
        let mut ready = self.ready_pods(outlasting(state, self.ordinal)).await;
        if ready.contains(&self.ordinal) {
            history.ready_at = Instant::now();
        }
        let has_failed = history.ready_at.elapsed() >= OUTAGE_TIMEOUT;
        if has_failed {
            // No predecessor relies on a failed pod, and one may be waiting for its repair.
            ready = self.ready_pods(state.pods.iter().filter_map(ordinal_of).collect()).await;
        }
        let layout = match layout {
            Ok(layout) => layout,
            Err(_) if has_failed && history.leader_at.elapsed() >= OUTAGE_TIMEOUT => return Ok(()),
            Err(error) => return Err(error).context("cannot read the cluster's membership"),
        };
        history.leader_at = Instant::now();
        let returning = history.drained_from.unwrap_or(state.replicas)..state.replicas;
        for member in returning.filter_map(|ordinal| self.member(&layout, ordinal)) {
            client.cancel_drain(member.node_id).await.context("cannot cancel the drain of an undone scale-down")?;
        }
        history.drained_from = None;
        let Some(own) = self.member(&layout, self.ordinal) else { return Ok(()) };
        let available = self.available(&client, &layout, &ready).await;
        layout.check_stop(own.node_id, &available).with_context(|| {
            let missing = layout.members.iter().filter(|member| !available.contains(&member.node_id));
            let missing: Vec<_> = missing.map(|member| dwell_transport::host_of(&member.peer_address)).collect();
            format!("waiting for {} to be ready", missing.join(", "))
        })
    }

    /// Drains and removes all departing members, including those whose pods are down and so run no hook.
    async fn leave(&self, state: &StatefulSetState) -> anyhow::Result<()> {
        let client = self.client(state)?;
        let Termination { hosts, drain_timeout, report, .. } = &self.pod;
        let prune = membership::prune(&client, hosts, state.replicas, *drain_timeout, *report, |_| Ok(()));
        let outcome = tokio::select! {
            pruned = prune => pruned,
            Err(changed) = self.watch_scale_down(state.replicas) => Err(changed),
        };
        outcome.with_context(|| format!("cannot scale down to {} pods yet", state.replicas))
    }

    /// Fails as soon as the desired number of pods differs from `replicas`, or the pod must stop regardless.
    async fn watch_scale_down(&self, replicas: u32) -> anyhow::Result<std::convert::Infallible> {
        loop {
            sleep(POLL_INTERVAL).await;
            let state = self.state().await.ok().filter(|state| state.replicas == replicas);
            let cause = state.map(|state| cause(&state, self.ordinal, Timestamp::now()));
            ensure!(cause == Some(Cause::ScaleDown), "the scale-down was changed or forced");
        }
    }

    fn member<'a>(&self, layout: &'a Layout, ordinal: u32) -> Option<&'a Member> {
        layout.members.iter().find(|member| self.pod.hosts.ordinal(&member.peer_address) == Some(ordinal))
    }

    /// Probes the pods directly, because their Ready conditions lag by seconds, or by a minute if a machine has died.
    async fn ready_pods(&self, ordinals: Vec<u32>) -> BTreeSet<u32> {
        let probes = ordinals.into_iter().map(async |ordinal| {
            let address = format!("{}:{}", self.pod.hosts.host(ordinal), self.pod.http_port);
            status_server::is_ready(&address).await.then_some(ordinal)
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Returns the members in `ready` pods, and the responsive members outside the StatefulSet.
    async fn available(&self, client: &Client, layout: &Layout, ready: &BTreeSet<u32>) -> NodeIds {
        let checks = layout.members.iter().map(async |member| {
            let is_available = match self.pod.hosts.ordinal(&member.peer_address) {
                Some(ordinal) => ready.contains(&ordinal),
                None => is_responsive(client, member).await,
            };
            is_available.then_some(member.node_id)
        });
        join_all(checks).await.into_iter().flatten().collect()
    }

    /// Records `reason` as an event, because Kubernetes does not show the output of a running hook.
    async fn report(&self, state: &StatefulSetState, reason: String, last: &mut Option<(String, Instant)>) {
        let is_due = last.as_ref().is_none_or(|(reported, at)| {
            at.elapsed() >= if *reported == reason { EVENT_REPEAT_INTERVAL } else { EVENT_INTERVAL_MIN }
        });
        if is_due
            && let Some(pod) = state.pod(self.ordinal)
            && let Ok(Ok(())) = timeout(REQUEST_TIMEOUT, self.api.warn(pod, "TerminationDelayed", &reason)).await
        {
            *last = Some((reason, Instant::now()));
        }
    }
}

fn cause(state: &StatefulSetState, ordinal: u32, now: Timestamp) -> Cause {
    // The kubelet does not interrupt a running hook when a second deletion shortens the grace period.
    let deadline = state.pod(ordinal).and_then(|pod| pod.metadata.deletion_timestamp.as_ref());
    if state.replicas == 0 || deadline.is_none_or(|deadline| deadline.0 <= now) {
        Cause::Unconditional
    } else if ordinal < state.replicas {
        Cause::Restart
    } else {
        Cause::ScaleDown
    }
}

/// Returns a terminating pod's sort key. Higher ordinals win a tie, so that a scale-down precedes a rollout.
fn deletion_order(pod: &Pod) -> Option<(i64, Reverse<u32>)> {
    // The deletion timestamp is the end of the grace period.
    let deadline = pod.metadata.deletion_timestamp.as_ref()?.0.as_second();
    Some((deadline - pod.metadata.deletion_grace_period_seconds.unwrap_or(0), Reverse(ordinal_of(pod)?)))
}

/// Returns the ordinals of the pods that do not precede the pod `ordinal`, including that pod itself.
fn outlasting(state: &StatefulSetState, ordinal: u32) -> Vec<u32> {
    let own = state.pod(ordinal).and_then(deletion_order);
    let outlasts = |pod: &&Pod| deletion_order(pod).is_none_or(|order| Some(order) >= own);
    state.pods.iter().filter(outlasts).filter_map(ordinal_of).collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use axum::routing::get;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{Value, json};

    use super::*;

    /// Builds a state with one pod per deletion time. The pods have different grace periods.
    fn state(replicas: u32, deleted_at: &[Option<i64>]) -> StatefulSetState {
        let pods = (0..).zip(deleted_at).map(|(ordinal, deleted_at): (i64, _)| {
            let mut pod = Pod::default();
            let grace = 60 * ordinal;
            pod.metadata.name = Some(format!("dwell-{ordinal}"));
            pod.metadata.deletion_grace_period_seconds = Some(grace);
            pod.metadata.deletion_timestamp = deleted_at.map(|at| Time(Timestamp::from_second(at + grace).unwrap()));
            pod
        });
        StatefulSetState { replicas, selector: Default::default(), pods: pods.collect() }
    }

    struct Silent;

    impl Report for Silent {
        fn result(&self, _: &str, _: Value) -> anyhow::Result<()> {
            Ok(())
        }

        fn notice(&self, _: &str) {}
    }

    /// Runs the hook of pod 4, which was deleted by scaling to `replicas`. The count becomes 3 during the withdrawal.
    /// Returns whether the hook tries to reach the cluster in order to leave it.
    async fn tries_to_leave(replicas: u32) -> bool {
        let deleted_at = Instant::now();
        let withdrawal = Duration::from_secs(4);
        let stateful_set = async move || {
            let replicas = if deleted_at.elapsed() < withdrawal / 2 { replicas } else { 3 };
            json!({ "metadata": {}, "spec": { "replicas": replicas, "selector": {}, "template": {} } }).to_string()
        };
        let pods = async || {
            let pod = json!({ "metadata": { "name": "dwell-4", "deletionTimestamp": "9000-01-01T00:00:00Z" } });
            json!({ "apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": [pod] }).to_string()
        };
        let server = axum::Router::new()
            .route("/apis/apps/v1/namespaces/n/statefulsets/dwell", get(stateful_set))
            .route("/api/v1/namespaces/n", get(async || r#"{"metadata":{}}"#))
            .route("/api/v1/namespaces/n/pods", get(pods));
        let has_tried = Cell::new(false);
        let options = || {
            has_tried.set(true);
            Err(dwell_client::Error::Unknown("no credentials".to_owned()))
        };
        let pod = Termination {
            pod_name: "dwell-4".to_owned(),
            hosts: "dwell-{ordinal}.p".parse().unwrap(),
            client_port: 0,
            http_port: 0,
            servers: &[],
            options: &options,
            drain_timeout: None,
            report: &Silent,
        };
        let hook = Hook { api: StatefulSetApi::new(kube::Client::new(server, "n"), "dwell-4"), ordinal: 4, pod };
        let has_returned = timeout(withdrawal * 2, hook.wait(withdrawal)).await.is_ok();
        assert_ne!(has_returned, has_tried.get(), "a pod stops at once, or stays until it has left");
        has_tried.get()
    }

    #[tokio::test(start_paused = true)]
    async fn scaling_to_zero_and_back_to_fewer_pods_is_not_a_scale_down() {
        assert!(!tries_to_leave(0).await);
        assert!(tries_to_leave(3).await);
    }

    #[test]
    fn only_a_deleted_pod_of_a_running_cluster_waits() {
        let pods = [None, Some(1), Some(1)];
        let causes = [0, 1, 2, 3].map(|ordinal| cause(&state(2, &pods), ordinal, Timestamp::UNIX_EPOCH));
        assert_eq!(causes, [Cause::Unconditional, Cause::Restart, Cause::ScaleDown, Cause::Unconditional]);
        assert_eq!(cause(&state(0, &pods), 2, Timestamp::UNIX_EPOCH), Cause::Unconditional);
        assert_eq!(cause(&state(2, &pods), 2, Timestamp::MAX), Cause::Unconditional);
    }

    #[test]
    fn no_two_terminating_pods_rely_on_each_other() {
        let state = state(4, &[Some(7), Some(7), Some(8), None]);
        assert_eq!(outlasting(&state, 1), [0, 1, 2, 3]);
        assert_eq!(outlasting(&state, 0), [0, 2, 3]);
        assert_eq!(outlasting(&state, 2), [2, 3]);
    }
}
