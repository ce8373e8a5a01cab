//! Compiles the source files of the time zone database (tzdb) with the `zic` compiler.

use std::io::{BufRead as _, BufReader, ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};

use super::compiled::{self, Database};

/// The commands to try for the time zone compiler. `/usr/sbin` is often not in `PATH`.
const COMPILERS: [&str; 2] = ["zic", "/usr/sbin/zic"];
/// The maximum size of a source file. The entire database is a few hundred kilobytes.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Compiles tzdb source files. Syntax errors include the file name and line number reported by `zic`.
///
/// Uses the "fat" output format because some versions of `zic` write incorrect "slim" output for a time zone that
/// changes its rules without changing its offset.
pub fn compile(files: &[PathBuf], tzdb_version: Option<String>) -> anyhow::Result<Database> {
    let tzdb_version = match tzdb_version {
        Some(tzdb_version) => tzdb_version,
        None => {
            files.iter().map(|file| read_version(file)).find_map(Result::transpose).transpose()?.with_context(|| {
                format!(
                    "{}: no tzdb version in the first line; specify it with --tzdb-version, such as 2026f",
                    name(files)
                )
            })?
        }
    };
    for file in files {
        check(file)?;
    }
    let compiled = tempfile::tempdir().context("cannot create a temporary directory for the compiled time zones")?;
    let output = COMPILERS.iter().find_map(|compiler| {
        let run = Command::new(compiler).args(["-b", "fat", "-d"]).arg(compiled.path()).args(files).output();
        match run {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            run => Some(run.with_context(|| format!("cannot run {compiler}"))),
        }
    });
    let Some(output) = output.transpose()? else {
        bail!(
            "{}: compiling tzdb source files requires zic; install it (Debian package libc-bin) or pass a \
             directory of compiled time zones",
            name(files)
        )
    };
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "zic failed: {}", stderr.trim());
    compiled::read(compiled.path(), Some(tzdb_version))
}

/// Checks that `file` is a text file within the size limit. `zic` gives unhelpful errors for other input.
fn check(file: &Path) -> anyhow::Result<()> {
    let named = || file.display().to_string();
    let metadata = std::fs::metadata(file).with_context(named)?;
    ensure!(metadata.is_file(), "{}: expected tzdb source files or a single directory of compiled time zones", named());
    ensure!(metadata.len() <= FILE_BYTES_MAX, "{}: file exceeds the limit of {} MiB", named(), FILE_BYTES_MAX >> 20);
    let bytes = std::fs::read(file).with_context(named)?;
    if std::str::from_utf8(&bytes).is_err() || bytes.contains(&0) {
        bail!("{}: not a text file; if it is an archive, extract it and pass the extracted files", named());
    }
    Ok(())
}

/// Reads the tzdb version from the first line of a file.
fn read_version(file: &Path) -> anyhow::Result<Option<String>> {
    let opened = std::fs::File::open(file).with_context(|| file.display().to_string())?;
    let mut line = Vec::new();
    BufReader::new(opened).take(1000).read_until(b'\n', &mut line).with_context(|| file.display().to_string())?;
    Ok(compiled::version_in(&String::from_utf8_lossy(&line)))
}

fn name(files: &[PathBuf]) -> String {
    files.first().map(|file| file.display().to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use dwell_machine::{TimeZoneDatabase, TimeZoneRules};

    use super::*;

    const TEXT: &str = "# version 2099a\nZ Lunar/Base 1:30 - LBT\nL Lunar/Base UTC\n";

    fn compiled(text: &[u8], tzdb_version: Option<&str>) -> Result<Database, String> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("tzdata.zi");
        std::fs::write(&file, text).unwrap();
        compile(&[file], tzdb_version.map(str::to_owned)).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn compiles_source_files_and_detects_the_version() {
        let folder = compiled(TEXT.as_bytes(), None).unwrap();
        assert_eq!(folder.tzdb_version, "2099a");
        assert_eq!(folder.zones.len(), 1);
        assert_eq!(folder.zones[0].names, ["Lunar/Base", "UTC"]);
        assert_eq!(compiled(TEXT.as_bytes(), Some("own")).unwrap().tzdb_version, "own");
    }

    #[test]
    fn compiles_a_rule_change_that_keeps_the_offset() {
        // These rules mirror the change to America/Ojinaga in 2022.
        let text = "# version 2099a\n\
                    R u 2007 ma - Mar Su>=8 2 1 D\n\
                    R u 2007 ma - N Su>=1 2 0 S\n\
                    Z Lunar/Border -7 u M%sT 2022 O 30 2\n-6 - CST 2022 N 30\n-6 u C%sT\n\
                    Z UTC 0 - UTC\n";
        let Database { tzdb_version, zones } = compiled(text.as_bytes(), None).unwrap();
        let zones: Vec<_> =
            zones.into_iter().map(|zone| TimeZoneRules { names: zone.names, tzif: zone.tzif }).collect();
        let database = TimeZoneDatabase::check(&tzdb_version, &zones).unwrap();
        let offset_h = |at_s: u64| database.offset_s("Lunar/Border", at_s * 1000).map(|offset_s| offset_s / 3600);
        // The timestamps are 2022-10-29, 2022-11-01, 2022-12-01 and 2023-07-01.
        assert_eq!(
            [1_667_044_800, 1_667_304_000, 1_669_896_000, 1_688_212_800].map(offset_h),
            [-6, -6, -6, -5].map(Some)
        );
    }

    #[test]
    fn syntax_errors_name_file_and_line() {
        let refused = compiled(TEXT.replace("1:30", "1:3o").as_bytes(), None).unwrap_err();
        assert!(refused.contains("tzdata.zi") && refused.contains("line 2"), "{refused}");
        let refused = compiled(b"Z Lunar/Base 1:30 - LBT\n", None).unwrap_err();
        assert!(refused.contains("--tzdb-version"), "{refused}");
        let refused = compiled(b"# version 2099a\n\0", None).unwrap_err();
        assert!(refused.contains("not a text file"), "{refused}");
    }
}
