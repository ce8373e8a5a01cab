//! `dwell list`: lists messages without consuming them.

mod browse;
mod finished;
mod render;
mod search;
mod state;

use anyhow::{Context as _, ensure};
use clap::Args;
use dwell_client::{Client, Filter};
use serde_json::{Value, json};

use self::render::{Details, Printer};
use self::state::{State, States};
use super::matching_schedules;
use crate::arguments::filter::ConditionArguments;
use crate::arguments::{GlobalArguments, ReadArguments};
use crate::output::{self, Listed as _, OutputFormat, plural};

/// The "Exit status" help text.
pub const EXIT_STATUS: &str = "\
Exit status:
  0  The command succeeded, even if nothing matched
  4  Matches may be missing, for example because you may not browse some queues";

/// The largest number of messages or schedules in one response.
const PAGE_MAX: u32 = 1000;

#[derive(Debug, Args)]
pub struct ListArguments {
    /// Queue name [default: all queues]
    queue: Option<String>,
    /// Select messages in this state, or jobs that ended this way (repeatable) [default: all that are in a queue]
    #[arg(long = "state", value_name = "STATE", value_parser = state::parser())]
    states: Vec<State>,
    #[command(flatten)]
    conditions: ConditionArguments,
    /// Select messages with this message ID
    #[arg(long, visible_alias = "id", value_name = "ID", conflicts_with_all = ["conditions", "total"])]
    message_id: Option<String>,
    /// Maximum number of messages to list
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Also count the matches beyond --limit, as is always done for all queues
    ///
    /// This reads every message. It lists up to 1000 of them, with the first 256 bytes of each body.
    #[arg(long)]
    total: bool,
    #[command(flatten)]
    details: Details,
    #[command(flatten)]
    read: ReadArguments,
}

impl ListArguments {
    /// Returns the queue whose finished jobs to list. Fails if an option needs more than the history has.
    fn history_queue(&self) -> anyhow::Result<&str> {
        let needs_messages =
            self.conditions.are_given() || self.message_id.is_some() || self.total || self.details.are_given();
        ensure!(
            !needs_messages,
            "finished jobs come from the queue's history, which takes only --state and --limit; to look up one job, \
             run `dwell get QUEUE --message-id ID`"
        );

        self.queue.as_deref().context("each queue has its own history of finished jobs; name a queue")
    }

    /// Returns `true` if every message must be read. Fails if an option does not allow that.
    fn needs_search(&self) -> anyhow::Result<bool> {
        if self.queue.is_some() && !self.total {
            return Ok(false);
        }

        ensure!(
            self.message_id.is_none(),
            "--message-id needs a queue; to look in all queues, run `dwell get --message-id ID`"
        );
        ensure!(
            self.limit <= PAGE_MAX,
            "--limit ({}) must not exceed {PAGE_MAX} for all queues or with --total; name a queue and omit --total",
            self.limit
        );
        Ok(true)
    }
}

pub async fn run(global: &GlobalArguments, arguments: ListArguments) -> anyhow::Result<()> {
    let client = arguments.read.client(global)?;
    let limit = arguments.limit;
    let states = match States::new(&arguments.states)? {
        States::Stored(states) => states,
        States::Finished(outcomes) => {
            return finished::print(global.output, &client, arguments.history_queue()?, &outcomes, limit).await;
        }
    };

    let needs_search = arguments.needs_search()?;
    let filter = arguments.conditions.filter(global.zone())?;
    let printer = Printer::new(global.output, arguments.details);
    match arguments.queue.as_deref() {
        Some(queue) if !needs_search => {
            let messages = match &arguments.message_id {
                Some(id) => browse::with_id(&client, queue, &states, id),
                None => browse::matching(&client, queue, &states, filter, limit.min(PAGE_MAX), arguments.details),
            };
            browse::print(printer, messages, limit).await?;
            print_schedules(global, &client, &arguments).await
        }
        queue => {
            let filter = states.into_iter().fold(filter, Filter::state);
            let result = search::run(global.output, &client, queue, filter, limit).await?;
            search::print(printer, &result)?;
            print_schedules(global, &client, &arguments).await?;
            search::check_complete(&result)
        }
    }
}

/// Shows the schedules that publish matching messages. In JSON they are a notice, so that the output has only messages.
async fn print_schedules(global: &GlobalArguments, client: &Client, arguments: &ListArguments) -> anyhow::Result<()> {
    let queue = arguments.queue.as_deref();
    let limit = arguments.limit.min(PAGE_MAX);
    let page = matching_schedules::find(global, client, queue, &arguments.conditions, limit).await?;
    if page.schedules.is_empty() {
        return Ok(());
    }

    if global.output == OutputFormat::Table {
        output::line("")?;
        output::list(OutputFormat::Table, &page.schedules)?;
    }

    let has_more = !page.next_page_token.is_empty();
    let more = if has_more { "more than " } else { "" };
    let text = format!("{more}{} found; {}", plural(page.schedules.len(), "schedule"), matching_schedules::REMEDY);
    let schedules: Vec<Value> = page.schedules.iter().map(|schedule| schedule.to_json()).collect();
    output::notice_with(global.output, &text, json!({ "schedules": schedules, "has_more_schedules": has_more }));
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCommand {
        #[command(flatten)]
        list: ListArguments,
    }

    fn parse(line: &str) -> Result<ListArguments, clap::Error> {
        TestCommand::try_parse_from(std::iter::once("list").chain(line.split_whitespace())).map(|command| command.list)
    }

    #[test]
    fn a_limit_of_zero_and_an_event_that_ends_no_job_are_rejected() {
        assert!(parse("jobs --limit 0").is_err());
        assert!(parse("jobs --state delivered").is_err());
        assert!(parse("jobs --limit 1 --state acknowledged").is_ok());
    }

    #[test]
    fn only_all_queues_and_a_total_need_a_search() {
        for (line, needs_search) in [("jobs --limit 5000", false), ("jobs --total", true), ("--header a=b", true)] {
            assert_eq!(parse(line).unwrap().needs_search().unwrap(), needs_search, "{line}");
        }
        for (line, remedy) in [("--limit 1001", "name a queue"), ("--id a", "dwell get")] {
            assert!(parse(line).unwrap().needs_search().unwrap_err().to_string().contains(remedy), "{line}");
        }
    }

    #[test]
    fn finished_jobs_need_a_queue_and_take_no_filter() {
        assert_eq!(parse("jobs --state finished --limit 5").unwrap().history_queue().unwrap(), "jobs");
        for line in ["", "jobs --header a=b", "jobs --id a", "jobs --total", "jobs --with-bodies"] {
            assert!(parse(&format!("{line} --state finished")).unwrap().history_queue().is_err(), "{line}");
        }
    }
}
