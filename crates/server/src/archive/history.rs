//! Keeps two histories of one cluster out of one archive.
//!
//! A cluster that was copied, or rolled back to a snapshot of its machines, has a valid claim. Its uploaders find out by
//! comparing hashes, but each only for its own group. Two more steps make the decision one for the whole cluster:
//!
//! - Each node commits an entry in the system group when it starts, and writes to no other group until that entry is
//!   archived. Only one history can extend the system group's log, so two copies cannot share out the namespaces.
//! - A fork is recorded in the system group. It then outlasts restarts, and the log entries that revealed it.

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Group;
use dwell_machine::{Command, Identify};

use super::context::Context;
use super::progress::Task;
use super::uploader::Uploader;

/// The longest pause between attempts to commit an entry or to find it in the archive.
const RETRY_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// Sets [`Context::owned`] after each claim, once the archive has an entry that only this history has.
pub async fn establish_ownership(context: Arc<Context>, system: Group, catalog: CatalogSync) {
    let mut claimed = context.claimed.subscribe();
    if claimed.wait_for(Option::is_some).await.is_err() {
        return;
    }
    commit(&context, &catalog, Identify::default()).await;
    let index = system.progress().last_applied().map_or(0, |applied| applied.index);
    let mut uploader = Uploader::new(context.clone(), system);
    loop {
        let Some(archive) = claimed.borrow_and_update().clone() else {
            if claimed.changed().await.is_err() {
                return;
            }
            continue;
        };
        let owning = async {
            loop {
                let outcome = uploader.contribute(&archive, index).await;
                let is_owned = matches!(outcome, Ok(true));
                context.progress.report(Task::Ownership, outcome.err());
                if is_owned {
                    break;
                }
                tokio::time::sleep(context.interval.min(RETRY_INTERVAL_MAX)).await;
            }
            context.own(&archive);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            _ = claimed.changed() => {}
            () = owning => {}
        }
    }
}

/// Records each fork that this node finds, so that all nodes stop writing to that archive for good.
pub async fn record_forks(context: Arc<Context>, catalog: CatalogSync) {
    let mut forked = context.forked.subscribe();
    forked.mark_changed();
    while forked.changed().await.is_ok() {
        let Some(forked_archive) = *forked.borrow_and_update() else { continue };
        commit(&context, &catalog, Identify { forked_archive, ..Identify::default() }).await;
    }
}

/// Commits a command in the system group, and waits until this node has applied it.
async fn commit(context: &Context, catalog: &CatalogSync, identify: Identify) {
    while let Err(error) = catalog.commit(Command::Identify(identify.clone())).await {
        tracing::debug!(%error, "failed to commit an entry for the archive; retrying");
        tokio::time::sleep(context.interval.min(RETRY_INTERVAL_MAX)).await;
    }
}
