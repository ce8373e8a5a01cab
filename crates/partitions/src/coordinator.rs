//! The partitions of a namespace, as one caller reaches them.

mod lanes;
mod producers;
mod publish;
mod publish_stream;
mod mutate;
mod bulk;
mod settle;
mod consume;
mod receive;
mod topology;
mod schedules;
mod queues;
mod activity;
mod finished_jobs;
mod time;
mod reads;
mod browse;
mod search;

use std::fmt;
use std::sync::Arc;

use dwell_proto::api::{Broker, MessageStream, Operation};
use dwell_proto::limits::{PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX};
use dwell_proto::v1::{ErrorReason, Failure, PublishRequest};
use futures::future::{join_all, try_join_all};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::error::refusal;
use crate::link::Link;

/// Authorizes and validates a publish without executing it.
pub type PublishCheck = Arc<dyn Fn(&PublishRequest) -> Result<(), Status> + Send + Sync>;

/// Executes one client's call on the partitions of a namespace. Cheap to clone.
#[derive(Clone)]
pub struct Coordinator {
    partitions: Arc<[Arc<dyn Broker>]>,
    check_publish: PublishCheck,
    stopping: CancellationToken,
    link: Option<Link>,
}

impl Coordinator {
    /// Creates a coordinator. `partitions` are in the order of their indexes, and act for the caller. Streams end
    /// once `stopping` is cancelled.
    pub fn new(
        partitions: Vec<Arc<dyn Broker>>,
        check_publish: PublishCheck,
        stopping: CancellationToken,
    ) -> Coordinator {
        debug_assert!(partitions.len() > 1);
        Coordinator { partitions: partitions.into(), check_publish, stopping, link: None }
    }

    /// Sets the link over which deliveries reach the client. Without one, they count as delivered at once.
    pub fn with_link(self, link: Option<Link>) -> Coordinator {
        Coordinator { link, ..self }
    }

    /// Executes the operation in partition 0, which decides the topology and has the records that are kept once.
    pub async fn first<O: Operation>(&self, request: O) -> Result<O::Response, Status> {
        self.call(0, request).await
    }

    /// Refuses an operation that cannot be exact.
    pub async fn refuse<O: Operation>(&self, _: O) -> Result<O::Response, Status> {
        Err(refusal_of::<O>("use a namespace without partitions"))
    }

    /// Refuses an operation that concerns a single Raft group.
    pub async fn per_group<O: Operation>(&self, _: O) -> Result<O::Response, Status> {
        Err(refusal_of::<O>("address one partition, by adding its index to the namespace, as in `shop#0`"))
    }

    /// Returns the next request of a stream, or `UNAVAILABLE` once the node is stopping. Cancel safe.
    async fn next_request<M>(&self, requests: &mut MessageStream<M>) -> Result<Option<M>, Status> {
        let stopped = || Err(ErrorReason::Unavailable.status("this node is stopping"));
        self.stopping.run_until_cancelled(requests.message()).await.unwrap_or_else(stopped)
    }

    fn count(&self) -> usize {
        self.partitions.len()
    }

    /// Returns the size of a page. Partitions cannot check it, because they are asked for other sizes.
    fn page_size(requested: u32) -> Result<usize, Status> {
        if requested > PAGE_SIZE_MAX {
            let problem = format!("must be between 0 and {PAGE_SIZE_MAX} (got {requested})");
            return Err(Failure::invalid_field("page_size", &problem).into());
        }
        Ok(if requested == 0 { PAGE_SIZE_DEFAULT } else { requested } as usize)
    }

    async fn call<O: Operation>(&self, partition: usize, request: O) -> Result<O::Response, Status> {
        O::call(&*self.partitions[partition], Request::new(request)).await.map(Response::into_inner)
    }

    /// Sends a request to every partition, and fails if any does. A total must never lack a partition.
    async fn call_all<O: Operation + Clone>(&self, request: O) -> Result<Vec<O::Response>, Status> {
        try_join_all((0..self.count()).map(|partition| self.call(partition, request.clone()))).await
    }

    /// Sends each part to its partition, and waits for all of them.
    async fn call_each<O: Operation>(
        &self,
        parts: impl IntoIterator<Item = (usize, O)>,
    ) -> Vec<Result<O::Response, Status>> {
        join_all(parts.into_iter().map(|(partition, request)| self.call(partition, request))).await
    }
}

fn refusal_of<O: Operation>(remedy: &str) -> Status {
    let method = O::PATH.rsplit('/').next().unwrap_or_default();
    refusal(format_args!("the operation `{method}`"), remedy)
}

impl fmt::Debug for Coordinator {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Coordinator").field("partitions", &self.count()).finish_non_exhaustive()
    }
}
