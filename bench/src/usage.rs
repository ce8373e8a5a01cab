//! Resource usage of processes, read from `/proc`.

use std::collections::BTreeMap;
use std::fs;

use anyhow::Context as _;

/// The resolution of CPU times in `/proc`, which is independent of the kernel's tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// The resource usage of a process and its running descendants.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    /// The user and system CPU time of all threads.
    pub cpu_seconds: f64,
    /// The current resident memory (`VmRSS`), including mapped file pages.
    pub resident_bytes: u64,
    /// The current anonymous resident memory (`RssAnon`).
    pub anonymous_bytes: u64,
    /// The peak resident memory (`VmHWM`).
    pub peak_bytes: u64,
    /// The number of bytes written to storage. This is `write_bytes` minus `cancelled_write_bytes`, so it excludes data
    /// that was deleted before it reached the disk.
    pub written_bytes: u64,
    /// The number of bytes returned by `read` system calls (`rchar`), including those served from the page cache.
    pub read_bytes: u64,
    /// The number of `read` system calls (`syscr`), including those served from the page cache.
    pub read_calls: u64,
    /// The number of bytes passed to `write` system calls (`wchar`), including some that went to sockets.
    pub write_call_bytes: u64,
    /// The number of thread wake-ups (`voluntary_ctxt_switches` of the live threads).
    pub wake_ups: u64,
}

impl Usage {
    /// Returns the combined usage of a process and its descendants.
    pub fn for_process_tree(root: u32) -> anyhow::Result<Usage> {
        let mut total = Usage::default();
        for process in tree(root)? {
            // A helper process may have exited since it was listed.
            match (Usage::of(process), process == root) {
                (Ok(usage), _) => total.add(&usage),
                (Err(error), true) => return Err(error.context("a server has exited")),
                (Err(_), false) => {}
            }
        }
        Ok(total)
    }

    fn of(process: u32) -> anyhow::Result<Usage> {
        let read = |name: &str| fs::read_to_string(format!("/proc/{process}/{name}"));
        let status = read("status")?;
        let io = read("io")?;
        let written = field(&io, "write_bytes");
        let cancelled = field(&io, "cancelled_write_bytes");
        Ok(Usage {
            cpu_seconds: cpu_seconds(&read("stat")?)?,
            resident_bytes: field(&status, "VmRSS") * 1024,
            anonymous_bytes: field(&status, "RssAnon") * 1024,
            peak_bytes: field(&status, "VmHWM") * 1024,
            written_bytes: written.saturating_sub(cancelled),
            read_bytes: field(&io, "rchar"),
            read_calls: field(&io, "syscr"),
            write_call_bytes: field(&io, "wchar"),
            wake_ups: wake_ups(process)?,
        })
    }

    /// Adds `other` to this usage.
    pub fn add(&mut self, other: &Usage) {
        self.cpu_seconds += other.cpu_seconds;
        self.resident_bytes += other.resident_bytes;
        self.anonymous_bytes += other.anonymous_bytes;
        self.peak_bytes += other.peak_bytes;
        self.written_bytes += other.written_bytes;
        self.read_bytes += other.read_bytes;
        self.read_calls += other.read_calls;
        self.write_call_bytes += other.write_call_bytes;
        self.wake_ups += other.wake_ups;
    }
}

/// Resets the peak resident memory of a process and its descendants to their current usage.
pub fn reset_peak(root: u32) -> anyhow::Result<()> {
    for process in tree(root)? {
        // See proc_pid_clear_refs(5).
        let reset = fs::write(format!("/proc/{process}/clear_refs"), "5");
        // A helper process may have exited since it was listed.
        if process == root {
            reset.context("cannot reset the peak memory of a server")?;
        }
    }
    Ok(())
}

/// Returns the CPU time that this process has used, in seconds.
pub fn own_cpu_seconds() -> anyhow::Result<f64> {
    cpu_seconds(&fs::read_to_string("/proc/self/stat")?)
}

