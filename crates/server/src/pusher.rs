//! The interface to the HTTP client of push queues. The binary supplies it, so that the server builds without one.

use std::sync::Arc;

use dwell_api::Broker;
use dwell_proto::v1;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

/// An error of a [`Pusher`]. Users who can view the queue see its text, so it must not contain secrets.
pub type PushError = Box<dyn std::error::Error + Send + Sync>;

/// A consumer that posts messages to URLs. A node has one for all its queues.
pub trait Pusher: Send + Sync {
    /// Checks a URL against the allow list, as far as that is possible without resolving its host.
    fn check(&self, url: &str) -> Result<(), PushError>;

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
    /// The signal to start no more requests, to settle those in progress, and to return.
    pub stop: CancellationToken,
}

/// The pusher of a node whose `push_allow` is empty. It refuses every URL.
#[derive(Debug)]
pub struct NoPusher;

impl Pusher for NoPusher {
    fn check(&self, _: &str) -> Result<(), PushError> {
        Err("push is disabled on this server; list the destination in `push_allow` on every node, which needs a build \
             with the `push` feature"
            .into())
    }

    fn run(&self, task: PushTask) -> BoxFuture<'_, Result<(), PushError>> {
        Box::pin(std::future::ready(self.check(&task.settings.url)))
    }
}
