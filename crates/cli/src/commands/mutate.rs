//! Commands that mutate stored messages: `recall`, `reschedule`, `expire`, `retry`, `redrive` and `queue purge`.

mod due_time;
mod change;
mod progress;
mod scope;

use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use dwell_client::{Client, Filter, MessageState, MutationOutcome, MutationResult, Selection, Target};

use self::change::Change;
use self::due_time::{DueTime, Requested};
use self::progress::{REDRIVEN, check_complete, report};
use self::scope::{FilterArguments, ScopeArguments};
use crate::arguments::filter::ConditionArguments;
use crate::arguments::{ConfirmArguments, GlobalArguments, LocalZone, Time, target};
use crate::errors::revoked::Revoked;
use crate::output::render::{handle_text, value_name};
use crate::output::{self, OutputFormat, json_fields};
use crate::time::parse_duration;

/// The "Exit status" help text for `recall`, `reschedule`, `expire` and `queue purge`.
pub const EXIT_STATUS: &str = "\
Exit status:
  0  The command succeeded for every selected message, or a filter matched no messages
  1  At least one message was skipped because it was leased or no longer in the queue
  3  Otherwise, a lease was revoked, so a consumer may have started to process the message";

/// Options that select the messages to recall, reschedule or expire.
#[derive(Debug, Default, Args)]
pub struct SelectorArguments {
    #[command(flatten)]
    scope: ScopeArguments,
    #[command(flatten)]
    filter: FilterArguments,
    /// Include messages that are leased to a consumer, revoking their leases
    #[arg(long)]
    revoke: bool,
    /// Count the matching messages without changing them
    #[arg(long, conflicts_with = "sequences")]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArguments,
}

#[derive(Debug, Args)]
pub struct PurgeArguments {
    /// Queue name
    queue: String,
    /// Include messages that are leased to a consumer, revoking their leases
    #[arg(long)]
    revoke: bool,
    /// Count the messages without removing them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArguments,
}

impl From<PurgeArguments> for SelectorArguments {
    fn from(PurgeArguments { queue, revoke, dry_run, confirm }: PurgeArguments) -> SelectorArguments {
        let filter = FilterArguments { all: true, ..FilterArguments::default() };
        let scope = ScopeArguments { queue: Some(queue), ..ScopeArguments::default() };
        SelectorArguments { scope, filter, revoke, dry_run, confirm }
    }
}

#[derive(Debug, Args)]
pub struct RescheduleArguments {
    #[command(flatten)]
    selector: SelectorArguments,
    #[command(flatten)]
    time: TimeArguments,
}

#[derive(Debug, Args)]
pub struct RetryArguments {
    #[command(flatten)]
    scope: ScopeArguments,
    /// Select all failed messages
    #[arg(long, conflicts_with = "conditions")]
    all: bool,
    #[command(flatten)]
    conditions: ConditionArguments,
    /// Count the matching messages without retrying them
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub struct RedriveArguments {
    #[command(flatten)]
    scope: ScopeArguments,
    /// Destination queue [default: the queue that each message was last dead-lettered from]
    #[arg(long, value_name = "QUEUE", conflicts_with = "all_queues")]
    to_queue: Option<String>,
    #[command(flatten)]
    filter: FilterArguments,
    /// Count the matching messages without moving them
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct TimeArguments {
    /// Deliver after this duration, measured from now
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, allow_hyphen_values = true)]
    delay: Option<Duration>,
    /// Due time, such as "2030-01-01 09:00 Europe/Berlin", 2030-01-01T08:00:00Z or Unix milliseconds
    ///
    /// A time without a zone is in --time-zone, or else in this machine's zone.
    #[arg(long, visible_alias = "at", value_name = "TIME", allow_hyphen_values = true)]
    due_at: Option<Time>,
}

