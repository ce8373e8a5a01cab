//! Defines the top-level command line and dispatches to the subcommands.

use clap::{Parser, Subcommand};
use futures::future::LocalBoxFuture;

use crate::arguments::{GlobalArguments, settle};
use crate::commands::{
    amqp, apply, backup, bench, calendar, cluster, completion, consume, dev, error_groups, exchange, get, import, list,
    man, mutate, namespace, outbox, pod, policy, publish, queue, schedule, server, test_server, timeline, transfer,
    user, version,
};
use crate::process::logging::{self, LogFormat};

/// A replicated message broker for delayed, scheduled and recallable messages
#[derive(Debug, Parser)]
#[command(name = "dwell", version = version::VERSION.as_str(), max_term_width = 110)]
pub struct Arguments {
    #[command(flatten)]
    pub global: GlobalArguments,
    #[command(subcommand)]
    pub command: Command,
}

/// The top-level subcommands. Each one that is not hidden has a place in `help::groups`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Publish messages, to be delivered now, after a delay or at a given time
    ///
    /// Without --body or --file, publishes one message for each line of standard input.
    #[command(after_help = publish::EXIT_STATUS)]
    Publish(publish::PublishArguments),
    /// Print and acknowledge messages as they arrive
    #[command(after_help = settle::EXIT_STATUS)]
    Consume(consume::ConsumeArguments),
    /// Publish recurring messages, by cron expression or interval
    #[command(subcommand)]
    Schedule(schedule::ScheduleCommand),
    /// Define quiet hours, holidays and working days for messages, queues and schedules
    #[command(subcommand)]
    Calendar(calendar::CalendarCommand),
    /// Find messages by state, header, ID or due time, in one queue or in all
    ///
    /// Consumes nothing. With --header or --message-id-prefix, also shows the schedules that publish such messages.
    /// Jobs that have left a queue are listed with --state finished, most recent first.
    ///
    /// To change the matches, pass the same conditions to `dwell recall`, `reschedule` or `retry`, with the queue or
    /// --all-queues.
    #[command(visible_alias = "ls", after_help = list::EXIT_STATUS)]
    List(list::ListArguments),
    /// Show one message or job: its state, every attempt, and why it failed
    ///
    /// Consumes nothing. Follows the job through the queues that it came from or went to. For a message that has left
    /// the queue, shows how and when it ended, as long as the queue's history covers it.
    #[command(after_help = get::EXIT_STATUS)]
    Get(get::GetArguments),
    /// Show why jobs fail: failed and retrying jobs, grouped by error
    ///
    /// Pass a group to `dwell list`, `retry`, `move` or `recall` with --error-group.
    Errors(error_groups::ErrorsArguments),
    /// Show how much is due in the next hours, tomorrow, or in any other period
    ///
    /// Counts scheduled messages and the firings of schedules. To see the messages themselves, run `dwell list` with
    /// --due-from and --due-before.
    Timeline(timeline::TimelineArguments),
    /// Cancel messages by ID or by header, such as all of one customer's
    ///
    /// A message that a delayed exchange holds is recalled in its destination queue only if it has no other destination,
    /// and you may also recall in the holding queue, EXCHANGE@delayed. Otherwise, name the holding queue.
    ///
    /// To dead-letter messages instead, use `dwell expire`.
    #[command(visible_alias = "cancel", after_help = mutate::RECALL_EXIT_STATUS)]
    Recall(mutate::RecallArguments),
    /// Change the due time of messages
    ///
    /// Prints the new due time in cluster time. It is marked as an estimate if it cannot be read from a message, as
    /// with --delay and a filter. A failed job is not changed; use `dwell retry`.
    #[command(after_help = mutate::EXIT_STATUS)]
    Reschedule(mutate::RescheduleArguments),
    /// Run failed jobs again, with all their attempts
    ///
    /// A failed job is kept in one of three places: in its own queue as `failed`, in a dead-letter queue, or in its own
    /// queue as `retained` until it can reach a dead-letter queue. Name the queue that keeps it, or pass --all-queues.
    ///
    /// Each job becomes ready in the queue in which it last failed. Other messages do not match. A job stays where it
    /// is if its deadline has passed, a newer message with its ID takes its place, or its queue is full.
    #[command(after_help = mutate::RETRY_EXIT_STATUS)]
    Retry(mutate::RetryArguments),
    /// Move messages to another queue
    ///
    /// Messages keep their due time and deadline, and get all their attempts. Failed and retained messages are
    /// selected only by sequence number, --state or --error-group. To return dead letters to their queues, use
    /// `dwell retry`.
    #[command(after_help = mutate::RETRY_EXIT_STATUS)]
    Move(mutate::MoveArguments),
    /// Declare queues, exchanges, bindings, policies, calendars and schedules from a file
    ///
    /// Creates what is missing and updates what differs. Raise the file's `version` with every change. The command is
    /// safe to repeat, and continues a run that was interrupted.
    #[command(after_help = apply::EXIT_STATUS)]
    Apply(apply::ApplyArguments),
    /// Create, configure, inspect, pause and delete queues
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// Route messages to queues with exchanges and bindings
    #[command(subcommand)]
    Exchange(exchange::ExchangeCommand),
    /// Apply settings to queues and exchanges by name pattern
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Manage namespaces and their quotas
    ///
    /// Each namespace has its own queues and its own leader.
    #[command(subcommand)]
    Namespace(namespace::NamespaceCommand),
    /// Manage users, their permissions and their console sessions
    ///
    /// Only administrators can use these commands.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Run a local cluster for development
    Dev(dev::DevArguments),
    /// Run a node
    ///
    /// With no flags, runs a single-node cluster that stores its data in ./dwell-data.
    ///
    /// Flags take precedence over `DWELL_*` environment variables (such as DWELL_DATA_DIR), and both take precedence
    /// over the configuration file.
    Server(server::ServerArguments),
    /// Show the cluster's health, and the role, log position and disk usage of each node
    ///
    /// The cluster is `healthy`, `degraded` (it has a leader, but also the listed problems) or `unavailable` (it has no
    /// leader). The problems include outboxes whose relay is absent, is behind or has failed rows.
    ///
    /// If nodes are missing, lists the namespaces that have lost their majority or have no redundancy left, and the
    /// steps that restore them. Exits with status 1 if a majority is lost.
    ///
    /// With --namespace, shows the replicas of that namespace.
    Status,
    /// Add, remove and maintain nodes
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Create, manage and restore backups
    Backup(backup::BackupArguments),
    /// Write a queue's messages as JSON Lines, without consuming them
    ///
    /// `dwell import messages` reads this format. Messages are sorted by due time, in a temporary file.
    Export(transfer::ExportArguments),
    /// Import messages from JSON Lines, or definitions and messages from RabbitMQ
    #[command(subcommand)]
    Import(import::ImportCommand),
    /// Expire messages now, which dead-letters or drops them
    #[command(hide = true, after_help = mutate::EXIT_STATUS)]
    Expire(mutate::SelectorArguments),
    /// Publish, reschedule and recall from PostgreSQL transactions
    ///
    /// Applies each committed row of the outbox table once. Additional relays for the same table stand by.
    #[command(hide = true)]
    Outbox(outbox::OutboxArguments),
    /// Run a standalone gateway for AMQP 0-9-1 and 1.0 clients
    ///
    /// Nodes can also accept AMQP connections directly; see `dwell server --amqp-address`.
    #[command(hide = true)]
    Amqp(amqp::AmqpArguments),
    /// Measure throughput and latency
    ///
    /// Fails if a confirmed message is lost or delivered early. Prints progress to standard error every second.
    #[command(hide = true)]
    Bench(bench::arguments::BenchArguments),
    /// Generate a shell completion script
    ///
    /// To enable completion in Bash, add `source <(dwell completion bash)` to `~/.bashrc`. Zsh works the same way.
    #[command(hide = true)]
    Completion(completion::CompletionArguments),
    /// Print the versions of Dwell and its built-in time zone database
    #[command(hide = true)]
    Version,
    /// Generate manual pages
    #[command(hide = true)]
    Man(man::ManArguments),
    /// Run and manage nodes in a Kubernetes StatefulSet
    #[command(subcommand, hide = true)]
    Pod(pod::PodCommand),
    /// Run a throwaway node with a manual clock, for tests
    ///
    /// Listens on free loopback ports, prints its addresses when it is ready, and deletes its data on exit. Each
    /// namespace has its own clock, which stays paused until `dwell cluster time advance` moves it.
    #[command(hide = true)]
    TestServer(test_server::TestServerArguments),
}

