//! Checks that the binary accepts the variables, settings and command lines in `deploy/`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::{CommandFactory as _, Parser as _};
use dwell_server::Config;

use crate::arguments::password::PASSWORD_VARIABLE;
use crate::cli::Arguments;

const BINARY: &str = "/usr/local/bin/dwell";

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(deploy().join(path)).unwrap()
}

/// Recursively collects the paths and contents of all text files in a directory.
fn files(directory: &Path, found: &mut Vec<(PathBuf, String)>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files(&path, found);
        } else if let Ok(text) = std::fs::read_to_string(&path) {
            found.push((path, text));
        }
    }
}

fn settings() -> BTreeSet<String> {
    let config = serde_json::to_value(Config::default()).unwrap();
    config.as_object().unwrap().keys().cloned().collect()
}

fn variables() -> BTreeSet<String> {
    let mut known: BTreeSet<String> = settings().iter().map(|key| format!("DWELL_{}", key.to_uppercase())).collect();
    // Add the environment variable for the password explicitly, because it has no corresponding flag.
    known.insert(PASSWORD_VARIABLE.to_owned());
    let mut commands = vec![Arguments::command()];
    while let Some(command) = commands.pop() {
        let environment = command.get_arguments().filter_map(|argument| argument.get_env());
        known.extend(environment.map(|name| name.to_string_lossy().into_owned()));
        commands.extend(command.get_subcommands().cloned());
    }
    known
}

/// Returns the uppercase identifiers in `text` that start with `prefix`.
fn words<'a>(text: &'a str, prefix: &str) -> BTreeSet<&'a str> {
    let is_part = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    text.split(|c: char| !is_part(c)).filter(|word| word.starts_with(prefix) && word.len() > prefix.len()).collect()
}

#[test]
fn deployment_files_use_only_known_variables() {
    let mut found = Vec::new();
    let known = variables();
    files(&deploy(), &mut found);
    let mut checked = 0;
    for (path, text) in found {
        for name in words(&text, "DWELL_") {
            assert!(known.contains(name), "{}: {name} is not read by the binary", path.display());
            checked += 1;
        }
    }
    assert!(checked > 10, "only {checked} variables were found");
}

#[test]
fn settings_that_the_chart_writes_are_known() {
    let known = settings();
    let template = read("helm/dwell/templates/_config.tpl");
    let written: BTreeSet<&str> =
        template.split("set $settings \"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(written.contains("node_authentication"), "{written:?}");
    let unknown: BTreeSet<&str> = written.into_iter().filter(|key| !known.contains(*key)).collect();
    assert_eq!(unknown, BTreeSet::new());
}

/// Asserts that `line` parses as a valid command line. `line` excludes the program name.
fn check_line(line: &[String]) {
    let line: Vec<String> = line.iter().map(|word| word.replace("$(POD_NAME)", "dwell-0")).collect();
    let parsed = Arguments::try_parse_from(std::iter::once("dwell".to_owned()).chain(line.iter().cloned()));
    if let Err(error) = parsed {
        panic!("dwell {}: {error}", line.join(" "));
    }
}

/// Returns the items of the YAML list under each occurrence of `key`.
fn lists(text: &str, key: &str) -> Vec<Vec<String>> {
    let mut lists = Vec::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        if line.trim() == key {
            let mut list = Vec::new();
            while let Some(item) = lines.next_if(|next| next.trim().starts_with("- ")) {
                list.push(item.trim()[2..].trim_matches('"').to_owned());
            }
            lists.push(list);
        }
    }
    lists
}

/// Returns the arguments that follow the binary's path in each inline YAML list.
fn inline_lists(text: &str) -> impl Iterator<Item = Vec<String>> {
    text.lines().filter_map(|line| {
        let (_, rest) = line.split_once(&format!("{BINARY}, "))?;
        let inside = rest.split(']').next()?;
        Some(inside.split(", ").map(|word| word.trim_matches('"').to_owned()).collect())
    })
}

#[test]
fn deployment_command_lines_parse() {
    let compose = read("compose.yaml");
    let manifests = read("kubernetes/dwell.yaml");
    let nodes = lists(&compose, "command:");
    assert_eq!(nodes.len(), 3);
    let pods = lists(&manifests, "args:");
    assert_eq!(pods.len(), 1);
    // The hook reads its pod's name from the container's environment, which this process lacks.
    assert!(manifests.contains("- name: POD_NAME"));
    let pod_name = ["--pod-name=dwell-0".to_owned()];
    let pre_stop = lists(&manifests, "command:").into_iter().map(|command| [&command[1..], &pod_name].concat());
    let hooks: Vec<Vec<String>> = inline_lists(&compose).chain(pre_stop).collect();
    assert_eq!(hooks.len(), 2, "expected a health check and a preStop hook: {hooks:?}");
    nodes.iter().chain(&pods).chain(&hooks).for_each(|line| check_line(line));
}

#[test]
fn the_charts_jobs_use_only_known_options() {
    let root = Arguments::command();
    for (template, family, names) in [
        ("prepare-job.yaml", "pod", ["prepare"].as_slice()),
        ("_repository.tpl", "pod", ["run"].as_slice()),
        ("backup-cronjob.yaml", "backup", ["create", "prune"].as_slice()),
    ] {
        let family = root.find_subcommand(family).unwrap();
        let commands = names.iter().map(|name| family.find_subcommand(name).unwrap()).chain([family]);
        let known: BTreeSet<&str> =
            commands.flat_map(clap::Command::get_arguments).filter_map(clap::Arg::get_long).collect();
        let text = read(&format!("helm/dwell/templates/{template}"));
        let used: BTreeSet<&str> = text.split("--").skip(1).filter_map(|rest| rest.split(['=', '\n']).next()).collect();
        assert!(!used.is_empty() && used.is_subset(&known), "{template}: {used:?}");
    }
}
