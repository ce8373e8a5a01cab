//! The capability table in `sdks/README.md`, which decides the scenarios that the Rust client skips.

use std::collections::BTreeSet;
use std::path::Path;

use super::scenario::scenarios;

/// The content of a cell for a capability that the client lacks.
const ABSENT: &str = "No";
/// The start of the target of a link to a scenario file.
const SCENARIO_LINK: &str = "](conformance/scenarios/";

/// A row of the table.
struct Capability {
    name: String,
    is_in_all_sdks: bool,
    is_in_rust: bool,
    /// The names of the scenario files that test the capability.
    files: Vec<String>,
}

/// Returns the names of the scenario files for the capabilities that the Rust client lacks.
pub fn files_skipped_in_rust() -> BTreeSet<String> {
    let absent = capabilities().into_iter().filter(|capability| !capability.is_in_rust);
    absent.flat_map(|capability| capability.files).collect()
}

/// Returns the rows that link to scenarios.
fn capabilities() -> Vec<Capability> {
    let readme = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md")).unwrap();
    readme.lines().filter(|line| line.starts_with('|') && line.contains(SCENARIO_LINK)).map(parse_row).collect()
}

fn parse_row(row: &str) -> Capability {
    let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
    let [name, python, go, typescript, rust, tests] = cells[..] else { panic!("the row must have 6 cells: {row}") };

    let links = tests.split(SCENARIO_LINK).skip(1);
    Capability {
        name: name.to_owned(),
        is_in_all_sdks: ![python, go, typescript].contains(&ABSENT),
        is_in_rust: rust != ABSENT,
        files: links.map(|link| link.split_once(')').unwrap().0.to_owned()).collect(),
    }
}

#[test]
fn the_table_lists_every_scenario_file_once() {
    let mut listed: Vec<String> = capabilities().into_iter().flat_map(|capability| capability.files).collect();
    listed.sort();

    let mut existing: Vec<String> = scenarios().into_iter().map(|(file, _)| file).collect();
    existing.dedup();

    assert_eq!(listed, existing, "update the capability table in sdks/README.md");
}

#[test]
fn only_the_rust_client_lacks_a_capability() {
    for capability in capabilities() {
        assert!(capability.is_in_all_sdks, "every SDK runs the scenarios for `{}`", capability.name);
    }
}
