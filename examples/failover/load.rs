//! Tells whether other programs used the machine during the run, which would explain slow timings.

use std::fs;

/// The share of the machine's CPU time, in percent, that other programs may use on an idle machine.
const IDLE_PERCENT_MAX: u64 = 10;

/// The state of the machine during a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    Idle,
    /// Other programs or virtual machines used this percentage of the CPU time.
    Busy(u64),
    /// The operating system has no `/proc`.
    Unknown,
}

/// CPU times since the machine started, in clock ticks.
#[derive(Debug, Clone, Copy)]
pub struct CpuTimes {
    /// The time of all cores, including idle time.
    pub total: u64,
    /// The time used by all programs, or taken by the hypervisor.
    pub used: u64,
    /// The time used by this process and its children.
    pub own: u64,
}

impl CpuTimes {
    /// Reads the times from `/proc`; see proc_stat(5).
    pub fn read() -> Option<CpuTimes> {
        let stat = fs::read_to_string("/proc/stat").ok()?;
        let ticks = numbers(stat.lines().next()?.strip_prefix("cpu")?);
        let &[user, nice, system, idle, io_wait, irq, soft_irq, steal] = ticks.first_chunk()?;

        // Interrupts belong to no process, and the run itself causes most of them.
        let used = user + nice + system + steal;
        let processes = fs::read_dir("/proc").ok()?.flatten();
        let own = processes.filter_map(|process| own_ticks(&process));
        Some(CpuTimes { total: used + idle + io_wait + irq + soft_irq, used, own: own.sum() })
    }
}

/// Returns the CPU time of an entry in `/proc`, if it is this process or a child; see proc_pid_stat(5).
fn own_ticks(process: &fs::DirEntry) -> Option<u64> {
    let process_id: u64 = process.file_name().to_str()?.parse().ok()?;
    let stat = fs::read_to_string(process.path().join("stat")).ok()?;
    // The fields from the third, which follow the program's name.
    let fields = numbers(stat.rsplit_once(')')?.1);
    let parent_id = *fields.get(1)?;

    let is_own = [process_id, parent_id].contains(&u64::from(std::process::id()));
    // User and system time, of the process and of its children that have exited.
    is_own.then_some(fields.get(11..15)?.iter().sum())
}

/// Parses fields that are separated by spaces. Any other than an unsigned number becomes 0.
fn numbers(text: &str) -> Vec<u64> {
    text.split_whitespace().map(|field| field.parse().unwrap_or(0)).collect()
}

impl Load {
    /// Returns the load between two readings.
    pub fn between(start: Option<CpuTimes>, end: Option<CpuTimes>) -> Load {
        let Some((start, end)) = start.zip(end) else { return Load::Unknown };
        let others = end.used.saturating_sub(start.used).saturating_sub(end.own.saturating_sub(start.own));

        match (100 * others).checked_div(end.total.saturating_sub(start.total)) {
            None => Load::Unknown,
            Some(..=IDLE_PERCENT_MAX) => Load::Idle,
            Some(percent) => Load::Busy(percent),
        }
    }
}
