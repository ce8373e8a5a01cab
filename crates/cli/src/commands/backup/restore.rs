//! `dwell backup restore`, and what it shares with `dwell namespace restore`.

use std::path::Path;

use anyhow::Context as _;
use clap::Args;
use dwell_admin::backup::PROGRESS_INTERVAL;
use dwell_backup::{Key, Location, Repository, RestoreProgress, Target};
use dwell_http::resources;
use dwell_server::Config;
use dwell_server::offline::restore::{Restored, restore};
use serde_json::json;

use crate::arguments::{GlobalArguments, NodeArguments, Time};
use crate::commands::pause;
use crate::output::{self, OutputFormat};
use crate::time::format_time_ms;

/// Options for `dwell backup restore`. The node configuration is loaded in the same way as for `dwell server`.
#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// Repository: a directory, or an s3://, gs:// or az:// URL
    #[arg(value_name = "URL")]
    url: String,
    #[command(flatten)]
    point: PointArguments,
    /// Restore the cluster without this namespace (repeatable)
    #[arg(long, value_name = "NAMESPACE")]
    omit: Vec<String>,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Debug, Args)]
pub struct PointArguments {
    /// Restore this backup [default: the latest moment in the repository]
    #[arg(long, value_name = "ID", conflicts_with = "time")]
    backup: Option<String>,
    /// Restore the state at this cluster time from the archive
    #[arg(long, value_name = "TIME")]
    time: Option<Time>,
}

impl PointArguments {
    pub fn target(&self, global: &GlobalArguments) -> anyhow::Result<Target> {
        Ok(match (&self.backup, global.zone().resolve_optional(self.time)?) {
            (Some(id), _) => Target::Backup(id.clone()),
            (None, Some(at_ms)) => Target::Time(u64::try_from(at_ms).ok().context("`--time` must not be before 1970")?),
            (None, None) => Target::Latest,
        })
    }
}

/// Opens an existing repository.
pub async fn open(url: &str, key_file: Option<&Path>) -> anyhow::Result<Repository> {
    let key = key_file.map(Key::read).transpose()?;
    Ok(Repository::open(&url.parse::<Location>()?, key.as_ref()).await?)
}

/// Returns a reporter that prints a restore's progress.
pub fn progress(format: OutputFormat) -> RestoreProgress {
    RestoreProgress::new(PROGRESS_INTERVAL, move |line| output::notice(format, line))
}

pub async fn run(global: &GlobalArguments, arguments: RestoreArguments, key_file: Option<&Path>) -> anyhow::Result<()> {
    let RestoreArguments { url, point, omit, node } = arguments;
    let (file, overrides) = node.into_overrides();
    let config = Config::load(file.as_deref(), overrides).context("nothing was restored")?;
    let failed = || format!("nothing was restored to {}", config.data_dir.display());
    let repository = open(&url, key_file).await.with_context(failed)?;
    let plan = repository.plan(&point.target(global)?).await.with_context(failed)?;
    let restored = restore(&plan, &omit, &config, &progress(global.output)).await.with_context(failed)?;
    if !restored.omitted.is_empty() {
        let names = restored.omitted.join(", ");
        output::notice(global.output, &format!("these namespaces of the original cluster were not restored: {names}"));
    }
    show(global.output, &plan.target, &restored, &config)?;
    if !restored.converted.is_empty() {
        let text = "before you resume, act on each change above, and read \"Upgrade from 0.3.0\" in docs/operations/upgrades.md";
        output::notice(global.output, text);
    }
    if !restored.users.is_empty() {
        output::notice(
            global.output,
            "the restored users can log in at once, also if they were removed or changed after the recovery point; \
             review them with `dwell user list`",
        );
    }
    output::notice(
        global.output,
        "every member must report the same new cluster; it starts paused, until you run `dwell cluster resume`",
    );
    Ok(())
}

fn show(format: OutputFormat, target: &Target, restored: &Restored, config: &Config) -> anyhow::Result<()> {
    let backup = if let Target::Backup(id) = target { Some(id) } else { None };
    let recovery_point = format_time_ms(restored.recovery_point_ms.cast_signed());
    let members = restored.members.iter().map(|(id, at)| format!("{id} at {} and {}", at.peer, at.client));
    let mut rows = vec![
        ("outcome", "restored".to_owned()),
        ("source", backup.map_or_else(|| "archive".to_owned(), |id| format!("backup {id}"))),
        ("recovery point", recovery_point.clone()),
        ("new cluster", restored.cluster_id.to_string()),
        ("node", format!("{}, in {}", config.node_id, config.data_dir.display())),
        ("members", members.collect::<Vec<_>>().join("; ")),
    ];
    rows.extend(restored.placed.iter().map(|(name, nodes)| ("namespace", format!("{name}, on nodes {nodes:?}"))));
    rows.push(("users", if restored.users.is_empty() { "none".to_owned() } else { restored.users.join(", ") }));
    let mut paused = serde_json::Map::new();
    for (name, status) in &restored.paused {
        let point = format_time_ms(status.recovery_point_ms);
        rows.push(("paused", format!("{name}, as of {point}: {}", pause::overdue_text(*status))));
        paused.insert(name.clone(), json!(resources::PauseStatus::from(*status)));
    }
    let mut converted = serde_json::Map::new();
    for (name, changes) in &restored.converted {
        rows.push(("converted", format!("{name}, from Dwell 0.3.0")));
        rows.extend(changes.iter().map(|change| ("changed", format!("{name}: {change}"))));
        converted.insert(name.clone(), changes.iter().map(ToString::to_string).collect());
    }
    let value = json!({
        "outcome": "restored",
        "backup": backup,
        "recovery_point": recovery_point,
        "cluster_id": restored.cluster_id.to_string(),
        "node_id": config.node_id,
        "data_dir": config.data_dir.display().to_string(),
        "members": restored.members.keys().collect::<Vec<_>>(),
        "namespaces": restored.placed,
        "users": restored.users,
        "paused": paused,
        "omitted": restored.omitted,
        "converted": converted,
    });
    output::record(format, &rows, value)
}
