//! Calls the broker on behalf of an authenticated client.

use std::sync::Arc;
use std::time::Duration;

use dwell_proto::api::Operation;
use dwell_proto::{DEFAULT_NAMESPACE, metadata, v1};
use futures::{Stream, TryStreamExt as _, stream};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Status};

use crate::backend::Account;
use crate::json::present;
use crate::problem::{Problem, Result};

/// How long an idempotent call is retried while the cluster is unavailable. This covers an election.
const RETRY_PERIOD: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The page size for reading a whole list. Each page briefly blocks the state machine.
const SCAN_PAGE_SIZE: u32 = 250;

/// A client's credentials and namespace.
#[derive(Clone)]
pub struct Caller {
    pub account: Arc<dyn Account>,
    metadata: HeaderMap,
}

impl Caller {
    /// Creates a caller in the default namespace.
    pub fn new(account: Arc<dyn Account>, credentials: Option<HeaderValue>) -> Caller {
        Caller { account, metadata: credentials.map(|value| (AUTHORIZATION, value)).into_iter().collect() }
    }

    pub fn namespace(&self) -> &str {
        self.metadata.get(metadata::NAMESPACE).and_then(|name| name.to_str().ok()).unwrap_or(DEFAULT_NAMESPACE)
    }

    /// Returns a caller whose calls go to another namespace.
    pub fn in_namespace(&self, name: &str) -> Result<Caller> {
        self.with(metadata::NAMESPACE, name)
            .ok_or_else(|| Problem::not_found(v1::ErrorReason::NamespaceNotFound, "namespace", name))
    }

    /// Returns a caller that sends additional metadata, or `None` if the value is empty or not printable ASCII.
    pub fn with(&self, key: &'static str, value: &str) -> Option<Caller> {
        let is_valid = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic());
        let mut caller = self.clone();
        caller.metadata.insert(key, HeaderValue::from_str(value).ok().filter(|_| is_valid)?);
        Some(caller)
    }

    /// Returns whether the user may know about the queue or exchange `name`.
    pub fn may_list(&self, name: &str) -> bool {
        self.account.may_list(self.namespace(), name)
    }

    /// Executes an operation once.
    pub async fn call<O: Operation>(&self, request: O) -> Result<O::Response, Status> {
        let request =
            Request::from_parts(MetadataMap::from_headers(self.metadata.clone()), Default::default(), request);
        Ok(O::call(self.account.broker(), request).await?.into_inner())
    }

    /// Executes a read, and retries it during a failover.
    pub async fn read<O: Operation + Clone>(&self, request: O) -> Result<O::Response> {
        Ok(self.retry(request).await.0?)
    }

    /// Executes a write once.
    pub async fn write<O: Operation>(&self, request: O) -> Result<O::Response> {
        self.call(request).await.map_err(Problem::of_write)
    }

    /// Executes a write that can safely be applied twice, and retries it during a failover.
    pub async fn write_idempotent<O: Operation + Clone>(&self, request: O) -> Result<O::Response> {
        let (result, was_retried) = self.retry(request).await;
        result.map_err(|status| match status.code() {
            // Admission control rejected the retry, which says nothing about the earlier attempt.
            Code::ResourceExhausted | Code::Unauthenticated | Code::PermissionDenied if was_retried => {
                Problem::outcome_unknown(status.message())
            }
            _ => Problem::of_write(status),
        })
    }

    /// Returns the last result, and whether there was more than one attempt.
    async fn retry<O: Operation + Clone>(&self, request: O) -> (Result<O::Response, Status>, bool) {
        let deadline = Instant::now() + RETRY_PERIOD;
        let mut was_retried = false;
        loop {
            match self.call(request.clone()).await {
                Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => was_retried = true,
                result => return (result, was_retried),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns all queues that the user may list, in name order. Only one page is held in memory.
    pub fn queues(&self) -> impl Stream<Item = Result<v1::Queue>> + Send + Unpin + use<> {
        let pages = stream::try_unfold((self.clone(), Some(String::new())), |(caller, token)| async move {
            let Some(page_token) = token else { return Ok::<_, Problem>(None) };
            let request = v1::ListQueuesRequest { page_size: SCAN_PAGE_SIZE, page_token, ..Default::default() };
            let page = caller.read(request).await?;
            Ok(Some((stream::iter(page.queues.into_iter().map(Ok)), (caller, present(page.next_page_token)))))
        });
        Box::pin(pages.try_flatten())
    }
}
