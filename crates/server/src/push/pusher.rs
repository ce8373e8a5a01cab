//! The interface to the HTTP client of push queues. The binary supplies it, so that the server builds without one.

use std::sync::Arc;

use dwell_proto::api::Broker;
use dwell_proto::v1;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// An error of a [`Pusher`]. Users who can view the queue see its text, so it must not contain secrets.
pub type PushError = Box<dyn std::error::Error + Send + Sync>;

/// The reason that messages cannot be pushed to a URL.
#[derive(Debug, thiserror::Error)]
pub enum UrlProblem {
    /// The URL is invalid, or is known not to be allowed.
    #[error("{0}")]
    Refused(PushError),
    /// The URL may become allowed once its host resolves. A queue can be declared with it, and waits.
    #[error("{0}")]
    Unresolved(PushError),
}

/// A consumer that posts messages to URLs. A node has one for all its queues.
pub trait Pusher: Send + Sync {
    /// Checks the URL of a queue in `namespace` against the allow list. This may wait briefly for DNS.
    fn check<'a>(&'a self, namespace: &'a str, url: &'a str) -> BoxFuture<'a, Result<(), UrlProblem>>;

    /// Pushes a queue's messages until [`PushTask::stop`] is cancelled. After an error, the node calls this again.
    fn run(&self, task: PushTask) -> BoxFuture<'_, Result<(), PushError>>;
}

/// A queue to push.
#[derive(Clone)]
pub struct PushTask {
    /// The in-process broker. It needs no credentials, and has the permissions of the user who set the URL.
    pub broker: Arc<dyn Broker>,
    /// The queue's namespace.
    pub namespace: String,
    /// The queue's name.
    pub queue: String,
    /// The settings with their defaults, the URL's query and the values of the headers, but without the secret.
    pub settings: v1::PushSettings,
    /// The decoded signing secrets, newest first.
    pub secrets: Vec<Vec<u8>>,
    /// The time before which no request may start. The pusher advances it when the endpoint asks for a pause, and the
    /// node keeps it through updates and failovers.
    pub held_until_ms: watch::Sender<u64>,
    /// The namespace's cluster time, to which `held_until_ms` refers.
    pub now_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// The signal to start no more requests, to settle those in progress, and to return.
    pub stop: CancellationToken,
    /// The signal to abort the requests in progress, because the queue has another URL. It comes after `stop`.
    pub replaced: CancellationToken,
}

/// The pusher of a node whose `push_allow` is empty. It refuses every URL.
#[derive(Debug)]
pub struct NoPusher;

const DISABLED: &str = "push is disabled on this server; list the destination in `push_allow` on every node, which \
    needs a build with the `push` feature, such as that of `make full`";

impl Pusher for NoPusher {
    fn check<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, Result<(), UrlProblem>> {
        Box::pin(async { Err(UrlProblem::Refused(DISABLED.into())) })
    }

    fn run(&self, _: PushTask) -> BoxFuture<'_, Result<(), PushError>> {
        Box::pin(async { Err(DISABLED.into()) })
    }
}
