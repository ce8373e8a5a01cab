//! Aborts in-flight RPCs when the client's credentials are revoked or the namespace is deleted. RPCs are also aborted
//! when this node is removed from the cluster, because it then learns of no more revocations.

use std::sync::Arc;
use std::task::Poll;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::types::GroupId;
use dwell_proto::api::MessageStream;
use futures::future::OptionFuture;
use futures::{FutureExt as _, StreamExt as _};
use tonic::{Code, Status};

use crate::auth::Login;
use crate::broker::error::RequestError;
use crate::namespaces::cluster_view::ClusterView;
use crate::status::unavailable;

/// A permit that allows an RPC to keep running. It can be revoked, for example when the user or namespace is deleted.
#[derive(Clone)]
pub struct Permit {
    pub(super) login: Option<Arc<Login>>,
    pub(super) catalog: Option<Arc<CatalogPermit>>,
    /// Whether to send the response without revalidating the caller's credentials. This ensures that users who modify
    /// their own account still receive the result.
    pub(super) changes_users: bool,
    /// Whether the call is a publish or consume stream or a long poll, which revoked credentials end with
    /// `UNAUTHENTICATED`.
    pub(super) is_long_lived: bool,
}

impl Permit {
    /// Wraps a request stream so that it fails when the permit is revoked.
    pub fn guard_requests<T: 'static>(&self, requests: MessageStream<T>) -> MessageStream<T> {
        let permit = self.clone();
        MessageStream::new(requests.map(move |request| permit.check().and(request)))
    }

    /// Runs `call`, but aborts it with an error if the permit is revoked.
    pub async fn guard<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
        tokio::select! {
            biased;
            status = self.for_responses().revoked() => Err(self.interruption(status)),
            result = call => result,
        }
    }

    /// Returns the error for a call that is aborted with `status`. Its command may already have been proposed, so the
    /// error must not imply that it had no effect. A retry learns of the revocation.
    fn interruption(&self, status: Status) -> Status {
        if status.code() == Code::Unauthenticated && !self.is_long_lived {
            return unavailable(format!("the call was interrupted: {}", status.message()));
        }
        status
    }

    /// Terminates the `responses` stream with an error as soon as the permit is revoked, even if the stream is idle.
    pub fn guard_responses<T: 'static>(&self, responses: MessageStream<T>) -> MessageStream<T> {
        let permit = self.for_responses();
        let mut open = Some(responses);
        let mut revoked = permit.clone().revoked().boxed();
        MessageStream::new(futures::stream::poll_fn(move |context| {
            let Some(responses) = &mut open else { return Poll::Ready(None) };
            let next = match responses.poll_next_unpin(context) {
                Poll::Ready(next) => {
                    next.map(|response| permit.check().map_err(|status| permit.interruption(status)).and(response))
                }
                Poll::Pending => Some(Err(permit.interruption(std::task::ready!(revoked.poll_unpin(context))))),
            };
            if !matches!(next, Some(Ok(_))) {
                open = None;
            }
            Poll::Ready(next)
        }))
    }

    fn for_responses(&self) -> Permit {
        Permit { login: self.login.clone().filter(|_| !self.changes_users), ..self.clone() }
    }

    /// Fails if the permit is revoked. This check runs for every request and response on a stream, so it must be cheap.
    fn check(&self) -> Result<(), Status> {
        self.login.as_deref().map_or(Ok(()), Login::check)?;
        self.catalog.as_deref().map_or(Ok(()), CatalogPermit::check)
    }

    async fn revoked(self) -> Status {
        tokio::select! {
            biased;
            Some(status) = OptionFuture::from(self.login.as_deref().map(Login::revoked)) => status,
            Some(status) = OptionFuture::from(self.catalog.as_deref().map(CatalogPermit::revoked)) => status,
            else => std::future::pending().await,
        }
    }
}

/// A permit that is revoked when this node is removed from the cluster. It is also revoked when the call's namespace is
/// deleted, even if the local replica is still running.
pub(super) struct CatalogPermit {
    pub catalog_sync: CatalogSync,
    pub cluster_view: ClusterView,
    /// The ID of the namespace's Raft group, or `None` for the `default` namespace.
    pub group_id: Option<GroupId>,
}

impl CatalogPermit {
    fn check(&self) -> Result<(), Status> {
        self.catalog_sync.check().map_err(RequestError::from)?;
        if self.group_id.is_some_and(|group_id| self.cluster_view.catalog().is_deleted(group_id)) {
            // Return UNAVAILABLE instead of NOT_FOUND, because a retry may find a new namespace with the same name.
            return Err(unavailable("the namespace was deleted during the call"));
        }
        Ok(())
    }

    async fn revoked(&self) -> Status {
        let mut catalogs = self.cluster_view.catalogs();
        loop {
            if let Err(status) = self.check() {
                return status;
            }
            tokio::select! {
                biased;
                () = self.catalog_sync.removed() => {}
                Ok(()) = catalogs.changed() => {}
            }
        }
    }
}
