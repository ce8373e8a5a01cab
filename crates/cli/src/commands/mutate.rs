//! Commands that mutate stored messages: `recall`, `reschedule`, `expire`, `retry`, `move` and `queue purge`.

mod due_time;
mod change;
mod progress;
mod remedy;
mod scope;
mod verb;
mod delayed;
mod forgotten;

use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use dwell_client::{Client, Filter, MutationOutcome, MutationProgress, MutationResult, Selection, Target};

use self::change::Change;
use self::due_time::{DueTime, Requested};
use self::progress::{check_complete, received, report};
use self::remedy::Invocation;
use self::scope::{FilterArguments, ScopeArguments};
use self::verb::Verb;
use crate::arguments::calendar_timing::CalendarTimingArguments;
use crate::arguments::{ConfirmArguments, GlobalArguments, LocalZone, Time, target};
use crate::errors::received::Received;
use crate::output::render::{handle_text, value_name};
use crate::output::{self, OutputFormat, json_fields};
use crate::time::parse_duration;

/// The "Exit status" help text for `reschedule`, `expire` and `queue purge`.
pub const EXIT_STATUS: &str = "\
Exit status:
  0  The command succeeded for every selected message, a filter matched no messages, or this was a dry run
  1  At least one message was skipped, for example because it was leased, held or no longer in the queue
  3  Otherwise, a lease was revoked, so a consumer may have started to process the message";

/// The "Exit status" help text for `recall`.
pub const RECALL_EXIT_STATUS: &str = "\
Exit status:
  0  Every selected message was removed, a filter matched no messages, or this was a dry run
  1  At least one message was skipped because it was leased, held or no longer in the queue
  3  Otherwise, a handler has or may have received a removed message: it was revoked, awaited a retry or had failed

With --all, --retrying, --error-group, --state failed or --state retained, which ask for jobs that have run, only a
revoked message results in 3.

With --forget-history, the status is 0 if nothing of the jobs is left, even if they had run or finished, and otherwise 1.";

/// The "Exit status" help text for `retry` and `move`.
pub const RETRY_EXIT_STATUS: &str = "\
Exit status:
  0  The command succeeded for every selected message, or a dry run found a match
  1  Nothing matched, or at least one message was skipped and stays where it is";

/// Options that select the messages to recall, reschedule, expire or retry.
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
pub struct RecallArguments {
    #[command(flatten)]
    selector: SelectorArguments,
    /// Also delete the history of the jobs, with their IDs, errors and stack traces
    ///
    /// This covers every queue that a job has passed through. With an ID or a handle, it also covers a job that has
    /// already finished. Only an ID covers earlier jobs with the same ID, such as one that was replaced.
    #[arg(long)]
    forget_history: bool,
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
    #[command(flatten)]
    calendar: CalendarTimingArguments,
}

#[derive(Debug, Args)]
pub struct RetryArguments {
    #[command(flatten)]
    scope: ScopeArguments,
    #[command(flatten)]
    filter: FilterArguments,
    /// Count the matching jobs without retrying them
    #[arg(long, conflicts_with = "sequences")]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[command(mut_arg("all_queues", |option| option.hide(true)))]
pub struct MoveArguments {
    #[command(flatten)]
    scope: ScopeArguments,
    /// Destination queue
    #[arg(long, value_name = "QUEUE")]
    to_queue: String,
    #[command(flatten)]
    filter: FilterArguments,
    /// Count the matching messages without moving them
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
struct TimeArguments {
    /// Deliver after this duration, measured from now
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, allow_hyphen_values = true)]
    #[arg(required_unless_present_any = ["due_at", "calendar"], conflicts_with = "due_at")]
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

    fn invocation(&self, global: &GlobalArguments, change: Change<'_>) -> anyhow::Result<Invocation> {
        Ok(Invocation {
            verb: change.verb(),
            namespace: global.namespace().to_owned(),
            selectors: self.filter.words(&self.scope, global.zone())?,
            options: change.words(),
        })
    }

