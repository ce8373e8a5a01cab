//! Generates `docs/reference/cli.md` from the command tree.
//!
//! The page is built from the argument definitions rather than the rendered help, which can depend on environment
//! variables and the terminal width.

use clap::{Arg, Command, CommandFactory as _};

use super::{all_commands, examples};
use crate::arguments::GLOBAL_HEADING;
use crate::cli::Arguments;

const INTRODUCTION: &str = "\
# Command-line reference

The `dwell` binary contains both the server and the client commands. Run `dwell COMMAND --help` to read this reference
in a terminal. `dwell --help` does not list the specialized commands at the end of the table below.

A `DURATION` has a unit, as in `250ms`, `5s`, `1h30m` or `7d`.

A `TIME` has one of these forms:

| Example | Time zone |
|---|---|
| `2030-01-01T08:00:00Z`, `2030-01-01T09:00+01:00` | The given offset |
| `'2030-01-01 09:00 Europe/Berlin'`, `'2030-01-01T09:00[Europe/Berlin]'` | The given zone, by built-in rules |
| `'2030-01-01 09:00'`, `2030-01-01` (midnight) | `--time-zone`, or else this machine's zone, with a notice |
| `1893484800000` | None: milliseconds since the Unix epoch |

A local time that daylight saving time skips or repeats is refused, and the error shows two offsets to choose from.

If standard input and standard error are a terminal, a destructive command says what will be lost and asks for
confirmation, unless you pass `--yes`. Elsewhere it does not ask. `recall`, `expire` and `reschedule` ask only with
`--all` or a filter.";

#[test]
fn the_cli_reference_is_up_to_date() {
    let mut root = Arguments::command();
    root.build();
    let global: Vec<String> = root.get_arguments().filter(|argument| is_global(argument)).map(list_item).collect();
    let mut blocks = vec![
        INTRODUCTION.to_owned(),
        subcommand_table(&root, "dwell"),
        format!("## {GLOBAL_HEADING}"),
        global.join("\n"),
    ];
    for (path, command) in all_commands(&root, "dwell").into_iter().skip(1) {
        blocks.extend(section(command, &path));
    }
    dwell_test_support::docs::assert_generated("reference/cli.md", &blocks.join("\n\n"));
}

fn is_global(argument: &Arg) -> bool {
    argument.get_help_heading() == Some(GLOBAL_HEADING)
}

/// Returns the Markdown blocks that document one command.
fn section(mut command: Command, path: &str) -> Vec<String> {
    let usage = command.render_usage().to_string();
    let about = command.get_long_about().or(command.get_about()).expect("every command should have a description");
    let mut blocks = vec![
        format!("{} {path}", "#".repeat(path.split(' ').count())),
        sentences(&about.to_string()).join("\n\n"),
        format!("```text\n{}\n```", usage.trim_start_matches("Usage: ")),
    ];
    blocks.extend(command.get_visible_aliases().map(|alias| format!("Alias: `{alias}`")));
    let mut arguments: Vec<&Arg> = command.get_arguments().collect();
    arguments.retain(|argument| !argument.is_hide_set() && !is_global(argument) && argument.get_long() != Some("help"));
    arguments.sort_by_key(|argument| !argument.is_positional());
    if !arguments.is_empty() {
        blocks.push(arguments.into_iter().map(list_item).collect::<Vec<_>>().join("\n"));
    }
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        blocks.push(format!("```text\n{notes}\n```"));
    }
    if command.has_subcommands() {
        blocks.push(subcommand_table(&command, path));
    }
    if !command.is_subcommand_required_set() {
        let examples: Vec<String> =
            examples::select(&command, path).iter().map(|(purpose, line)| format!("# {purpose}\n{line}")).collect();
        blocks.push(format!("Examples:\n\n```sh\n{}\n```", examples.join("\n\n")));
    }
    blocks
}

fn subcommand_table(command: &Command, path: &str) -> String {
    let mut rows = vec!["| Command | Description |\n|---|---|".to_owned()];
    for child in command.get_subcommands().filter(|child| child.get_name() != "help") {
        let path = format!("{path} {}", child.get_name());
        let about = child.get_about().expect("every command should have a description");
        rows.push(format!("| [`{path}`](#{}) | {about} |", path.replace(' ', "-")));
    }
    rows.join("\n")
}

/// Formats an argument with its default, environment variable and possible values.
fn list_item(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help()).unwrap_or_else(|| panic!("{argument} has no help"));
    let mut parts = sentences(&help.to_string());
    if argument.get_action().takes_values() && !argument.is_hide_default_value_set() {
        parts.extend(
            argument.get_default_values().iter().map(|value| format!("Default: `{}`.", value.to_string_lossy())),
        );
    }
    parts.extend(argument.get_env().map(|name| format!("Environment variable: `{}`.", name.to_string_lossy())));
    parts.extend(argument.get_short().map(|short| format!("Short form: `-{short}`.")));
    parts.extend(argument.get_visible_aliases().into_iter().flatten().map(|alias| format!("Alias: `--{alias}`.")));
    let mut lines = vec![format!("- `{argument}`: {}", parts.join(" "))];
    for value in argument.get_possible_values() {
        // Boolean options already show their values in the placeholder.
        if !argument.is_hide_possible_values_set()
            && !value.is_hide_set()
            && !matches!(value.get_name(), "true" | "false")
        {
            let help = value.get_help().map(|help| format!(": {help}")).unwrap_or_default();
            lines.push(format!("  - `{}`{help}", value.get_name()));
        }
    }
    lines.join("\n")
}

/// Splits help text into paragraphs, and ends each one with a period.
fn sentences(text: &str) -> Vec<String> {
    text.split("\n\n").map(|paragraph| format!("{}.", quote_flags(paragraph.trim_end_matches('.')))).collect()
}

/// Wraps unquoted flags in backticks, so that Markdown renderers do not turn their hyphens into dashes.
fn quote_flags(text: &str) -> String {
    let mut in_code = false;
    let mut words = Vec::new();
    for word in text.split(' ') {
        if word.starts_with("--") && !in_code {
            let flag = word.trim_end_matches(|c: char| c.is_ascii_punctuation());
            words.push(format!("`{flag}`{}", &word[flag.len()..]));
        } else {
            in_code ^= word.matches('`').count() == 1;
            words.push(word.to_owned());
        }
    }
    words.join(" ")
}