impl TimeArguments {
    fn time(&self, zone: LocalZone<'_>) -> anyhow::Result<Requested> {
        Ok(match zone.resolve_optional(self.due_at)? {
            Some(at_ms) => Requested::DueAt(at_ms),
            None => Requested::Delay(self.delay.unwrap_or_default()),
        })
    }
}

/// The messages selected on the command line.
#[derive(Debug, PartialEq)]
enum Selector {
    Named(Target),
    Matching(Selection),
}

impl SelectorArguments {
    fn selector(&self, namespace: &str, zone: LocalZone<'_>) -> anyhow::Result<Selector> {
        if let (Some(queue), Some(message_id)) = (&self.scope.queue, &self.scope.message_id) {
            ensure!(!self.dry_run, "--dry-run with an ID requires --all-queues; use `dwell get` for one queue");
            return Ok(Selector::Named(self.revoking(Target::message_id(queue, message_id), Target::revoke)));
        }
        if let Some(selection) = self.filter.selection(&self.scope, zone)? {
            let selection = self.revoking(selection, Selection::revoke);
            return Ok(Selector::Matching(if self.dry_run { selection.dry_run() } else { selection }));
        }
        if self.dry_run {
            bail!("--dry-run requires --all or a filter such as --header KEY=VALUE");
        }
        let (queue, sequences) = target::sequences(namespace, self.scope.first()?, &self.scope.sequences)?;
        Ok(Selector::Named(self.revoking(Target::sequences(queue, sequences), Target::revoke)))
    }

    fn revoking<T>(&self, selector: T, revoke: fn(T) -> T) -> T {
        if self.revoke { revoke(selector) } else { selector }
    }
}

pub async fn recall(global: &GlobalArguments, arguments: SelectorArguments) -> anyhow::Result<()> {
    run(global, &arguments, Change::Recall).await
}

pub async fn expire(global: &GlobalArguments, arguments: SelectorArguments) -> anyhow::Result<()> {
    run(global, &arguments, Change::Expire).await
}

pub async fn reschedule(global: &GlobalArguments, arguments: RescheduleArguments) -> anyhow::Result<()> {
    run(global, &arguments.selector, Change::Reschedule(arguments.time.time(global.zone())?)).await
}

pub async fn retry(global: &GlobalArguments, arguments: RetryArguments) -> anyhow::Result<()> {
    let RetryArguments { scope, all, conditions, dry_run } = arguments;
    if let (Some(queue), Some(id), false) = (&scope.queue, &scope.message_id, dry_run) {
        let target = Target::message_id(queue, id).only_failed();
        let outcomes = mutate_named(global.output, &global.client()?, target, Change::Retry).await?;
        ensure!(!outcomes.is_empty(), "no failed message has this ID; run `dwell get {queue} --message-id {id}`");
        // An older failure that gives way to a newer one with the same ID is not an error.
        let is_retried = outcomes.contains(&MutationOutcome::Done);
        return if is_retried { Ok(()) } else { conclude(&outcomes, Change::Retry, true) };
    }
    let failed = conditions.filter(global.zone())?.state(MessageState::Failed);
    let selection = if all || conditions.are_given() || scope.message_id.is_some() {
        scope.matching(failed)
    } else {
        scope.listed(global.namespace(), failed)?
    };
    let selection = if dry_run { selection.dry_run() } else { selection };
    let matched = mutate_matching(global.output, &global.client()?, selection, Change::Retry, dry_run).await?;
    ensure!(
        matched > 0 || conditions.error_group.is_none() && scope.message_id.is_none(),
        "no failed message in {} matches; use `dwell redrive` for dead letters, or `dwell reschedule` for messages \
         that await a retry",
        scope.place()
    );
    Ok(())
}