/// Sums the wake-ups of all threads. The process's own `status` file covers only the main thread.
fn wake_ups(process: u32) -> anyhow::Result<u64> {
    let threads = fs::read_dir(format!("/proc/{process}/task"))?;
    // A thread may have exited since it was listed.
    let statuses = threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("status")).ok());
    Ok(statuses.map(|status| field(&status, "voluntary_ctxt_switches")).sum())
}

/// Returns the IDs of a process and its descendants.
pub fn tree(root: u32) -> anyhow::Result<Vec<u32>> {
    let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for entry in fs::read_dir("/proc")? {
        let Some(process) = entry?.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        // The process may have exited since it was listed.
        let Ok(stat) = fs::read_to_string(format!("/proc/{process}/stat")) else { continue };
        if let Some(parent) = parent(&stat) {
            children.entry(parent).or_default().push(process);
        }
    }
    let mut found = vec![root];
    let mut position = 0;
    while let Some(process) = found.get(position) {
        // Remove the entry, so that a reused process ID cannot cause a cycle.
        let additional = children.remove(process).unwrap_or_default();
        found.extend(additional);
        position += 1;
    }
    Ok(found)
}

/// Returns the fields of `/proc/PID/stat` that follow the program name. The name is in parentheses and may contain
/// spaces.
fn stat_fields(stat: &str) -> Option<impl Iterator<Item = &str>> {
    Some(stat.rsplit_once(')')?.1.split_whitespace())
}

fn parent(stat: &str) -> Option<u32> {
    stat_fields(stat)?.nth(1)?.parse().ok()
}

fn cpu_seconds(stat: &str) -> anyhow::Result<f64> {
    let fields = stat_fields(stat).context("/proc/PID/stat has an unexpected format")?;
    let ticks = fields.skip(11).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(ticks as f64 / TICKS_PER_SECOND)
}

/// Returns the value of `name` from `name: number` lines, or 0 if it is missing.
fn field(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|value| value.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: &str = "12 (a (b) c) S 7 12 12 0 -1 4194560 1 2 3 4 250 150 9 9 20 0 1 0 100 1 1";

    #[test]
    fn stat_parsing_handles_spaces_and_parentheses_in_the_program_name() {
        assert_eq!(parent(STAT), Some(7));
        assert!((cpu_seconds(STAT).unwrap() - 4.0).abs() < 1e-9);
        assert!(cpu_seconds("nonsense").is_err());
    }

    #[test]
    fn fields_are_matched_by_their_full_name() {
        let io = "wchar: 5\nwrite_bytes: 4096\ncancelled_write_bytes: 512\n";
        assert_eq!((field(io, "write_bytes"), field(io, "cancelled_write_bytes"), field(io, "none")), (4096, 512, 0));
        assert_eq!(field("VmHWM:\t    2048 kB\n", "VmHWM"), 2048);
    }

    #[test]
    fn thread_wake_ups_are_counted() {
        let wake_ups = || Usage::for_process_tree(std::process::id()).unwrap().wake_ups;
        let before = wake_ups();
        let (ask, asked) = std::sync::mpsc::channel::<()>();
        let (answer, answered) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || asked.iter().for_each(|()| answer.send(()).unwrap()));
        for _ in 0..100 {
            ask.send(()).unwrap();
            answered.recv().unwrap();
        }
        // Measure before the spawned thread exits, because only live threads are counted. In almost every round trip,
        // at least one of the two threads blocks and is woken up.
        let after = wake_ups();
        drop(ask);
        thread.join().unwrap();
        assert!(after > before, "wake-ups went from {before} to {after}");
    }

    #[test]
    fn memory_usage_of_this_process_is_reported() {
        let usage = Usage::for_process_tree(std::process::id()).unwrap();
        assert!(usage.peak_bytes >= usage.resident_bytes && usage.anonymous_bytes > 0);
    }
}
