//! Measures the resource usage of many idle state stores. Run this test on its own with `idle_cost --ignored
//! --nocapture`.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests may panic, and this one prints its results")]

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use bytes::Bytes;
use dwell_machine::{Store, StoreRead, Table};
use dwell_storage::data_directory::DataDirectory;
use dwell_storage::state::{StateOptions, StateResources, StateStore};

const STORES: usize = 200;
const THREADS: usize = 4;
/// The environment variable that passes the data directory to a child process. The child starts with a fresh heap and
/// measures the cost of reopening the stores.
const REOPEN: &str = "DWELL_TEST_REOPEN";

/// Returns the resident memory (KiB), open file count and thread count of this process.
fn usage() -> [f64; 3] {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let field = |name| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.trim_end_matches("kB").trim().parse().unwrap()
    };
    [field("RssAnon:"), fs::read_dir("/proc/self/fd").unwrap().count() as f64, field("Threads:")]
}

fn open_all(root: &Path, resources: &StateResources) -> Vec<StateStore> {
    let open = |group: usize| StateStore::open(&root.join(format!("groups/{group}")), resources).unwrap();
    std::thread::scope(|scope| {
        let start = |first| scope.spawn(move || (first..STORES).step_by(THREADS).map(open).collect::<Vec<_>>());
        let threads: Vec<_> = (0..THREADS).map(start).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

#[test]
#[ignore = "a measurement"]
fn measure_idle_state_cost() {
    let directory = tempfile::tempdir().unwrap();
    let reopened = std::env::var_os(REOPEN);
    let root = reopened.as_ref().map_or(directory.path(), Path::new);
    let resources = StateResources::new(StateOptions::default()).unwrap();
    let before = usage();
    let report = |step: &str, began: Instant| {
        let ms = began.elapsed().as_millis();
        let now = usage();
        let [memory, files, threads] = [0, 1, 2].map(|part| (now[part] - before[part]) / STORES as f64);
        let memtables = resources.memory().memtable_bytes / STORES / 1024;
        let disk = DataDirectory::new(root).space().state_bytes / STORES as u64 / 1024;
        println!(
            "{step}: {ms} ms for {STORES} stores; per store: {memory:.0} KiB resident, {memtables} KiB of memtables, \
             {files:.1} files, {threads:.2} threads, {disk} KiB of disk"
        );
    };
    let began = Instant::now();
    let mut stores = open_all(root, &resources);
    stores.iter().for_each(|store| drop((store.applied().unwrap(), store.get(Table::Queues, &[0]).unwrap())));
    report(if reopened.is_some() { "reopened" } else { "created" }, began);
    if reopened.is_some() {
        return;
    }
    let began = Instant::now();
    for store in &mut stores {
        for table in [Table::Queues, Table::Messages, Table::Ready] {
            (0..20).for_each(|key| store.put(table, &[key], Bytes::from(vec![key; 200])));
        }
        store.commit(b"applied").unwrap();
        store.reader().release_memory().unwrap();
    }
    report("used, then hibernated", began);
    let began = Instant::now();
    drop(stores);
    report("closed", began);
    let mut again = Command::new(std::env::current_exe().unwrap());
    assert!(again.args(["idle_cost::", "--ignored", "--nocapture"]).env(REOPEN, root).status().unwrap().success());
}