    fn revoking<T>(&self, selector: T, revoke: fn(T) -> T) -> T {
        if self.revoke { revoke(selector) } else { selector }
    }
}

pub async fn recall(global: &GlobalArguments, arguments: RecallArguments) -> anyhow::Result<()> {
    let RecallArguments { selector, forget_history } = arguments;
    super::matching_schedules::mention(global, selector.scope.queue.as_deref(), &selector.filter.conditions).await?;
    run(global, &selector, Change::Recall { forget_history }).await
}

pub async fn purge(global: &GlobalArguments, arguments: PurgeArguments) -> anyhow::Result<()> {
    recall(global, RecallArguments { selector: arguments.into(), forget_history: false }).await
}

pub async fn expire(global: &GlobalArguments, arguments: SelectorArguments) -> anyhow::Result<()> {
    run(global, &arguments, Change::Expire).await
}

pub async fn reschedule(global: &GlobalArguments, arguments: RescheduleArguments) -> anyhow::Result<()> {
    let time = arguments.time.time(global.zone())?;
    let calendar = arguments.calendar.timing(global.zone());
    run(global, &arguments.selector, Change::Reschedule(time, calendar.as_ref())).await
}

pub async fn retry(global: &GlobalArguments, arguments: RetryArguments) -> anyhow::Result<()> {
    let RetryArguments { scope, filter, dry_run } = arguments;
    let arguments = SelectorArguments { scope, filter, dry_run, ..SelectorArguments::default() };
    let selector = arguments.selector(global.namespace(), global.zone())?;
    let invocation = arguments.invocation(global, Change::Retry)?;
    let client = global.client()?;
    let mut queue = arguments.scope.queue.clone();
    match selector {
        Selector::Named(target) => {
            let results = mutate_named(global.output, &client, target, Change::Retry).await?;
            if results.iter().any(|result| result.outcome != MutationOutcome::Unknown) {
                return conclude_named(&results, &invocation, arguments.scope.message_id.is_some());
            }
            // The first argument can be a handle.
            queue = results.into_iter().next().map(|result| result.handle.queue).or(queue);
        }
        Selector::Matching(selection) => {
            let last = mutate_matching(global.output, &client, selection, Change::Retry, dry_run).await?;
            if !dry_run {
                check_complete(&last, &invocation)?;
            }
            if last.matched > 0 {
                return Ok(());
            }
        }
    }
    let Some(queue) = queue else { bail!("no failed job in any queue matches") };
    let advice = invocation.for_dead_letters(&client, &queue).await;
    let advice = advice.as_deref().unwrap_or("; for a job that awaits a retry, use `dwell reschedule`");
    bail!("no failed job in queue `{queue}` matches{advice}")
}

pub async fn move_messages(global: &GlobalArguments, arguments: MoveArguments) -> anyhow::Result<()> {
    let MoveArguments { scope, to_queue, filter, dry_run } = arguments;
    ensure!(!scope.all_queues, "--all-queues cannot be used with `dwell move`; name a queue");
    let mut invocation = Invocation {
        verb: Verb::Move,
        namespace: global.namespace().to_owned(),
        selectors: filter.words(&scope, global.zone())?,
        options: vec!["--to-queue".to_owned(), to_queue.clone()],
    };
    let selection = match filter.selection(&scope, global.zone())? {
        Some(selection) => selection,
        None => {
            let handles = scope.listed(global.namespace())?;
            invocation.selectors = handles.iter().map(|handle| handle.sequence.to_string()).collect();
            Selection::handles(handles, Filter::new())
        }
    };
    let selection = if dry_run { selection.dry_run() } else { selection };
    let steps = global.client()?.move_matching(selection, to_queue).await?;
    let last = report(global.output, steps, Verb::Move, dry_run, None).await?;
    if !dry_run {
        check_complete(&last, &invocation)?;
    }
    let advice = match scope.message_id {
        Some(_) => "; to move a failed message, give its sequence number",
        None if filter.states.is_empty() => "; to move failed messages, use --state failed",
        None => "",
    };
    ensure!(last.matched > 0, "no message in {} matches{advice}", scope.place());
    Ok(())
}

