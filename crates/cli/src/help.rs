//! Help that shows of a command what it takes itself.

use clap::{Command, CommandFactory as _};

use crate::arguments::{Arguments, GLOBAL_HEADING};

/// In place of the options that every command takes.
const ELSEWHERE: &str =
    "Options of every command (--server, --namespace, --output, --timeout, those of login and TLS): dwell --help";

/// The command line. The help of each command ends with its own options: those of every command stand in `dwell --help`.
pub fn command_line() -> Command {
    let mut line = Arguments::command();
    // From here on each command has the options of every command.
    line.build();
    line.mut_subcommands(shortened)
}

fn shortened(command: Command) -> Command {
    if command.get_name() == "help" {
        return command;
    }
    let command = command.mut_args(|argument| {
        let is_common = argument.get_help_heading() == Some(GLOBAL_HEADING);
        if is_common { argument.hide(true) } else { argument }
    });
    let with_own = |own: Option<String>| own.map_or(ELSEWHERE.to_owned(), |own| format!("{own}\n\n{ELSEWHERE}"));
    let short = with_own(command.get_after_help().map(ToString::to_string));
    let long = with_own(command.get_after_long_help().or(command.get_after_help()).map(ToString::to_string));
    command.after_help(short).after_long_help(long).mut_subcommands(shortened)
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;
    use crate::arguments::Output;

    fn help(line: &str) -> String {
        let words = std::iter::once("dwell").chain(line.split_whitespace());
        command_line().try_get_matches_from(words).unwrap_err().to_string()
    }

    #[test]
    fn the_help_of_a_command_ends_with_its_own_options_and_says_where_the_common_ones_are() {
        for line in ["queue declare --help", "publish --help", "publish -h", "schedule preview --help"] {
            let text = help(line);
            assert!(!text.contains("--tls-ca"), "{line}: {text}");
            assert!(text.trim_end().ends_with(ELSEWHERE), "{line}: {text}");
        }
        assert!(help("schedule declare --help").contains("MON-FRI"), "its own last words stay");
        for common in ["--server", "--output", "--timeout", "--user", "--tls-ca"] {
            assert!(help("--help").contains(common), "{common}");
        }
    }

    #[test]
    fn the_common_options_are_taken_where_they_are_not_shown() {
        let matches = command_line().try_get_matches_from(["dwell", "queue", "list", "--output", "json"]).unwrap();
        assert_eq!(Arguments::from_arg_matches(&matches).unwrap().global.output, Output::Json);
    }
}
