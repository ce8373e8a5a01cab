//! Long polls.

use std::time::Duration;

use dwell_proto::{peer, v1};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::Coordinator;
use crate::error::is_uncertain;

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