pub async fn redrive(global: &GlobalArguments, arguments: RedriveArguments) -> anyhow::Result<()> {
    let RedriveArguments { scope, to_queue, filter, dry_run } = arguments;
    let selection = match filter.selection(&scope, global.zone())? {
        Some(selection) => selection,
        None => scope.listed(global.namespace(), Filter::new())?,
    };
    let selection = if dry_run { selection.dry_run() } else { selection };
    let client = global.client()?;
    let steps = client.redrive_matching(selection, to_queue.as_deref()).await?;
    let last = report(global.output, steps, REDRIVEN, dry_run, None).await?;
    let not_redriven = last.without_origin + last.queue_missing + last.queue_full;
    if not_redriven > 0 && !dry_run {
        // The reason for skipping each message has already been printed.
        bail!("{} could not be redriven; see above", output::plural(not_redriven, "message"));
    }
    if dry_run {
        return Ok(());
    }
    ensure!(last.leased == 0, "{} could not be redriven", output::plural(last.leased, "leased message"));
    ensure!(last.matched > 0 || scope.message_id.is_none(), "no dead letter in {} has this ID", scope.place());
    check_complete(&last)
}

async fn run(global: &GlobalArguments, arguments: &SelectorArguments, change: Change) -> anyhow::Result<()> {
    let selector = arguments.selector(global.namespace(), global.zone())?;
    let client = global.client()?;
    match selector {
        Selector::Named(target) => {
            let outcomes = mutate_named(global.output, &client, target, change).await?;
            conclude(&outcomes, change, arguments.scope.message_id.is_some())
        }
        Selector::Matching(selection) => {
            if arguments.confirm.will_ask() && !arguments.dry_run {
                let loss = change.loss(&client, selection.clone()).await?;
                let scope = if arguments.filter.all { ", including any that are not due yet" } else { "" };
                arguments.confirm.ask(&format!("This {loss} in {}{scope}.", arguments.scope.place()))?;
            }
            mutate_matching(global.output, &client, selection, change, arguments.dry_run).await.map(drop)
        }
    }
}

/// Applies the change to each page of the target, and prints and returns the outcomes.
async fn mutate_named(
    format: OutputFormat,
    client: &Client,
    mut target: Target,
    change: Change,
) -> anyhow::Result<Vec<MutationOutcome>> {
    let mut outcomes = Vec::new();
    loop {
        let mutation = change.named(client, target.clone()).await?;
        if mutation.mutated.iter().all(is_unknown_id) {
            // The message ID is unknown, or the previous page was the last one.
            break;
        }
        // A page is one log entry, so its messages have the same due time.
        let mut shared = None;
        for mutated in &mutation.mutated {
            let due = match (change, mutated.outcome) {
                (_, MutationOutcome::Done) if shared.is_some() => shared,
                (Change::Reschedule(time), MutationOutcome::Done | MutationOutcome::Revoked) => {
                    time.read_back(client, mutated).await
                }
                _ => None,
            };
            shared = shared.or(due);
            print(format, mutated, change, due)?;
        }
        outcomes.extend(mutation.mutated.iter().map(|mutated| mutated.outcome));
        // A message ID can match many messages, so the results are paginated.
        match mutation.mutated.last() {
            Some(last) if mutation.has_more => target = target.after(last.handle.sequence),
            _ => break,
        }
    }
    Ok(outcomes)
}

/// Fails unless every message was changed without revoking a lease.
fn conclude(outcomes: &[MutationOutcome], change: Change, is_by_id: bool) -> anyhow::Result<()> {
    use MutationOutcome::{Done, Leased};
    let Some(&newest) = outcomes.last() else {
        bail!("message not found in the queue; run `dwell get QUEUE --message-id ID` to see its history");
    };
    let count = |wanted: MutationOutcome| outcomes.iter().filter(|outcome| **outcome == wanted).count();
    // If no message with the ID is stored, the outcomes are earlier endings, and only the newest counts.
    if is_by_id && !matches!(newest, Done | Leased | MutationOutcome::Revoked) && count(Done) == 0 {
        bail!("the message could not be {}: {}", change.done(), describe(newest, change));
    }
    let revoked = count(MutationOutcome::Revoked);
    let is_revoked_id = is_by_id && newest == MutationOutcome::Revoked;
    let skipped = if is_revoked_id { count(Leased) } else { outcomes.len() - count(Done) - revoked };
    ensure!(skipped == 0, "{skipped} of {} could not be {}", output::plural(outcomes.len(), "message"), change.done());
    Revoked::check(revoked as u64)
}

