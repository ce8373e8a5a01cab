//! What takes the nodes' disks.

use comfy_table::Table;
use dwell_client::DiskSpace;
use serde_json::{Value, json};

use crate::output::{self, bytes_text};

/// A row for each node.
pub fn table<'a>(nodes: impl Iterator<Item = (u64, &'a DiskSpace)>) -> Table {
    let mut table = output::table(&["node", "disk free", "log", "state", "only in snapshots", "damaged"]);
    for (id, disk) in nodes {
        let DiskSpace { free_bytes, log_bytes, state_bytes, snapshot_bytes, damaged_bytes } = *disk;
        let parts = [free_bytes, log_bytes, state_bytes, snapshot_bytes, damaged_bytes];
        table.add_row(std::iter::once(id.to_string()).chain(parts.map(bytes_text)));
    }
    table
}

pub fn to_json(disk: &DiskSpace) -> Value {
    json!({
        "free_bytes": disk.free_bytes,
        "log_bytes": disk.log_bytes,
        "state_bytes": disk.state_bytes,
        "snapshot_bytes": disk.snapshot_bytes,
        "damaged_bytes": disk.damaged_bytes,
    })
}
