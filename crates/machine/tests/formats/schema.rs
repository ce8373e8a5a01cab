//! Tests that read the definitions of the stored types, to cover what the scenarios omit.

use std::collections::BTreeSet;
use std::path::Path;

use dwell_machine::Batch;
use dwell_test_support::{golden, stores};
use regex::Regex;

#[test]
fn every_command_has_a_golden_entry() {
    let mut covered = BTreeSet::new();
    for command in golden::all_entries().into_iter().flat_map(|entry| Batch::decode(entry).unwrap().1) {
        let mut encoded: Vec<u8> = Vec::new();
        command.encode(&mut encoded);
        covered.insert(prost::encoding::decode_key(&mut encoded.as_slice()).unwrap().0);
    }
    for attribute in include_str!("../../src/command/kind.rs").split("tag = \"").skip(1) {
        let tag: u32 = attribute.split_once('"').unwrap().0.parse().unwrap();
        assert!(covered.contains(&tag), "no scenario has the command with tag {tag}");
    }
}

/// Protobuf omits default values, so a scenario pins only the fields that it sets. The stored types have no `.proto`
/// files for `buf breaking` to check.
#[test]
fn field_numbers_and_enum_values_match_the_recorded_file() {
    let types = Regex::new(r"(?s)(?:struct|enum) (\w+) \{\n(.*?)\n\}").unwrap();
    let members = Regex::new(r"#\[prost\((.*)\)\]\s+(?:pub\S* )?(\w+)|\n    (\w+) = (\d+),").unwrap();
    let mut lines: BTreeSet<String> = BTreeSet::new();
    for sources in ["src", "../backup/src", "../consensus/src", "../storage/src"] {
        for file in stores::file_contents(&Path::new(env!("CARGO_MANIFEST_DIR")).join(sources)).into_values() {
            let source = String::from_utf8_lossy(&file);
            for definition in types.captures_iter(&source) {
                for member in members.captures_iter(&definition[2]) {
                    let mut line = format!("{}.", &definition[1]);
                    member.expand("$2$3: $1$4\n", &mut line);
                    lines.insert(line);
                }
            }
        }
    }
    let recorded = golden::read_or_record("fields.txt", || lines.iter().cloned().collect());
    let recorded: BTreeSet<String> = recorded.split_inclusive('\n').map(str::to_owned).collect();
    let removed: Vec<&String> = recorded.difference(&lines).collect();
    assert!(removed.is_empty(), "released fields must keep their numbers and types: {removed:#?}");
    let added: Vec<&String> = lines.difference(&recorded).collect();
    assert!(added.is_empty(), "set new fields only in `NEXT_FORMAT`, and add them to fields.txt: {added:#?}");
}
