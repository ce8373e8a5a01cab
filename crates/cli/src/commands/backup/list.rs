//! `dwell backup list`: shows what can be restored from a repository.

use std::collections::BTreeSet;

use dwell_backup::{ArchivedNamespace, Backup, Error, Repository};
use dwell_storage::state::verify_chunk;
use serde_json::{Value, json};

use crate::output::{self, Listed, OutputFormat, bytes_text};
use crate::time::format_time_ms;

/// Shows everything that is readable, and then fails if anything was not.
pub async fn run(format: OutputFormat, repository: &Repository) -> anyhow::Result<()> {
    let mut errors = Vec::new();
    let backups = readable(repository.backups().await?, &mut errors);
    let archived = readable(restorable_namespaces(repository).await?, &mut errors);
    show(format, &backups, &archived, errors.is_empty())?;
    anyhow::ensure!(errors.is_empty(), "the list is incomplete: {}", errors.join("\n"));
    if format == OutputFormat::Table && backups.len() + archived.len() > 0 {
        output::notice(format, "this list does not check for missing or corrupt data; `dwell backup verify` does");
    }
    Ok(())
}

/// Returns the archived namespaces, or only an error if this version cannot restore the archive.
async fn restorable_namespaces(repository: &Repository) -> Result<Vec<Result<ArchivedNamespace, Error>>, Error> {
    match repository.check_archive_format(verify_chunk).await {
        Ok(()) => repository.archived_namespaces().await,
        Err(error @ Error::Unusable { .. }) => Ok(vec![Err(error)]),
        // Damage to one object leaves other namespaces and earlier times restorable.
        Err(error) => Ok(repository.archived_namespaces().await?.into_iter().chain([Err(error)]).collect()),
    }
}

fn readable<T>(results: Vec<Result<T, Error>>, errors: &mut Vec<String>) -> Vec<T> {
    errors.extend(results.iter().filter_map(|result| result.as_ref().err()).map(ToString::to_string));
    results.into_iter().flatten().collect()
}

fn show(
    format: OutputFormat,
    backups: &[Backup],
    archived: &[ArchivedNamespace],
    is_complete: bool,
) -> anyhow::Result<()> {
    let periods: Vec<Period> = archived.iter().flat_map(periods).collect();
    if format == OutputFormat::Json {
        let backups: Vec<Value> = backups.iter().map(Backup::to_json).collect();
        let archive: Vec<Value> = periods.iter().map(Period::to_json).collect();
        return output::line(json!({ "backups": backups, "archive": archive }));
    }
    // An empty table prints "no backups" or "no archive". That would be false if something was unreadable, and the
    // former would suggest that an archive cannot be restored.
    if !backups.is_empty() || (is_complete && periods.is_empty()) {
        output::list(format, backups)?;
        output::line("")?;
    }
    if !periods.is_empty() || is_complete {
        output::list(format, &periods)?;
    }
    Ok(())
}

impl Listed<5> for Backup {
    const COLUMNS: [&str; 5] = ["backup", "recovery point", "cluster", "namespaces", "size"];
    const EMPTY: &str = "no backups";

    fn row(&self) -> [String; 5] {
        let names = BTreeSet::from_iter(self.bases.iter().map(|base| base.whole_namespace()));
        let namespaces = match names.first() {
            // A partition that was backed up alone must not pass for its namespace.
            _ if let [only] = &self.bases[..] => only.namespace.clone(),
            Some(only) if names.len() == 1 => (*only).to_owned(),
            _ => names.len().to_string(),
        };
        let cluster = format!("{:016x}", self.cluster_id);
        [self.id.clone(), time_text(self.restored_point_ms()), cluster, namespaces, bytes_text(self.size_bytes())]
    }

    fn to_json(&self) -> Value {
        let bases = self.bases.iter();
        let namespaces = bases
            .map(|base| json!({ "name": base.namespace, "index": base.position.index, "bytes": base.size_bytes() }));
        json!({
            "backup": self.id,
            "recovery_point": time_text(self.restored_point_ms()),
            "cluster_id": format!("{:016x}", self.cluster_id),
            "bytes": self.size_bytes(),
            "namespaces": namespaces.collect::<Vec<_>>(),
        })
    }
}

/// A period of a namespace's archive: either restorable or a gap.
struct Period {
    namespace: String,
    from_ms: u64,
    to_ms: u64,
    state: &'static str,
}

fn periods(archived: &ArchivedNamespace) -> Vec<Period> {
    let period = |from_ms, to_ms, state| Period { namespace: archived.namespace.clone(), from_ms, to_ms, state };
    let mut periods: Vec<Period> = Vec::new();
    for range in &archived.ranges {
        let gap = periods.last().map(|previous| period(previous.to_ms, *range.start(), "gap"));
        periods.extend(gap);
        periods.push(period(*range.start(), *range.end(), "restorable"));
    }
    periods
}

impl Listed<4> for Period {
    const COLUMNS: [&str; 4] = ["archived namespace", "from", "to", "state"];
    const EMPTY: &str = "no archive";

    fn row(&self) -> [String; 4] {
        [self.namespace.clone(), time_text(self.from_ms), time_text(self.to_ms), self.state.to_owned()]
    }

    fn to_json(&self) -> Value {
        let [namespace, from, to, state] = self.row();
        json!({ "namespace": namespace, "from": from, "to": to, "state": state })
    }
}

fn time_text(time_ms: u64) -> String {
    format_time_ms(i64::try_from(time_ms).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_between_two_ranges_is_a_gap() {
        let archived = ArchivedNamespace { group_id: 2, namespace: "shop".into(), ranges: vec![1..=3, 7..=9] };
        let listed: Vec<_> = periods(&archived).iter().map(|it| (it.from_ms, it.to_ms, it.state)).collect();
        assert_eq!(listed, [(1, 3, "restorable"), (3, 7, "gap"), (7, 9, "restorable")]);
    }
}