async fn run(global: &GlobalArguments, arguments: &SelectorArguments, change: Change<'_>) -> anyhow::Result<()> {
    let invocation = arguments.invocation(global, change)?;
    let mutation = apply(global, arguments, &invocation, change);
    delayed::guard(global, &invocation, &arguments.scope, &arguments.filter, arguments.dry_run, mutation).await
}

async fn apply(
    global: &GlobalArguments,
    arguments: &SelectorArguments,
    invocation: &Invocation,
    change: Change<'_>,
) -> anyhow::Result<()> {
    let selector = arguments.selector(global.namespace(), global.zone())?;
    let client = global.client()?;
    let forgets = matches!(change, Change::Recall { forget_history: true });
    let is_by_id = arguments.scope.message_id.is_some();
    match selector {
        Selector::Named(target) => {
            let last_place = if forgets { Some(forgotten::last_place(&client, &arguments.scope).await?) } else { None };
            let results = mutate_named(global.output, &client, target, change).await?;
            if let Some(last_place) = last_place
                && forgotten::have_left(&results, is_by_id)
            {
                return forgotten::conclude_named(global.output, &client, &results, last_place).await;
            }
            conclude_named(&results, invocation, is_by_id)
        }
        Selector::Matching(selection) => {
            if arguments.confirm.will_ask() && !arguments.dry_run {
                let loss = change.loss(&client, selection.clone()).await?;
                let scope = if arguments.filter.all { ", including any that are not due yet" } else { "" };
                arguments.confirm.ask(&format!("This {loss} in {}{scope}.", arguments.scope.place()))?;
            }
            let last = mutate_matching(global.output, &client, selection, change, arguments.dry_run).await?;
            if arguments.dry_run {
                return Ok(());
            }
            check_complete(&last, invocation)?;
            if forgets {
                return forgotten::conclude_matching(global.output, &last, is_by_id);
            }
            if arguments.filter.asks_for_failures() {
                return Received { revoked: last.revoked, ..Received::default() }.check();
            }
            received(&last).check()
        }
    }
}

/// Applies the change to each page of the target, and prints and returns the results.
async fn mutate_named(
    format: OutputFormat,
    client: &Client,
    mut target: Target,
    change: Change<'_>,
) -> anyhow::Result<Vec<MutationResult>> {
    let mut results = Vec::new();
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
                (Change::Reschedule(_, Some(_)), MutationOutcome::Done | MutationOutcome::Revoked) => {
                    mutation.due_at_ms.map(DueTime::exact)
                }
                (Change::Reschedule(time, None), MutationOutcome::Done | MutationOutcome::Revoked) => {
                    time.read_back(client, mutated).await
                }
                _ => None,
            };
            shared = shared.or(due);
            print(format, mutated, change.verb(), due)?;
        }
        results.extend_from_slice(&mutation.mutated);
        // A message ID can match many messages, so the results are paginated.
        match mutation.mutated.last() {
            Some(last) if mutation.has_more => target = target.after(last.handle.sequence),
            _ => break,
        }
    }
    Ok(results)
}

/// Like [`conclude`], but also tells how to reach the messages that a delayed exchange holds.
fn conclude_named(results: &[MutationResult], invocation: &Invocation, is_by_id: bool) -> anyhow::Result<()> {
    let outcomes: Vec<_> = results.iter().map(|result| result.outcome).collect();
    let advice = invocation.for_held_messages(results);
    match conclude(&outcomes, invocation.verb, is_by_id) {
        Err(error) if !advice.is_empty() && invocation.verb != Verb::Retry => bail!("{error}{advice}"),
        concluded => concluded,
    }
}

