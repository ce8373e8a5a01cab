//! Customizes the help text: groups the commands, adds examples, and omits global options from subcommand help.

mod examples;
mod groups;
#[cfg(test)]
mod reference;

use clap::{Arg, Command, CommandFactory as _};

use crate::arguments::GLOBAL_HEADING;
use crate::cli::Arguments;

/// The hint shown in place of the global options in a subcommand's help text.
const GLOBAL_OPTIONS_HINT: &str =
    "Run `dwell --help` for global options (--server, --namespace, --output, authentication and TLS).";

/// The number of examples that `-h` shows for a command without subcommands.
const SHORT_EXAMPLES_MAX: usize = 3;

/// Builds the command tree with its complete help text. Only `dwell --help` lists the global options.
pub fn command_line() -> Command {
    let mut line = Arguments::command();
    // `build` propagates the global options to all subcommands.
    line.build();

    let template = groups::template(&line);
    add_examples(line.help_template(template), "dwell").mut_subcommands(hide_global_options)
}

/// Adds an "Examples" section to the command at `path`, such as `dwell queue`, and to all its subcommands.
fn add_examples(command: Command, path: &str) -> Command {
    if command.get_name() == "help" {
        return command;
    }

    let mut examples: Vec<String> =
        examples::select(&command, path).iter().map(|(purpose, line)| format!("  # {purpose}\n  {line}")).collect();
    let long = format!("Examples:\n{}", examples.join("\n\n"));

    if !command.has_subcommands() {
        examples.truncate(SHORT_EXAMPLES_MAX);
    }
    let mut short = format!("Examples:\n{}", examples.join("\n\n"));
    if command.get_arguments().any(Arg::is_hide_short_help_set) {
        short = format!("These are the common options. Run `{path} --help` for all of them.\n\n{short}");
    }

    append_section(command, &short, &long).mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        add_examples(subcommand, &path)
    })
}

fn hide_global_options(command: Command) -> Command {
    if command.get_name() == "help" {
        return command;
    }
    let command = command.mut_args(|argument| {
        let is_common = argument.get_help_heading() == Some(GLOBAL_HEADING);
        if is_common { argument.hide(true) } else { argument }
    });
    append_section(command, GLOBAL_OPTIONS_HINT, GLOBAL_OPTIONS_HINT).mut_subcommands(hide_global_options)
}

/// Appends one section to the short help, and another to the long help.
fn append_section(command: Command, short: &str, long: &str) -> Command {
    let join = |own: Option<String>, section: &str| own.map_or(section.to_owned(), |own| format!("{own}\n\n{section}"));
    let short = join(command.get_after_help().map(ToString::to_string), short);
    let long = join(command.get_after_long_help().or(command.get_after_help()).map(ToString::to_string), long);
    command.after_help(short).after_long_help(long)
}

