//! The layout of `dwell --help`, which groups the commands by task.

use clap::Command;

use crate::arguments::GLOBAL_HEADING;

/// Each heading with its commands.
const GROUPS: &[(&str, &[&str])] = &[
    ("Publish and consume", &["publish", "consume", "schedule", "calendar"]),
    ("Find and inspect messages", &["list", "get", "errors", "timeline"]),
    ("Change messages", &["recall", "reschedule", "retry", "move"]),
    ("Configure", &["apply", "queue", "exchange", "policy", "namespace", "user"]),
    ("Run a cluster", &["dev", "server", "status", "cluster"]),
    ("Copy data", &["backup", "export", "import"]),
];

/// The hidden commands that people run. The others are for deployments, packages and test fixtures.
const TOOLS: &str = "\
Specialized commands: expire, outbox (PostgreSQL relay), amqp (gateway), bench, completion, version.
Run `dwell help COMMAND` for details.";

/// Returns the help template of `root`. It is needed because clap lists all subcommands under one heading.
pub fn template(root: &Command) -> String {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let width = GROUPS.iter().flat_map(|(_, names)| names.iter()).map(|name| name.len()).max().unwrap_or(0);

    let mut lines = vec!["{about}\n\n{usage-heading} {usage}".to_owned()];
    for (heading, names) in GROUPS {
        lines.push(format!("\n{header}{heading}:{header:#}"));
        for command in names.iter().filter_map(|name| root.find_subcommand(*name)) {
            let name = command.get_name();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            lines.push(format!("  {literal}{name:<width$}{literal:#}  {about}"));
        }
    }

    lines.push(format!("\n{TOOLS}{{after-help}}"));
    lines.push(format!("\n{header}{GLOBAL_HEADING}:{header:#}\n{{options}}"));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Arguments;

    #[test]
    fn at_most_25_commands_are_visible_and_each_is_in_one_group() {
        let root = Arguments::command();
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let visible: Vec<&str> = visible.map(Command::get_name).collect();
        let grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();

        assert_eq!(grouped, visible);
        assert!(visible.len() <= 25, "{visible:?}");
        assert_eq!(visible[0], "publish");
    }
}
