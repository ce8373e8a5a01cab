//! Lists the delay queues that feed a queue.

use dwell_consensus::group::Consistency;
use dwell_proto::v1;

use super::QueuesHandler;
use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::error::RequestError;
use crate::broker::validate;

/// The maximum number of delay queues in a response.
const LISTED_MAX: usize = 100;

impl QueuesHandler {
    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn list_delay_queues(
        &self,
        call: &CallContext,
        request: v1::ListDelayQueuesRequest,
    ) -> Result<v1::ListDelayQueuesResponse, RequestError> {
        validate::text("queue", &request.queue)?;
        let _slot = self.executor.scan_slot(call.consistency()).await?;
        let mut delay_queues = Vec::new();
        let mut after: Option<String> = None;
        loop {
            let target = Some(request.queue.clone()).filter(|queue| !queue.is_empty());
            let caller = call.caller.clone();
            let read = self.executor.read_permit(Consistency::Stale).await?.read(move |machine, store| {
                caller.with_permissions(|meets| {
                    let is_visible = |name: &str| meets(&Requirement::List(name));
                    // Whoever recalls in the target must learn which queues the recall misses, but not their counts.
                    let may_recall = target.as_deref().is_some_and(|target| meets(&Requirement::Recall(target)));
                    let is_named = |name: &str| may_recall || is_visible(name);
                    let found = machine.delay_queues(store, target.as_deref(), after.as_deref(), is_named);
                    found.map(|(page, rest)| {
                        let shown = page.into_iter().map(|queue| {
                            let messages = if is_visible(&queue.name) { queue.messages } else { 0 };
                            v1::DelayQueue { name: queue.name, messages }
                        });
                        (shown.collect::<Vec<_>>(), rest)
                    })
                })
            });
            let (page, rest) = read.await??;
            delay_queues.extend(page);
            let truncated = delay_queues.len() > LISTED_MAX;
            if truncated || rest.is_none() {
                delay_queues.truncate(LISTED_MAX);
                return Ok(v1::ListDelayQueuesResponse { delay_queues, truncated });
            }
            after = rest;
        }
    }
}
