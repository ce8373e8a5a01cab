//! Checks that every rule in `docs/reference/semantics.md` refers to tests, and that those tests exist.

use std::collections::BTreeSet;
use std::path::Path;

/// Collects the names of all functions and transcripts under `directory`.
fn names_below(directory: &Path, names: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let is = |extension: &str| path.extension().is_some_and(|found| found == extension);
        if path.is_dir() {
            names_below(&path, names);
        } else if is("rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            names.extend(text.match_indices("fn ").filter_map(|(at, _)| {
                let name = text[at + 3..].split(|letter: char| !letter.is_alphanumeric() && letter != '_').next()?;
                Some(name.to_owned())
            }));
        } else if is("txt") {
            names.insert(path.file_stem().unwrap().to_string_lossy().into_owned());
        }
    }
}

/// Splits a Markdown document into rules. A rule is a list item that starts with a bold label and contains no blank
/// line.
fn rules(text: &str) -> Vec<&str> {
    text.split("\n- **").skip(1).map(|rule| rule.split("\n\n").next().unwrap()).collect()
}

fn text() -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    std::fs::read_to_string(root.join("docs/reference/semantics.md")).unwrap()
}

#[test]
fn rule_labels_are_unique() {
    let text = text();
    let mut numbers = BTreeSet::new();
    for rule in rules(&text) {
        let (number, _) = rule.split_once("**").unwrap();
        assert!(numbers.insert(number), "duplicate rule label {number}");
    }
}

#[test]
fn every_rule_names_tests_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut names = BTreeSet::new();
    for directory in ["crates", "tests"] {
        names_below(&root.join(directory), &mut names);
    }
    let text = text();
    let rules = rules(&text);
    assert!(rules.len() > 50, "only {} rules were found", rules.len());
    for rule in rules {
        let last = rule.lines().last().unwrap().trim();
        let is_list = last.starts_with('`') && last.ends_with('`');
        assert!(is_list, "the last line of a rule must list its tests: {rule}");
        for name in last.split(", ").map(|name| name.trim_matches('`')) {
            assert!(names.contains(name), "unknown test or transcript `{name}` in rule {rule}");
        }
    }
}