/// Fails unless every message was changed, and no handler has received a recalled or revoked one.
fn conclude(outcomes: &[MutationOutcome], verb: Verb, is_by_id: bool) -> anyhow::Result<()> {
    use MutationOutcome::{Done, Failed, RetryCancelled, Revoked};
    let Some(&newest) = outcomes.last() else {
        bail!("message not found in the queue; run `dwell get QUEUE --message-id ID` to see its history");
    };
    // If no message with the ID is stored, the outcomes are earlier endings, and only the newest counts.
    let may_be_endings = is_by_id && !outcomes.iter().any(|&outcome| outcome == Done || verb.is_skipped(outcome));
    if may_be_endings || outcomes.len() == 1 {
        ensure!(verb.is_applied(newest), "the message could not be {}: {}", verb.done(), verb.describe(newest));
    } else {
        let skipped = outcomes.iter().filter(|&&outcome| !verb.is_applied(outcome)).count();
        let messages = output::plural(outcomes.len(), "message");
        ensure!(skipped == 0, "{skipped} of {messages} could not be {}", verb.done());
    }
    let count = |wanted: MutationOutcome| outcomes.iter().filter(|outcome| **outcome == wanted).count() as u64;
    Received { revoked: count(Revoked), retries_cancelled: count(RetryCancelled), failed: count(Failed) }.check()
}

/// Applies the change to a selection, prints the progress, and returns the final totals.
async fn mutate_matching(
    format: OutputFormat,
    client: &Client,
    selection: Selection,
    change: Change<'_>,
    dry_run: bool,
) -> anyhow::Result<MutationProgress> {
    let due = match change {
        Change::Reschedule(time, None) => time.predict(client).await,
        _ => None,
    };
    let steps = change.matching(client, selection).await?;
    report(format, steps, change.verb(), dry_run, due).await
}

fn is_unknown_id(mutated: &MutationResult) -> bool {
    matches!(mutated.outcome, MutationOutcome::Unknown | MutationOutcome::Gone) && mutated.handle.sequence == 0
}

fn print(format: OutputFormat, mutated: &MutationResult, verb: Verb, due: Option<DueTime>) -> anyhow::Result<()> {
    let text = verb.describe(mutated.outcome);
    let handle = &mutated.handle;
    let mut value = json_fields! {
        handle => namespace, queue, sequence;
        "outcome": value_name(mutated.outcome),
    };
    let mut text = format!("{}  {text}", handle_text(handle));
    if let Some(queue) = &mutated.holding_queue {
        text.push_str(&format!(" in {queue}"));
        value["holding_queue"] = queue.as_str().into();
    }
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
        let filter = Filter::new().state(dwell_client::MessageState::Ready).header("k", "v").due_before_ms(9);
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
        let error = |outcomes: [Outcome; 2], is_by_id| conclude(&outcomes, Verb::Recall, is_by_id).unwrap_err();
        assert!(error([Outcome::Revoked, Outcome::Acknowledged], true).to_string().contains("already acknowledged"));
        assert!(error([Outcome::Replaced, Outcome::Revoked], true).is::<Received>());
        assert!(error([Outcome::Revoked, Outcome::Done], true).is::<Received>());
        assert!(!error([Outcome::Replaced, Outcome::Revoked], false).is::<Received>());
        assert!(!error([Outcome::Leased, Outcome::Done], true).is::<Received>());
    }

    #[test]
    fn a_job_that_ran_is_removed_only_by_a_recall() {
        use MutationOutcome::{Done, Failed, Held, Replaced, RetryCancelled};
        for is_by_id in [true, false] {
            let is_received = |outcomes: &[_], verb| conclude(outcomes, verb, is_by_id).unwrap_err().is::<Received>();
            for outcome in [RetryCancelled, Failed] {
                assert!(is_received(&[outcome], Verb::Recall));
                assert!(is_received(&[outcome, Done], Verb::Recall));
                assert!(!is_received(&[Held, outcome], Verb::Recall));
                assert!(!is_received(&[outcome], Verb::Reschedule));
            }
            assert!(!is_received(&[Replaced, Done], Verb::Retry));
        }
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
        assert!(parse("--delay 1s --working-days 1").is_err());
        assert!(parse("--calendar office --working-days 1").is_ok());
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