/// Applies the change to a selection, prints the progress, and returns the number of matches.
async fn mutate_matching(
    format: OutputFormat,
    client: &Client,
    selection: Selection,
    change: Change,
    dry_run: bool,
) -> anyhow::Result<u64> {
    let due = match change {
        Change::Reschedule(time) => time.predict(client).await,
        _ => None,
    };
    let steps = change.matching(client, selection).await?;
    let last = report(format, steps, change.done(), dry_run, due).await?;
    if last.leased > 0 && !dry_run {
        // Some messages were skipped because consumers are still processing them. Exit with an error, so that scripts
        // do not assume that every message was changed.
        bail!("{} could not be {}", output::plural(last.leased, "leased message"), change.done());
    }
    if !dry_run {
        check_complete(&last)?;
        Revoked::check(last.revoked)?;
    }
    Ok(last.matched)
}

fn is_unknown_id(mutated: &MutationResult) -> bool {
    matches!(mutated.outcome, MutationOutcome::Unknown | MutationOutcome::Gone) && mutated.handle.sequence == 0
}

/// Returns the description of an outcome.
fn describe(outcome: MutationOutcome, change: Change) -> &'static str {
    match outcome {
        MutationOutcome::Done => change.done(),
        MutationOutcome::Revoked => "revoked: a consumer may have started to process it",
        MutationOutcome::Replaced => "already replaced by a newer message with the same ID",
        MutationOutcome::Routed => "already routed (use --message-id in the queue that received it)",
        MutationOutcome::Leased => "skipped: leased to a consumer (use --revoke to include it)",
        MutationOutcome::Gone => "no longer in the queue (reason unknown)",
        MutationOutcome::Unknown | MutationOutcome::Unspecified => "not found in the queue or its recent history",
        MutationOutcome::Recalled => "already recalled",
        MutationOutcome::Acknowledged => "already acknowledged by a consumer",
        MutationOutcome::Expired => "already expired",
        MutationOutcome::Discarded => "already discarded (rejected, out of attempts or overflow)",
    }
}

