//! Keeps a slow download from costing received messages their leases or attempts.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use dwell_pools::transit::{EXTEND_INTERVAL, Progress, Transit};
use dwell_proto::v1;
use tokio::sync::oneshot;

use crate::caller::Caller;

/// The response extension that names the leases in a response.
#[derive(Clone)]
pub struct LeasesInTransit {
    pub caller: Caller,
    pub extend: v1::ExtendRequest,
}

impl LeasesInTransit {
    /// Returns a body that sends `data`. The leases are extended while the client is reading it, and their messages are
    /// requeued without using an attempt if a slow download fails.
    pub fn body(self, mut data: Bytes) -> Body {
        let progress = Arc::new(Progress::default());
        let (connection, open) = oneshot::channel();
        let mut transit = Transit::new(progress.clone());
        transit.push(());
        progress.queue(data.len());
        transit.queued();
        tokio::spawn(self.escort(transit, connection));
        let pieces = std::iter::from_fn(move || {
            let _dropped_with_the_body = &open;
            (!data.is_empty()).then(|| Ok::<_, Infallible>(progress.take(&mut data)))
        });
        Body::from_stream(futures::stream::iter(pieces))
    }

    async fn escort(self, mut transit: Transit<()>, connection: oneshot::Sender<()>) {
        // Errors can be ignored, because the leases will eventually time out.
        while !transit.is_empty() {
            tokio::time::sleep(EXTEND_INTERVAL).await;
            if connection.is_closed() && transit.unsent().next().is_some() {
                if transit.is_slow() {
                    let v1::ExtendRequest { queue, leases, .. } = self.extend;
                    let requeue = v1::NackRequest { queue, leases, skip_attempt_count: true, ..Default::default() };
                    let _ = self.caller.call(requeue).await;
                }
                return;
            }
            if transit.is_delayed() {
                let _ = self.caller.call(self.extend.clone()).await;
            }
        }
    }
}