/// Runs the command. `command_line` builds the command tree with its complete help text.
pub async fn run(arguments: Arguments, command_line: fn() -> clap::Command) -> anyhow::Result<()> {
    let global = &arguments.global;
    let without_namespace = &arguments.global.without_namespace();
    match &arguments.command {
        Command::Server(_) | Command::Pod(_) => {}
        Command::Outbox(arguments) => logging::start(arguments.log_format, "warn,dwell_outbox=info"),
        _ => logging::start(LogFormat::Text, "warn"),
    }
    // Box each command's future separately, because a single future that contains all commands takes much longer to
    // compile.
    let running: LocalBoxFuture<'_, anyhow::Result<()>> = match arguments.command {
        Command::Server(arguments) => Box::pin(server::run(arguments)),
        Command::Pod(command) => Box::pin(pod::run(without_namespace, command)),
        Command::Dev(arguments) => Box::pin(dev::run(arguments)),
        Command::TestServer(arguments) => Box::pin(test_server::run(global.zone(), arguments)),
        Command::Amqp(arguments) => Box::pin(amqp::run(without_namespace, arguments)),
        Command::Namespace(command) => Box::pin(namespace::run(without_namespace, command)),
        Command::Apply(arguments) => Box::pin(apply::run(global, arguments)),
        Command::Queue(command) => Box::pin(queue::run(global, command)),
        Command::Exchange(command) => Box::pin(exchange::run(global, command)),
        Command::Policy(command) => Box::pin(policy::run(global, command)),
        Command::Publish(arguments) => Box::pin(publish::run(global, arguments)),
        Command::Consume(arguments) => Box::pin(consume::run(global, arguments)),
        Command::Recall(arguments) => Box::pin(mutate::recall(global, arguments)),
        Command::Reschedule(arguments) => Box::pin(mutate::reschedule(global, arguments)),
        Command::Expire(arguments) => Box::pin(mutate::expire(global, arguments)),
        Command::Retry(arguments) => Box::pin(mutate::retry(global, arguments)),
        Command::Move(arguments) => Box::pin(mutate::move_messages(global, arguments)),
        Command::Errors(arguments) => Box::pin(error_groups::run(global, arguments)),
        Command::Get(arguments) => Box::pin(get::run(global, arguments)),
        Command::List(arguments) => Box::pin(list::run(global, arguments)),
        Command::Timeline(arguments) => Box::pin(timeline::run(global, arguments)),
        Command::Schedule(command) => Box::pin(schedule::run(global, command)),
        Command::Calendar(command) => Box::pin(calendar::run(global, command)),
        Command::Version => return version::run(global.output),
        Command::Completion(arguments) => return completion::run(&arguments),
        Command::Man(arguments) => return man::run(&arguments, &command_line()),
        Command::Status => Box::pin(cluster::status::run(global)),
        Command::Cluster(command) => Box::pin(cluster::run(global, command)),
        Command::User(command) => Box::pin(user::run(global, command)),
        Command::Export(arguments) => Box::pin(transfer::export(global, arguments)),
        Command::Import(arguments) => Box::pin(import::run(global, arguments)),
        Command::Backup(arguments) => Box::pin(backup::run(global, arguments)),
        Command::Outbox(arguments) => Box::pin(outbox::run(global, arguments)),
        Command::Bench(arguments) => Box::pin(bench::run(global, arguments)),
    };
    running.await
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::output::OutputFormat;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn no_directory_option_accepts_a_url() {
        let mut commands = vec![Arguments::command()];
        let mut checked = 0;
        while let Some(command) = commands.pop() {
            let is_directory = |it: &&clap::Arg| it.get_value_names().is_some_and(|names| names[0] == "DIRECTORY");
            for argument in command.get_arguments().filter(is_directory) {
                let alone = clap::Arg::new("path").value_parser(argument.get_value_parser().clone());
                let parsed = clap::Command::new("dwell").arg(alone).try_get_matches_from(["dwell", "s3://b/monday"]);
                assert!(parsed.is_err(), "{} of `{}`", argument.get_id(), command.get_name());
                checked += 1;
            }
            commands.extend(command.get_subcommands().cloned());
        }
        assert!(checked > 0);
    }

    #[test]
    fn several_servers_are_separated_by_commas() {
        let arguments = Arguments::try_parse_from(["dwell", "queue", "list", "--server", "a:1,b:2"]).unwrap();
        assert_eq!(arguments.global.server, ["a:1", "b:2"]);
    }

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(std::iter::once("dwell").chain(line.split_whitespace()))
    }

    #[test]
    fn delay_conflicts_with_due_at() {
        assert!(parse("publish q --delay 5s").is_ok());
        assert!(parse("publish q --due-at 2030-01-01T00:00:00Z").is_ok());
        assert!(parse("publish q --delay 5s --due-at 2030-01-01T00:00:00Z").is_err());
    }

    #[test]
    fn a_message_goes_to_a_queue_or_through_an_exchange() {
        assert!(parse("publish --exchange x --key k --mandatory --dedupe-id d --group g --priority 9").is_ok());
        assert!(parse("publish").is_err());
        assert!(parse("publish q --exchange x").is_err());
        assert!(parse("publish q --key k").is_err());
        assert!(parse("schedule declare s --every 1m --queue q --body b").is_ok());
        assert!(parse("schedule declare s --every 1m --body b").is_err());
        assert!(parse("exchange bind x q --key k.*").is_ok());
        assert!(parse("exchange bind x --to-exchange y").is_ok());
        assert!(parse("exchange bind x").is_err());
    }

    #[test]
    fn calendar_commands_require_hours_or_a_name() {
        assert!(parse("calendar declare c").is_err());
        assert!(parse("calendar preview").is_err());
        assert!(parse("calendar preview c --closed 2027-12-24").is_err());
        assert!(parse("calendar preview c --working-days 1 --working-time 1h").is_err());
        assert!(parse("calendar import f.ics").is_err());
        assert!(parse("calendar import f.ics --dry-run --working-day x").is_err());
    }

    #[test]
    fn membership_arguments_are_validated() {
        assert!(parse("cluster add 4 --peer-address a:1 --client-address a:2 --wait 5m").is_ok());
        assert!(parse("cluster add 4 --peer-address a:1").is_err());
        assert!(parse("cluster remove").is_err());
        assert!(parse("cluster transfer-leader").is_ok() && parse("cluster transfer-leader 2").is_ok());
        assert!(parse("server --join --node-id 4").is_ok());
        assert!(parse("server --join --member 1=a:1,a:2").is_err());
    }

    #[test]
    fn the_version_includes_the_tzdb_version() {
        let version = parse("--version").unwrap_err().to_string();
        assert!(version.starts_with("dwell "), "{version}");
        assert!(version.contains(&format!("(time zones {})", dwell_server::build_tzdb_version())), "{version}");
        assert!(
            parse("schedule time-zones show --stale").is_ok()
                && parse("schedule time-zones load there --tzdb-version 2026f").is_ok()
        );
        assert!(parse("schedule time-zones load").is_err());
    }

    #[test]
    fn backup_commands_require_a_repository() {
        assert!(parse("backup create --to there --node 2").is_ok());
        assert!(parse("backup create").is_err());
        assert!(parse("backup prune there --keep-within 7d").is_ok());
        assert!(parse("backup prune there").is_err() && parse("backup prune there --keep 0").is_err());
        assert!(parse("backup verify there").is_ok());
        assert!(parse("backup restore there --data-dir d --member 1=a:1,a:2 --member 2=b:1,b:2").is_ok());
        assert!(parse("backup restore there --config dwell.toml --node-id 2").is_ok());
        assert!(parse("backup restore").is_err());
    }

    #[test]
    fn settle_flags_are_mutually_exclusive() {
        for way in ["", "--no-ack", "--nack", "--nack=5s", "--snooze 5s", "--reject"] {
            assert!(parse(&format!("consume q --wait 0 {way}")).is_ok(), "{way}");
            assert!(parse(&format!("consume q {way}")).is_ok(), "{way}");
        }
        assert!(parse("consume q --nack --reject").is_err());
        assert!(parse("consume q --no-ack --nack").is_err());
        assert!(parse("consume q --snooze 5s --nack").is_err());
    }

    #[test]
    fn options_that_do_not_combine_are_rejected() {
        assert!(parse("consume q --wait 1s --consumer-id c").is_err());
        assert!(parse("timeline q --within 1h --unit day").is_err());
        assert!(parse("list q --id a --total").is_err());
    }

    #[test]
    fn on_conflict_needs_a_message_id_and_excludes_deduplication() {
        assert!(parse("publish q --message-id m --on-conflict replace --delay 5s --max-wait 1m").is_ok());
        assert!(parse("publish q --on-conflict replace").is_err());
        assert!(parse("publish q --message-id m --max-wait 1m").is_err());
        assert!(parse("publish q --message-id m --on-conflict keep --dedupe-id d").is_err());
    }

    #[test]
    fn aliases_and_shortcuts_select_the_expected_commands() {
        let command = |line: &str| parse(line).unwrap().command;
        assert!(matches!(command("cancel q 7"), Command::Recall(_)));
        assert!(matches!(command("queue create q"), Command::Queue(queue::QueueCommand::Declare { .. })));
        assert!(matches!(command("queue purge q"), Command::Queue(queue::QueueCommand::Purge(_))));
        assert!(matches!(command("status --namespace shop"), Command::Status));
    }

    #[test]
    fn the_output_flag_is_global() {
        for line in ["--output json timeline q --within 1m,10m", "timeline q --within 1m --output json"] {
            assert_eq!(parse(line).unwrap().global.output, OutputFormat::Json);
        }
        assert!(parse("timeline q --within soon").is_err());
    }

    #[test]
    fn the_time_zone_of_a_schedule_is_also_that_of_local_times() {
        for line in ["schedule preview --cron @daily --time-zone Asia/Tokyo", "publish q --time-zone Asia/Tokyo"] {
            assert_eq!(parse(line).unwrap().global.zone().name, Some("Asia/Tokyo"));
        }
    }

    #[test]
    fn json_output_has_short_forms() {
        for line in ["--json queue ls", "queue ls --json", "-o json queue ls", "queue ls -o json"] {
            let mut global = parse(line).unwrap().global;
            global.apply_json_flag();
            assert_eq!(global.output, OutputFormat::Json, "{line}");
        }
    }
}
