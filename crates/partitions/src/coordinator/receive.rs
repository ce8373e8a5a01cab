//! Long polls.

use std::time::Duration;

use dwell_pools::transit::{EXTEND_INTERVAL, Transit};
use dwell_proto::{peer, v1};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use prost::Message as _;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::Coordinator;
use crate::error::is_uncertain;
use crate::link::{Link, Memory};

/// The pause before a partition is asked again that has failed, or whose messages another client has taken.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

impl Coordinator {
    /// Leases messages from one partition that has some. The partitions wait without leasing, so no message is leased
    /// that the response cannot carry.
    ///
    /// # Errors
    ///
    /// If nothing is received and a partition is unavailable, the call fails, because the queue may not be empty.
    pub async fn receive(&self, request: v1::ReceiveRequest) -> Result<v1::ReceiveResponse, Status> {
        let response = self.lease(request.clone()).await?;
        let Some(link) = self.link.clone() else { return Ok(response) };

        let bytes = response.encoded_len();
        let lease_of = |it: &v1::Delivery| Some(v1::Lease { sequence: it.handle.as_ref()?.sequence, token: it.token });
        let leases = response.deliveries.iter().filter_map(lease_of).collect();
        let extend = v1::ExtendRequest { queue: request.queue, leases, lease_timeout_ms: request.lease_timeout_ms };
        match link.reserve(bytes) {
            Ok(None) => {}
            Ok(Some(memory)) => {
                let mut transit = Transit::new(link.progress.clone());
                transit.push(memory);
                link.queue(bytes);
                transit.queued();
                tokio::spawn(self.clone().escort(link, transit, extend));
            }
            Err(status) => {
                self.requeue(extend).await;
                return Err(status);
            }
        }
        Ok(response)
    }

    /// Waits until a large response is written. Keeps its leases from expiring on a slow link, and requeues its messages
    /// if that link fails.
    async fn escort(self, link: Link, mut transit: Transit<Memory>, extend: v1::ExtendRequest) {
        while link.closed.run_until_cancelled(sleep(EXTEND_INTERVAL)).await.is_some() {
            if transit.is_delayed() {
                // After a failure, the leases time out as usual.
                let _ = self.settle(extend.clone()).await;
            }
        }
        if transit.is_slow() {
            self.requeue(extend).await;
        }
    }

    /// Returns messages that the client has not received, without using an attempt.
    async fn requeue(&self, v1::ExtendRequest { queue, leases, .. }: v1::ExtendRequest) {
        let _ = self.settle(v1::NackRequest { queue, leases, skip_attempt_count: true, ..Default::default() }).await;
    }

    async fn lease(&self, request: v1::ReceiveRequest) -> Result<v1::ReceiveResponse, Status> {
        // The nearest partition would always win the race below, and so starve the others while it has a backlog.
        let at_once = v1::ReceiveRequest { wait_ms: 0, ..request.clone() };
        match self.call(rand::random_range(0..self.count()), at_once.clone()).await {
            Ok(response) if !response.deliveries.is_empty() => return Ok(response),
            Err(status) if !is_uncertain(&status) => return Err(status),
            _ => {}
        }

        let deadline =
            Instant::now() + Duration::from_millis(request.wait_ms.clamp(0, i32::MAX.into()).cast_unsigned());
        let await_ready = async |partition, is_repeated: bool| {
            let mut wait_ms = request.wait_ms;
            if is_repeated {
                sleep(RETRY_PAUSE).await;
                wait_ms = deadline.saturating_duration_since(Instant::now()).as_millis() as i64;
            }
            let request = peer::AwaitReadyRequest { queue: request.queue.clone(), wait_ms };
            (partition, self.call(partition, request).await)
        };

        let mut waiting: FuturesUnordered<_> = (0..self.count()).map(|it| await_ready(it, false)).collect();
        let mut failure = None;
        while let Some((partition, answer)) = waiting.next().await {
            let received = match answer {
                Ok(answer) if !answer.is_ready => continue,
                Ok(_) => self.call(partition, at_once.clone()).await,
                Err(status) => Err(status),
            };
            match received {
                Ok(response) if !response.deliveries.is_empty() => return Ok(response),
                Err(status) if !is_uncertain(&status) => return Err(status),
                _ if Instant::now() < deadline => waiting.push(await_ready(partition, true)),
                received => failure = failure.or(received.err()),
            }
        }
        failure.map_or(Ok(v1::ReceiveResponse::default()), Err)
    }
}
