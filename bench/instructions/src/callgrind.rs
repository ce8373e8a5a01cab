//! Runs this program under callgrind and reads its instruction count.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use tempfile::TempDir;

use crate::hot_path::HotPath;

/// The environment variables that the measured process inherits. All other variables are cleared, because they could
/// affect the instruction count.
const ENVIRONMENT_KEPT: [&str; 2] = ["PATH", "TMPDIR"];
/// Additional environment variables to set for the measured process.
const ENVIRONMENT_SET: [(&str, &str); 2] = [
    // Force glibc to copy memory with vector instructions. On some CPUs, it would otherwise use `rep movsb` for copies
    // of 2 KiB or more, and callgrind would count one instruction per byte.
    ("GLIBC_TUNABLES", "glibc.cpu.hwcaps=-ERMS"),
    // Stop the allocator from returning memory to the OS. That happens on a timer, so it would make the instruction
    // counts vary between runs.
    ("MIMALLOC_PURGE_DELAY", "-1"),
];

/// An instruction counter based on callgrind.
pub struct Callgrind {
    profiles: PathBuf,
    /// The temporary directory for profiles, if the user did not ask to keep them.
    _temporary: Option<TempDir>,
}

impl Callgrind {
    /// Creates an instruction counter. Profiles are written to the `profiles` directory if given, and to a temporary
    /// directory otherwise.
    pub fn new(profiles: Option<PathBuf>) -> anyhow::Result<Callgrind> {
        let Some(profiles) = profiles else {
            let temporary = tempfile::tempdir()?;
            return Ok(Callgrind { profiles: temporary.path().to_owned(), _temporary: Some(temporary) });
        };
        std::fs::create_dir_all(&profiles).with_context(|| format!("cannot create {}", profiles.display()))?;
        Ok(Callgrind { profiles, _temporary: None })
    }

    /// Runs a hot path under callgrind for the given number of rounds, and returns the total instruction count.
    pub fn count(&self, path: HotPath, rounds: u64) -> anyhow::Result<u64> {
        let profile = self.profiles.join(format!("{}-{rounds}.callgrind", path.name()));
        let output = self.command(path, rounds, &profile)?.output();
        let output = output.context("cannot start valgrind; install it with `tools/setup instructions`")?;
        if !output.status.success() {
            bail!(
                "{} failed under callgrind: {}\n{}",
                path.name(),
                output.status,
                String::from_utf8_lossy(&output.stderr)
            );
        }
        let text = std::fs::read_to_string(&profile).with_context(|| format!("cannot read {}", profile.display()))?;
        instructions(&text).with_context(|| profile.display().to_string())
    }

    fn command(&self, path: HotPath, rounds: u64, profile: &Path) -> anyhow::Result<Command> {
        let mut command = Command::new("valgrind");
        let kept = ENVIRONMENT_KEPT.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        command.env_clear().envs(kept).envs(ENVIRONMENT_SET);
        command.args(["--tool=callgrind", "--read-inline-info=no"]);
        // Schedule threads round-robin, regardless of other load on the machine.
        command.arg("--fair-sched=yes");
        command.arg(format!("--callgrind-out-file={}", profile.display()));
        command.arg(std::env::current_exe()?).arg("run").arg(path.name());
        command.args(["--rounds", &rounds.to_string()]);
        command.stdin(Stdio::null());
        Ok(command)
    }
}

/// Parses the total instruction count from a callgrind 3.19 profile.
fn instructions(profile: &str) -> anyhow::Result<u64> {
    let value = |name: &str| profile.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let events = value("events:").context("the profile has no `events:` line")?;
    ensure!(events == "Ir", "unexpected callgrind events `{events}` (expected only `Ir`, the instruction count)");
    let totals = value("totals:").context("the profile is truncated: it has no `totals:` line")?;
    totals.parse().with_context(|| format!("the profile has an invalid total `{totals}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROFILE: &str = "\
# callgrind format
version: 1
creator: callgrind-3.19.0
pid: 4711
cmd:  dwell-instructions run publish --rounds 1

part: 1

desc: I1 cache: \ndesc: Trigger: Program termination

positions: line
events: Ir
summary: 2312067


ob=(1) /usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2
fl=(1) ./elf/rtld.c
fn=(1) _dl_start
512 3
totals: 2312065
";

    #[test]
    fn the_total_of_a_profile_is_found() {
        assert_eq!(instructions(PROFILE).unwrap(), 2_312_065);
    }

    #[test]
    fn truncated_or_unrelated_profiles_are_rejected() {
        assert!(instructions(PROFILE.split("totals").next().unwrap()).is_err());
        assert!(instructions(&PROFILE.replace("events: Ir", "events: Ir Dr Dw")).is_err());
        assert!(instructions(&PROFILE.replace("2312065", "many")).is_err());
        assert!(instructions("").is_err());
    }
}
