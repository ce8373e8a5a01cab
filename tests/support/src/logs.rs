//! Checks that a healthy cluster logs no warnings, errors or debug formatting.

use dwell_local_cluster::{LocalCluster, LocalNode};

/// Warnings about the host that runs the tests. They are correct, and a test can do nothing about them.
const HOST_WARNINGS: [&str; 2] = ["low open file limit", "`cluster_id_file` and `data_dir` are both on the volume"];

/// The length of each node's log at some point in time.
pub struct LogMark(Vec<usize>);

impl LogMark {
    /// Marks the current end of each node's log.
    pub fn now(cluster: &LocalCluster) -> LogMark {
        LogMark(cluster.nodes().iter().map(|node| read(node).lines().count()).collect())
    }
}

/// Asserts that no node has logged a warning, an error or debug formatting.
pub fn assert_clean_logs(cluster: &LocalCluster) {
    assert_clean_logs_since(cluster, &LogMark(vec![0; cluster.nodes().len()]));
}

/// Asserts that no node has logged a warning or an error since `mark`, or debug formatting at any time.
pub fn assert_clean_logs_since(cluster: &LocalCluster, mark: &LogMark) {
    for (node, start) in cluster.nodes().iter().zip(&mark.0) {
        let log = read(node);
        assert!(log.lines().any(|line| level(line) == Some("INFO")), "unrecognized log format:\n{log}");

        let lines = unclean_lines(&log, *start);
        assert!(lines.is_empty(), "node {} logged:\n{}", node.id(), lines.join("\n"));
    }
}

fn read(node: &LocalNode) -> String {
    std::fs::read_to_string(node.log_path()).expect("a node should have a log")
}

/// Returns the lines with debug formatting, and the warnings and errors that follow the first `start` lines.
fn unclean_lines(log: &str, start: usize) -> Vec<&str> {
    let is_unclean = |index: usize, line: &str| match level(line) {
        Some("INFO") => has_debug_formatting(line),
        Some("WARN" | "ERROR") => {
            let is_about_host = HOST_WARNINGS.iter().any(|warning| line.contains(warning));
            has_debug_formatting(line) || (index >= start && !is_about_host)
        }
        _ => false,
    };
    log.lines().enumerate().filter(|(index, line)| is_unclean(*index, line)).map(|(_, line)| line).collect()
}

/// Returns the word that follows the timestamp.
fn level(line: &str) -> Option<&str> {
    line.split_whitespace().nth(1)
}

/// Returns whether `line` has a struct, a variant with fields, `None` or a collection.
fn has_debug_formatting(line: &str) -> bool {
    let ends_with_type = |text: &str| {
        let word = text.rsplit(|character: char| !character.is_alphanumeric()).next().unwrap_or_default();
        word.starts_with(char::is_uppercase)
    };
    let has_fields =
        line.match_indices('(').chain(line.match_indices(" { ")).any(|(at, _)| ends_with_type(&line[..at]));

    let mut values = line.split_whitespace().filter_map(|word| word.split_once('=')).map(|(_, value)| value);
    // An IPv6 address also starts with a bracket.
    has_fields || values.any(|value| value == "None" || (value.starts_with(['[', '{']) && !value.contains("]:")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_clean(entry: &str, start: usize) -> bool {
        unclean_lines(&format!("2027-01-06T05:54:08.189617Z {entry}\n"), start).is_empty()
    }

    #[test]
    fn warnings_and_errors_are_detected_after_the_mark() {
        for entry in [" WARN dwell_server: slow", "ERROR openraft::raft: failed to send response to user tx"] {
            assert!(!is_clean(entry, 0), "{entry}");
            assert!(is_clean(entry, 1), "{entry}");
        }
    }

    #[test]
    fn debug_formatting_is_detected_anywhere() {
        for value in ["Announcement { zone: 1 }", "Some(3)", "None", "Snapshot(a, 2 files)", "[1, 2]", "{1: 2}"] {
            assert!(!is_clean(&format!(" INFO dwell_server: changed value={value}"), 1), "{value}");
        }
    }

    #[test]
    fn plain_lines_are_clean() {
        assert!(is_clean(" INFO replica{group_id=2}: dwell_server: started (again) address=[::1]:7700", 0));
        assert!(is_clean(r#" INFO dwell::audit: {"operation":"DeclareQueue","queues":["a"]}"#, 0));
        assert!(is_clean("DEBUG dwell_server: changed value=Some(3)", 0));
    }
}
