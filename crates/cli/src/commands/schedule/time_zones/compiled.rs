//! Reads a directory of compiled (TZif) time zones.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};
use dwell_client::TimeZoneRules;

/// The magic number at the start of every compiled time zone file.
const MAGIC: &[u8] = b"TZif";
/// Subdirectories to skip, because they contain only leap-second variants and duplicates of the time zones.
const IGNORED_DIRECTORIES: [&str; 2] = ["right", "posix"];
/// File names to skip, because they are host-specific aliases or placeholders rather than real time zones.
const NOT_ZONES: [&str; 3] = ["localtime", "posixrules", "Factory"];
/// The maximum directory depth, which guards against symlink loops. Real time zone files are never nested this deeply.
const DEPTH_MAX: usize = 5;
/// The maximum file size. Larger files are ignored, because a compiled time zone is only a few kilobytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// One version of the time zone database.
#[derive(Debug)]
pub struct Database {
    /// The version name, such as `2026f`.
    pub tzdb_version: String,
    /// The time zones, each with all its aliases.
    pub zones: Vec<TimeZoneRules>,
}

/// Reads the time zones in a directory. `tzdb_version`, if given, overrides the version recorded in the directory.
pub fn read(directory: &Path, tzdb_version: Option<String>) -> anyhow::Result<Database> {
    let mut names_by_rules = BTreeMap::<Vec<u8>, Vec<String>>::new();
    collect(directory, "", 0, &mut names_by_rules)?;
    ensure!(!names_by_rules.is_empty(), "{}: no compiled time zones found", directory.display());
    let mut zones: Vec<TimeZoneRules> = names_by_rules
        .into_iter()
        .map(|(tzif, mut names)| {
            names.sort();
            TimeZoneRules { names, tzif: tzif.into() }
        })
        .collect();
    zones.sort_by(|one, other| one.names.cmp(&other.names));
    let tzdb_version = tzdb_version.or_else(|| read_tzdb_version(directory)).with_context(|| {
        format!(
            "{}: cannot determine the tzdb version; specify it with --tzdb-version, such as 2026f",
            directory.display()
        )
    })?;
    Ok(Database { tzdb_version, zones })
}

fn collect(
    directory: &Path,
    prefix: &str,
    depth: usize,
    found: &mut BTreeMap<Vec<u8>, Vec<String>>,
) -> anyhow::Result<()> {
    ensure!(depth < DEPTH_MAX, "{}: directories are nested too deeply for a time zone database", directory.display());
    let named = || format!("{}", directory.display());
    for entry in std::fs::read_dir(directory).with_context(named)? {
        let path = entry.with_context(named)?.path();
        let Some(last) = path.file_name().and_then(|name| name.to_str()) else { continue };
        let name = format!("{prefix}{last}");
        // Follow symlinks, which are commonly used for time zone aliases.
        let metadata = std::fs::metadata(&path).with_context(|| path.display().to_string())?;
        if metadata.is_dir() {
            if !IGNORED_DIRECTORIES.contains(&name.as_str()) {
                collect(&path, &format!("{name}/"), depth + 1, found)?;
            }
        } else if metadata.len() <= FILE_BYTES_MAX && !NOT_ZONES.contains(&name.as_str()) {
            let rules = std::fs::read(&path).with_context(|| path.display().to_string())?;
            if rules.starts_with(MAGIC) {
                found.entry(rules).or_default().push(name);
            }
        }
    }
    Ok(())
}

/// Parses the tzdb version from the first line of a source file.
pub fn version_in(line: &str) -> Option<String> {
    line.strip_prefix("# version ").map(|version| version.trim().to_owned())
}

/// Reads the tzdb version from the metadata files in a time zone directory.
fn read_tzdb_version(directory: &Path) -> Option<String> {
    let first_line = |file: &str| {
        let text = std::fs::read_to_string(directory.join(file)).ok()?;
        text.lines().next().map(str::to_owned)
    };
    let of_text = first_line("tzdata.zi").and_then(|line| version_in(&line));
    of_text
        .or_else(|| first_line("+VERSION"))
        .or_else(|| first_line("version"))
        .filter(|tzdb_version| !tzdb_version.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        directory
    }

    #[test]
    fn aliases_are_grouped_and_other_files_ignored() {
        let files = [
            ("tzdata.zi", "# version 2026f\nR a 1916"),
            ("zone.tab", "AD"),
            ("UTC", "TZif2u"),
            ("Etc/UTC", "TZif2u"),
            ("America/Argentina/Salta", "TZif2s"),
            ("right/UTC", "TZif2r"),
            ("posix/UTC", "TZif2u"),
            ("localtime", "TZif2u"),
        ];
        let directory = folder(&files);
        let Database { tzdb_version, zones } = read(directory.path(), None).unwrap();
        let names: Vec<Vec<String>> = zones.into_iter().map(|zone| zone.names).collect();
        assert_eq!(tzdb_version, "2026f");
        assert_eq!(names, [vec!["America/Argentina/Salta".to_owned()], vec!["Etc/UTC".to_owned(), "UTC".to_owned()]]);
        assert_eq!(read(directory.path(), Some("own".into())).unwrap().tzdb_version, "own");
    }

    #[test]
    fn invalid_directories_are_rejected_with_a_remedy() {
        let directory = folder(&[("zones/UTC", "TZif2u"), ("none/readme", "x")]);
        let refused = |name: &str| format!("{:#}", read(&directory.path().join(name), None).unwrap_err());
        assert!(refused("none").contains("no compiled time zone"));
        assert!(refused("zones").contains("--tzdb-version"));
    }
}
