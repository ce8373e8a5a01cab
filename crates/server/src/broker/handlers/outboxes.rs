//! Reporting, listing and deleting the status of outboxes.

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_machine::{Command, Machine, OutboxId, OutboxRecord, OutboxReport};
use dwell_proto::v1;

use crate::admission::units::format_duration;
use crate::auth::Requirement;
use crate::broker::context::{CallContext, user_of};
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::relay_monitor::RelayMonitor;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::shell::shell_word;

/// Handles requests about outboxes.
pub struct OutboxesHandler {
    executor: Executor,
    clock: ClusterClock,
    monitor: RelayMonitor,
}

impl OutboxesHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            clock: resources.clock.clone(),
            monitor: resources.relay_monitor.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace()))]
    pub async fn report_outbox(
        &self,
        call: &CallContext,
        request: v1::ReportOutboxRequest,
    ) -> Result<v1::ReportOutboxResponse, RequestError> {
        let lag_ms = request.lag_ms;
        let report = validate::report_outbox(user_of(&call.principal), request)?;
        let id = report.id.clone();
        let if_changed = move |machine: &Machine| {
            let is_stored = machine.outbox(&report.id).is_some_and(|it| !it.is_absent() && it.report == report);
            (!is_stored).then_some(report)
        };
        if let Some(report) = self.executor.group().read(Consistency::Linearizable, if_changed).await? {
            self.executor.execute(Command::ReportOutbox(report)).await?;
        }
        self.monitor.record(id, lag_ms);
        Ok(v1::ReportOutboxResponse {})
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace()))]
    pub async fn list_outboxes(
        &self,
        call: &CallContext,
        _request: v1::ListOutboxesRequest,
    ) -> Result<v1::ListOutboxesResponse, RequestError> {
        let permit = self.executor.read_permit(call.consistency()).await?;
        let records: Vec<OutboxRecord> = permit.read(|machine, _| machine.outboxes().cloned().collect()).await?;
        // A problem can name any queue.
        let sees_all = call.caller.meets(&Requirement::ListAll);
        let visible = records.into_iter().filter(|it| sees_all || it.report.id.user == user_of(&call.principal));
        Ok(v1::ListOutboxesResponse { outboxes: visible.map(|record| self.describe(call, record)).collect() })
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace()))]
    pub async fn delete_outbox(
        &self,
        call: &CallContext,
        request: v1::DeleteOutboxRequest,
    ) -> Result<v1::DeleteOutboxResponse, RequestError> {
        let id = validate::delete_outbox(user_of(&call.principal), request)?;
        self.executor.execute(Command::DeleteOutbox(id)).await?;
        Ok(v1::DeleteOutboxResponse {})
    }

    fn describe(&self, call: &CallContext, record: OutboxRecord) -> v1::Outbox {
        let OutboxRecord { report: OutboxReport { id, failed_rows, problem }, absent_since_ms } = record;
        let warning = match absent_since_ms {
            Some(since_ms) => {
                let command = delete_command(call.caller.namespace(), user_of(&call.principal), &id);
                absence_warning(self.clock.now_ms().saturating_sub(since_ms), &command, &problem)
            }
            None => problem.clone(),
        };
        v1::Outbox {
            lag_ms: self.monitor.lag_ms(&id).filter(|_| absent_since_ms.is_none()),
            name: id.name,
            user: id.user,
            failed_rows,
            problem,
            absent_since_ms: absent_since_ms.map(signed),
            warning,
        }
    }
}

fn absence_warning(silence_ms: u64, delete_command: &str, problem: &str) -> String {
    let silence = format_duration(silence_ms);
    let warning = format!(
        "no relay has reported for {silence}. Start `dwell outbox` or read its log. If the outbox is no longer in \
         use, or has another user now, run `{delete_command}`"
    );
    if problem.is_empty() { warning } else { format!("{warning}. The last report was: {problem}") }
}

/// Returns the command with which `caller` deletes an outbox. It quotes the names, which another user may have chosen.
fn delete_command(namespace: &str, caller: &str, id: &OutboxId) -> String {
    let owner = if id.user == caller { String::new() } else { format!(" --owner={}", shell_word(&id.user)) };
    let separator = if id.name.starts_with('-') { " --" } else { "" };
    format!("dwell outbox delete --namespace={namespace}{owner}{separator} {}", shell_word(&id.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delete_command_quotes_names_and_names_only_another_owner() {
        let command = |user: &str, name: &str| {
            delete_command("shop", "ada", &OutboxId { user: user.to_owned(), name: name.to_owned() })
        };
        assert_eq!(command("ada", "shop.dwell-1"), "dwell outbox delete --namespace=shop shop.dwell-1");
        assert_eq!(command("", "-a b's"), r"dwell outbox delete --namespace=shop --owner='' -- '-a b'\''s'");
    }
}