fn print(format: OutputFormat, mutated: &MutationResult, change: Change, due: Option<DueTime>) -> anyhow::Result<()> {
    let text = describe(mutated.outcome, change);
    let handle = &mutated.handle;
    let mut value = json_fields! {
        handle => namespace, queue, sequence;
        "outcome": value_name(mutated.outcome),
    };
    let mut text = format!("{}  {text}", handle_text(handle));
    if let Some(due) = due {
        due.add_to(&mut text, &mut value);
    }
    output::print(format, text, value)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCommand {
        #[command(flatten)]
        reschedule: RescheduleArguments,
    }

    fn parse(line: &str) -> anyhow::Result<Selector> {
        let words = ["line", "--delay", "5s"].into_iter().chain(line.split_whitespace());
        TestCommand::try_parse_from(words)?.reschedule.selector.selector("default", LocalZone::default())
    }

    #[test]
    fn messages_are_selected_by_sequence_id_or_filter() {
        assert_eq!(parse("q 7 8").unwrap(), Selector::Named(Target::sequences("q", [7, 8])));
        assert_eq!(parse("default/q/7 --revoke").unwrap(), Selector::Named(Target::sequences("q", [7]).revoke()));
        assert_eq!(parse("q --message-id m").unwrap(), Selector::Named(Target::message_id("q", "m")));
        let filter = Filter::new().state(MessageState::Ready).header("k", "v").due_before_ms(9);
        let selection = Selection::matching("q", filter);
        assert_eq!(parse("q --state ready --header k=v --due-before 9").unwrap(), Selector::Matching(selection));
        assert_eq!(parse("q --all --revoke").unwrap(), Selector::Matching(Selection::all("q").revoke()));
        // The server rejects this filter because it would match every message.
        let everything = Selection::matching("q", Filter::new());
        assert_eq!(parse("q --priority-min 0").unwrap(), Selector::Matching(everything));
    }

    #[test]
    fn a_reused_id_is_summarized_by_its_newest_message() {
        use MutationOutcome as Outcome;
        let error = |outcomes: [Outcome; 2], is_by_id| conclude(&outcomes, Change::Recall, is_by_id).unwrap_err();
        assert!(error([Outcome::Revoked, Outcome::Acknowledged], true).to_string().contains("already acknowledged"));
        assert!(error([Outcome::Replaced, Outcome::Revoked], true).is::<Revoked>());
        assert!(error([Outcome::Revoked, Outcome::Done], true).is::<Revoked>());
        assert!(!error([Outcome::Replaced, Outcome::Revoked], false).is::<Revoked>());
        assert!(!error([Outcome::Leased, Outcome::Done], true).is::<Revoked>());
    }

    #[test]
    fn all_queues_requires_a_condition_and_no_queue() {
        let selection = Selection::in_all_queues(Filter::new().message_id_prefix("m"));
        assert_eq!(parse("--all-queues --id-prefix m").unwrap(), Selector::Matching(selection));
        for line in ["--all-queues", "--all-queues --all", "q --all-queues --header k=v", "--header k=v"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn exactly_one_selector_is_required() {
        assert!(parse("q").is_err());
        assert!(parse("q --revoke").is_err());
        assert!(parse("q 7 --all").is_err());
        for condition in ["--state ready", "--header k=v", "--due-from 5", "--due-before 5", "--priority-min 1"] {
            assert!(parse(&format!("q --all {condition}")).is_err(), "{condition}");
        }
        assert!(parse("q --message-id m --state ready").is_err());
        assert!(parse("q --message-id m --header k=v").is_err());
        assert!(parse("q 7 --header k=v").is_err());
        assert!(parse("q 7 --message-id m").is_err());
    }

    #[test]
    fn purge_is_equivalent_to_recall_all() {
        for (revoke, dry_run, line) in
            [(false, false, "q --all"), (true, false, "q --all --revoke"), (false, true, "q --all --dry-run")]
        {
            let purge = SelectorArguments::from(PurgeArguments {
                queue: "q".into(),
                revoke,
                dry_run,
                confirm: ConfirmArguments::default(),
            });
            assert_eq!(purge.selector("default", LocalZone::default()).unwrap(), parse(line).unwrap(), "{line}");
        }
    }

    #[test]
    fn filters_support_dry_run() {
        let selection = Selection::all("q").revoke().dry_run();
        assert_eq!(parse("q --all --revoke --dry-run").unwrap(), Selector::Matching(selection));
        assert!(parse("q 7 --dry-run").is_err());
        assert!(parse("q --message-id m --dry-run").is_err());
        assert!(parse("q --dry-run").unwrap_err().to_string().contains("--header"));
    }

    #[test]
    fn reschedule_requires_exactly_one_new_time() {
        let parse =
            |line: &str| TestCommand::try_parse_from(["line", "q", "7"].into_iter().chain(line.split_whitespace()));
        assert!(parse("").is_err());
        assert!(parse("--delay 1s --due-at 5").is_err());
        assert_eq!(
            parse("--due-at 5").unwrap().reschedule.time.time(LocalZone::default()).unwrap(),
            Requested::DueAt(5)
        );
        let delay = Duration::from_secs(1);
        assert_eq!(
            parse("--delay 1s").unwrap().reschedule.time.time(LocalZone::default()).unwrap(),
            Requested::Delay(delay)
        );
    }

    #[test]
    fn an_id_in_all_queues_allows_a_dry_run() {
        let selection = Selection::in_all_queues(Filter::new().message_id("m")).dry_run();
        assert_eq!(parse("--all-queues --message-id m --dry-run").unwrap(), Selector::Matching(selection));
    }
}
