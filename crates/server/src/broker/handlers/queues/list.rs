//! Lists queues by name or by status.

use std::collections::BTreeMap;

use dwell_consensus::group::Consistency;
use dwell_machine::{StoreError, Vitals, VitalsScan};
use dwell_proto::v1::{self, QueueStatus};

use super::QueuesHandler;
use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::error::RequestError;
use crate::broker::page::{Page, after, invalid_token};
use crate::broker::validate;

impl QueuesHandler {
    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name()))]
    pub async fn list_queues(
        &self,
        call: &CallContext,
        request: v1::ListQueuesRequest,
    ) -> Result<v1::ListQueuesResponse, RequestError> {
        let page_size = validate::page_size(request.page_size)?;
        let v1::ListQueuesRequest { prefix, page_token, name_contains, unhealthy_first, .. } = request;
        let mut scan = VitalsScan { prefix, after: after(page_token), limit: page_size + 1, finds_obstacles: true };
        let mut start = None;
        if unhealthy_first {
            start = scan.after.take().map(|token| parse_token(&token)).transpose()?;
            scan.limit = usize::MAX;
        }
        let _slot = self.executor.scan_slot(call.consistency()).await?;
        let mut first = BTreeMap::new();
        let mut rest = Some(scan);
        while let Some(scan) = rest {
            let page;
            (page, rest) = self.scan(call, scan, name_contains.clone()).await?;
            for queue in page.into_iter().map(|vitals| self.monitor.assess(self.executor.group(), vitals)) {
                let key = (if unhealthy_first { rank(queue.status()) } else { 0 }, queue.vitals.name.clone());
                if start.as_ref().is_none_or(|start| key > *start) {
                    first.insert(key, queue);
                }
                if first.len() > page_size + 1 {
                    first.pop_last();
                }
            }
        }
        let page = Page::new(Vec::from_iter(first), page_size);
        let next_page_token = match page.last() {
            Some(((rank, name), _)) if unhealthy_first => format!("{rank}:{name}"),
            Some(((_, name), _)) => name.clone(),
            None => String::new(),
        };
        let queues = self.report(call, page.items.into_iter().map(|(_, queue)| queue).collect()).await?;
        Ok(v1::ListQueuesResponse { queues, next_page_token })
    }

    /// Reads the next queues that the user may list.
    async fn scan(
        &self,
        call: &CallContext,
        scan: VitalsScan,
        name_contains: String,
    ) -> Result<(Vec<Vitals>, Option<VitalsScan>), RequestError> {
        let caller = call.caller.clone();
        let permit = self.executor.read_permit(Consistency::Stale).await?;
        let read = permit.read(move |machine, store| -> Result<_, StoreError> {
            caller.with_permissions(|meets| {
                machine
                    .scan_vitals(store, &scan, |name| name.contains(&name_contains) && meets(&Requirement::List(name)))
            })
        });
        Ok(read.await??)
    }
}

fn rank(status: QueueStatus) -> u8 {
    // A busy queue alternates between waiting and healthy, and should keep its place.
    status.harm_rank().unwrap_or(u8::MAX)
}

fn parse_token(token: &str) -> Result<(u8, String), RequestError> {
    let key = token.split_once(':').and_then(|(rank, name)| Some((rank.parse().ok()?, name.to_owned())));
    Ok(key.ok_or_else(invalid_token)?)
}
