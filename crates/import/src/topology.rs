//! Creates the namespaces, policies, exchanges, queues, bindings and users of a definitions file.

use anyhow::Context as _;
use dwell_admin::{Report, plural};
use dwell_apply::NamespaceState;
use dwell_client::{Client, DEFAULT_NAMESPACE, Error};
use serde_json::json;

use crate::plan::print_warnings;
use crate::planner::Planner;
use crate::selection::{Selection, VirtualHost};
use crate::state::ClusterState;

/// Plans the import of each virtual host, executes the plan unless this is a dry run, and reports it. New namespaces
/// get `replicas` replicas, or the cluster's default. Existing objects are left unchanged.
///
/// # Errors
/// Fails if the file is invalid, the cluster is unavailable, or any object is rejected.
pub async fn import_definitions(
    cluster: &Client,
    selection: Selection<'_>,
    replicas: Option<u32>,
    dry_run: bool,
    report: &dyn Report,
) -> anyhow::Result<()> {
    let vhosts = selection.read(report)?;
    let is_offline =
        dry_run && matches!(cluster.discover().await, Err(Error::Unavailable { .. } | Error::Timeout { .. }));
    let state = if is_offline {
        print_warnings(report, &["the cluster is unreachable, so conflicts are not checked".to_owned()])?;
        ClusterState::default()
    } else {
        ClusterState::read(cluster).await?
    };
    if dry_run {
        print_warnings(report, &["a dry run does not check your permissions or the namespaces' quotas".to_owned()])?;
    }

    let has_headings = vhosts.iter().any(|vhost| vhost.namespace != DEFAULT_NAMESPACE);
    let mut planner = Planner::new(state, replicas);
    let mut rejected = 0_usize;
    for VirtualHost { name, namespace, definitions } in vhosts {
        if has_headings {
            let value = json!({ "vhost": name, "namespace": namespace });
            report.result(&format!("virtual host {name} -> namespace {namespace}"), value)?;
        }
        let context = || format!("namespace {namespace}");
        let state = match is_offline {
            true => NamespaceState::default(),
            false => NamespaceState::read(cluster, &namespace).await.with_context(context)?,
        };
        let mut plan = planner.plan(definitions, &namespace, state).with_context(context)?;
        if !dry_run {
            plan.execute(cluster, &namespace).await.with_context(context)?;
        }
        plan.print(report, dry_run)?;
        rejected += plan.rejections().len();
    }
    anyhow::ensure!(rejected == 0, "{} cannot be imported; see above", plural(rejected, "object"));
    Ok(())
}
