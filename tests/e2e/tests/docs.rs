//! Runs the `console` blocks in the documentation, with a new cluster for each page.
//!
//! A command starts with `$ `, continues after a trailing backslash, and runs in its own shell. The lines after it are
//! its expected standard output, in which repeated spaces are ignored. `...` matches any text within a line, or any
//! number of lines if it stands alone.
//!
//! A command must succeed, unless a line of its expected output starts with `error:`. In that case, the command must
//! exit with status 1, and its standard error is appended to its output. Use `sh` blocks for commands that cannot run
//! in a test.

use std::path::Path;
use std::process::{Output, Stdio};

use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster, binary};
use tempfile::TempDir;
use tokio::process::Command;

const WILDCARD: &str = "...";

/// A documented command and its expected output.
struct Example {
    line_number: usize,
    command: String,
    expected: String,
}

fn parse_examples(markdown: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    let mut in_console_block = false;
    for (index, line) in markdown.lines().map(str::trim).enumerate() {
        if let Some(language) = line.strip_prefix("```") {
            in_console_block = language == "console";
            continue;
        }
        if !in_console_block {
            continue;
        }
        if let Some(command) = line.strip_prefix("$ ") {
            examples.push(Example { line_number: index + 1, command: command.to_owned(), expected: String::new() });
            continue;
        }
        let example = examples.last_mut().expect("a console block must start with a command");
        if example.command.ends_with('\\') {
            example.command.pop();
            example.command.push_str(line);
        } else {
            example.expected.push_str(line);
            example.expected.push('\n');
        }
    }
    examples
}

fn output_matches(expected: &str, actual: &str) -> bool {
    lines_match(&normalized_lines(expected), &normalized_lines(actual))
}

fn normalized_lines(text: &str) -> Vec<String> {
    text.trim().lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

fn lines_match(patterns: &[String], lines: &[String]) -> bool {
    let Some((pattern, rest)) = patterns.split_first() else { return lines.is_empty() };
    if pattern.as_str() == WILDCARD {
        return (0..=lines.len()).any(|start| lines_match(rest, &lines[start..]));
    }
    lines.split_first().is_some_and(|(line, tail)| line_matches(pattern, line) && lines_match(rest, tail))
}

fn line_matches(pattern: &str, line: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once(WILDCARD) else { return pattern == line };
    let Some(tail) = line.strip_prefix(prefix) else { return false };
    (0..=tail.len()).filter_map(|start| tail.get(start..)).any(|suffix| line_matches(rest, suffix))
}

/// Runs a shell command in `directory`, which must contain the `dwell` binary.
async fn run(cluster: &TestCluster, directory: &Path, command: &str, variables: &[(&str, &str)]) -> Output {
    // Raise the CLI's timeout, because the default can be too short on a busy machine.
    let seconds = READY_TIMEOUT.as_secs();
    let script = format!("dwell() {{ command dwell --timeout {seconds}s \"$@\"; }}; {command}");
    let mut bash = Command::new("bash");
    bash.args(["-e", "-o", "pipefail", "-c", script.as_str()])
        .current_dir(directory)
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"DWELL_")))
        .env("PATH", format!("{}:{}", directory.display(), std::env::var("PATH").unwrap()))
        .env("DWELL_SERVER", cluster.client_addresses().join(","))
        .envs(variables.iter().copied())
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let result = tokio::time::timeout(READY_TIMEOUT * 3, bash.output()).await;
    result.unwrap_or_else(|_| panic!("`{command}` did not finish")).unwrap()
}

pub async fn check_page(page: &str) {
    check_page_with(page, &[]).await;
}

/// Runs a page's commands with additional environment variables.
pub async fn check_page_with(page: &str, variables: &[(&str, &str)]) {
    check_page_on(&TestCluster::start(&STEADY).await.unwrap(), page, variables).await;
}

/// Runs a page's commands against a cluster that the caller has configured.
pub async fn check_page_on(cluster: &TestCluster, page: &str, variables: &[(&str, &str)]) {
    let markdown = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page)).unwrap();
    let examples = parse_examples(&markdown);
    assert!(!examples.is_empty(), "{page} has no console examples");

    // Make the binary under test available as `dwell`, because its actual file name may differ.
    let directory = TempDir::new().unwrap();
    std::os::unix::fs::symlink(binary().unwrap().canonicalize().unwrap(), directory.path().join("dwell")).unwrap();

    for Example { line_number, command, expected } in examples {
        let output = run(cluster, directory.path(), &command, variables).await;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        let must_fail = expected.lines().any(|line| line.starts_with("error:"));
        let (code, actual) = if must_fail { (1, format!("{stdout}{stderr}")) } else { (0, stdout.to_string()) };
        assert!(
            output.status.code() == Some(code) && output_matches(&expected, &actual),
            "{page}:{line_number}: {command}\nexpected (exit status: {code}):\n{expected}got ({}):\n{stdout}{stderr}",
            output.status
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readme_examples_work() {
    check_page("README.md").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn getting_started_examples_work() {
    check_page("docs/getting-started.md").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_timeouts_examples_work() {
    check_page("docs/guides/order-timeouts.md").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_examples_work() {
    check_page("docs/guides/retries.md").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_examples_work() {
    check_page("docs/guides/jobs.md").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cron_examples_work() {
    check_page("docs/guides/cron.md").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn business_time_examples_work() {
    check_page("docs/guides/business-time.md").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_examples_work() {
    check_page("docs/concepts/partitions.md").await;
}

#[test]
fn output_must_match_except_for_wildcards_and_spacing() {
    assert!(output_matches("q/... recalled", "q/17   recalled\n"));
    assert!(output_matches("first\n...\nlast\n...", "first\nsecond\nthird\nlast"));
    assert!(!output_matches("... tea", "1 tea (retry 1)"));
    assert!(!output_matches("... tea", "1 coffee\n2 tea"));
    assert!(!output_matches("created", "created\nwarning"));
    assert!(!output_matches("...\ncreated", ""));
}