/// Recursively lists `command` and its subcommands, including hidden ones. Each command is paired with its full path.
#[cfg(test)]
fn all_commands(command: &Command, path: &str) -> Vec<(String, Command)> {
    let mut commands = vec![(path.to_owned(), command.clone())];
    for child in command.get_subcommands().filter(|child| child.get_name() != "help") {
        commands.extend(all_commands(child, &format!("{path} {}", child.get_name())));
    }
    commands
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;
    use crate::output::OutputFormat;

    fn help(line: &str) -> String {
        let words = std::iter::once("dwell").chain(line.split_whitespace());
        command_line().try_get_matches_from(words).unwrap_err().to_string()
    }

    #[test]
    fn subcommand_help_points_to_the_global_options() {
        for line in ["queue declare --help", "publish --help", "publish -h", "schedule preview --help"] {
            let text = help(line);
            assert!(!text.contains("--tls-ca"), "{line}: {text}");
            assert!(text.trim_end().ends_with(GLOBAL_OPTIONS_HINT), "{line}: {text}");
        }
        assert!(help("schedule declare --help").contains("MON-FRI"), "the cron syntax should still be shown");
        for common in ["--server", "--output", "--timeout", "--user", "--tls-ca"] {
            assert!(help("--help").contains(common), "{common}");
        }
    }

    #[test]
    fn the_top_level_help_leads_to_the_common_tasks() {
        let text = help("--help");
        for (command, words) in
            [("recall", "customer"), ("get", "why it failed"), ("retry", "again"), ("timeline", "tomorrow")]
        {
            let row = text.lines().find(|line| line.starts_with(&format!("  {command} ")));
            assert!(row.is_some_and(|row| row.contains(words)), "{command}: {text}");
            assert!(text.contains(&format!("\n  dwell {command} ")), "`{command}` has no example: {text}");
        }

        assert!(!text.contains("test-server"), "{text}");
        assert!(help("test-server --help").contains("manual clock"));
    }

    #[test]
    fn the_short_help_of_queue_declare_fits_a_screen() {
        let text = help("queue declare -h");
        assert!(text.lines().count() <= 40 && text.lines().all(|line| line.len() <= 100), "{text}");
        assert!(text.contains("--dead-letter-queue") && text.contains("`dwell queue declare --help`"), "{text}");
    }

    #[test]
    fn the_options_of_rabbitmq_have_the_last_section_of_the_long_help() {
        let text = help("queue declare --help");
        let (native, rabbitmq) = text.split_once("\nRabbitMQ compatibility:\n").unwrap();
        let lists = |section: &str, flag: &str| section.lines().any(|line| line.trim_start().starts_with(flag));

        for flag in [
            "--idle-discards",
            "--limits-ready",
            "--ready-bytes-max",
            "--auto-delete",
            "--dead-letter-strategy",
            "--dead-letter-exchange",
        ] {
            assert!(lists(rabbitmq, flag), "{flag}");
        }
        for flag in ["--dead-letter-queue", "--messages-max", "--history", "--push-url"] {
            assert!(lists(native, flag), "{flag}");
        }
    }

    #[test]
    fn every_command_shows_examples() {
        for (path, mut command) in all_commands(&command_line(), "dwell") {
            for text in [command.render_help().to_string(), command.render_long_help().to_string()] {
                assert!(text.contains("Examples:\n  # "), "add an example for `{path}` to help/examples.rs");
            }
        }
    }

    #[test]
    fn every_example_parses() {
        let command = command_line();
        for (_, line) in examples::OVERVIEW.iter().chain(examples::EXAMPLES) {
            // The shell expands `~`, and does not pass pipes and redirections to `dwell`.
            let line = line.replace(" ~/", " /home/ann/");
            let words =
                shlex::split(&line).unwrap().into_iter().take_while(|word| !matches!(word.as_str(), "|" | "<" | ">"));
            let matches = command.clone().try_get_matches_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
            Arguments::from_arg_matches(&matches).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn hidden_global_options_are_accepted() {
        let matches = command_line().try_get_matches_from(["dwell", "queue", "list", "--output", "json"]).unwrap();
        assert_eq!(Arguments::from_arg_matches(&matches).unwrap().global.output, OutputFormat::Json);
    }

    #[test]
    fn a_natural_guess_works_in_every_command() {
        for (path, command) in all_commands(&command_line(), "dwell") {
            assert!(command.get_name() != "list" || command.get_all_aliases().any(|alias| alias == "ls"), "{path}");
            for (name, guess) in [("message-id", "id"), ("due-at", "at")] {
                for option in command.get_arguments().filter(|option| option.get_long() == Some(name)) {
                    assert_eq!(option.get_all_aliases(), Some(vec![guess]), "{path}");
                }
            }
        }
    }

    #[test]
    fn every_destructive_command_takes_yes() {
        let verbs = [
            "delete",
            "remove",
            "unbind",
            "purge",
            "prune",
            "clear-permissions",
            "recall",
            "expire",
            "reschedule",
            "salvage",
        ];
        for (path, command) in all_commands(&command_line(), "dwell") {
            let takes_yes = command.get_arguments().any(|option| option.get_long() == Some("yes"));
            assert!(takes_yes || !verbs.contains(&command.get_name()), "{path}");
        }
    }
}
