//! `dwell recall`, `dwell reschedule`, `dwell expire`, `dwell redrive`: change plans for messages that no consumer has.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use dwell_client::{
    Client, Error, NewTime, ReviseProgress, Revised, Revising, Revision, RevisionOutcome, Selection, Target,
};
use futures::StreamExt;
use serde_json::{Value, json};

use super::filter::{ConditionArguments, StateArgument};
use super::target;
use crate::arguments::{GlobalArguments, Output};
use crate::output;
use crate::render::handle_text;
use crate::times::{parse_duration, parse_time_ms};

/// For the help.
pub const EXIT_STATUS: &str = "Exit status: 0 if it is done to each message that is named, or matches (there may be none); 1 if \
                               it is not done to one, since a consumer has it, or it is gone.";

const REDRIVEN: &str = "redriven";

/// Which messages.
#[derive(Debug, Args)]
pub struct WhichArguments {
    /// The queue, or a handle as `dwell publish` prints it
    #[arg(value_name = "QUEUE|HANDLE")]
    queue: String,
    /// Sequences of messages in the queue, or more handles
    #[arg(value_name = "SEQUENCE", conflicts_with_all = ["message_id", "all", "states", "conditions"])]
    sequences: Vec<String>,
    /// All messages with this id of the application's
    #[arg(long, value_name = "ID", conflicts_with_all = ["all", "states", "conditions"])]
    message_id: Option<String>,
    #[command(flatten)]
    filter: FilterArguments,
    /// Also messages that a consumer has: its lease is cut
    #[arg(long)]
    revoke: bool,
    /// Only count the messages that match, and change nothing
    #[arg(long, conflicts_with_all = ["sequences", "message_id"])]
    dry_run: bool,
}

/// All conditions must hold.
#[derive(Debug, Args)]
struct FilterArguments {
    /// All messages of the queue
    #[arg(long, conflicts_with_all = ["states", "conditions"])]
    all: bool,
    /// Messages in this state; may be given several times
    #[arg(long = "state", value_enum)]
    states: Vec<StateArgument>,
    #[command(flatten)]
    conditions: ConditionArguments,
}

#[derive(Debug, Args)]
pub struct RecallArguments {
    #[command(flatten)]
    which: WhichArguments,
}

#[derive(Debug, Args)]
pub struct ExpireArguments {
    #[command(flatten)]
    which: WhichArguments,
}

#[derive(Debug, Args)]
pub struct RescheduleArguments {
    #[command(flatten)]
    which: WhichArguments,
    #[command(flatten)]
    time: TimeArguments,
}

#[derive(Debug, Args)]
pub struct RedriveArguments {
    /// The queue that holds the dead letters
    queue: String,
    /// Send them all to this queue. Without it, each goes to the queue that it died in last
    #[arg(long, value_name = "QUEUE")]
    to: Option<String>,
    #[command(flatten)]
    filter: FilterArguments,
    /// Only count the messages that match, and move nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct TimeArguments {
    /// Ready after so long, from now
    #[arg(long, value_parser = parse_duration)]
    delay: Option<Duration>,
    /// Ready at this time: 2030-01-01T12:00:00Z, 2030-01-01T13:00:00+01:00, or milliseconds since 1970
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms, allow_hyphen_values = true)]
    deliver_at: Option<i64>,
}

impl TimeArguments {
    fn time(&self) -> NewTime {
        match self.deliver_at {
            Some(at_ms) => NewTime::at_ms(at_ms),
            None => NewTime::after(self.delay.unwrap_or_default()),
        }
    }
}

/// The messages that a command line names.
#[derive(Debug, PartialEq)]
enum Which {
    These(Target),
    Matching(Selection),
}

impl WhichArguments {
    fn which(&self, namespace: &str) -> anyhow::Result<Which> {
        if let Some(message_id) = &self.message_id {
            return Ok(Which::These(self.revoking(Target::message_id(&self.queue, message_id), Target::revoke)));
        }
        if let Some(selection) = self.filter.selection(&self.queue) {
            let selection = self.revoking(selection, Selection::revoke);
            return Ok(Which::Matching(if self.dry_run { selection.count_only() } else { selection }));
        }
        if self.dry_run {
            bail!("--dry-run counts what a filter chooses: give conditions such as --header KEY=VALUE, or --all");
        }
        let (queue, sequences) = target::sequences(namespace, &self.queue, &self.sequences)?;
        Ok(Which::These(self.revoking(Target::sequences(queue, sequences), Target::revoke)))
    }

    fn revoking<T>(&self, which: T, revoke: fn(T) -> T) -> T {
        if self.revoke { revoke(which) } else { which }
    }
}

impl FilterArguments {
    /// None if there is no condition, nor `--all`. Whether the conditions leave messages out is the server's to judge.
    fn selection(&self, queue: &str) -> Option<Selection> {
        if self.all {
            return Some(Selection::all(queue));
        }
        let is_given = !self.states.is_empty() || self.conditions.are_given();
        let filter = self.states.iter().fold(self.conditions.filter(), |filter, state| filter.state((*state).into()));
        is_given.then(|| Selection::matching(queue, filter))
    }
}

/// What is done to the messages.
#[derive(Debug, Clone, Copy)]
enum Change {
    Recall,
    Reschedule(NewTime),
    Expire,
}

impl Change {
    async fn these(self, client: &Client, target: Target) -> Result<Revision, Error> {
        match self {
            Change::Recall => client.recall(target).await,
            Change::Reschedule(time) => client.reschedule(target, time).await,
            Change::Expire => client.expire_now(target).await,
        }
    }

    async fn matching(self, client: &Client, selection: Selection) -> Result<Revising, Error> {
        match self {
            Change::Recall => client.recall_matching(selection).await,
            Change::Reschedule(time) => client.reschedule_matching(selection, time).await,
            Change::Expire => client.expire_matching(selection).await,
        }
    }

    fn done(self) -> &'static str {
        match self {
            Change::Recall => "recalled",
            Change::Reschedule(_) => "rescheduled",
            Change::Expire => "expired",
        }
    }
}

pub async fn recall(global: &GlobalArguments, arguments: RecallArguments) -> anyhow::Result<()> {
    run(global, &arguments.which, Change::Recall).await
}

pub async fn expire(global: &GlobalArguments, arguments: ExpireArguments) -> anyhow::Result<()> {
    run(global, &arguments.which, Change::Expire).await
}

pub async fn reschedule(global: &GlobalArguments, arguments: RescheduleArguments) -> anyhow::Result<()> {
    run(global, &arguments.which, Change::Reschedule(arguments.time.time())).await
}

pub async fn redrive(global: &GlobalArguments, arguments: RedriveArguments) -> anyhow::Result<()> {
    let RedriveArguments { queue, to, filter, dry_run } = arguments;
    let Some(selection) = filter.selection(&queue) else {
        bail!("say which messages: --all for every ready one, or conditions such as --header KEY=VALUE");
    };
    let selection = if dry_run { selection.count_only() } else { selection };
    let client = global.client()?;
    let steps = client.redrive_matching(selection, to.as_deref()).await?;
    let last = report(global.output, steps, REDRIVEN, dry_run).await?;
    let stayed = last.without_origin + last.queue_missing + last.queue_full;
    if stayed > 0 && !dry_run {
        // The line above says why.
        bail!("{stayed} messages stayed in `{queue}`");
    }
    Ok(())
}

async fn run(global: &GlobalArguments, which: &WhichArguments, change: Change) -> anyhow::Result<()> {
    let (which, dry_run) = (which.which(global.namespace())?, which.dry_run);
    let client = global.client()?;
    match which {
        Which::These(target) => these(global.output, &client, target, change).await,
        Which::Matching(selection) => matching(global.output, &client, selection, change, dry_run).await,
    }
}

async fn these(format: Output, client: &Client, mut target: Target, change: Change) -> anyhow::Result<()> {
    let (mut named, mut done) = (0, 0);
    loop {
        let revision = change.these(client, target.clone()).await?;
        if revision.revised.iter().all(is_unknown_id) {
            // By a message id that nothing is known of. Behind others, there are no more.
            break;
        }
        revision.revised.iter().try_for_each(|revised| print(format, revised, change))?;
        named += revision.revised.len();
        done += revision.revised.iter().filter(|revised| revised.outcome == RevisionOutcome::Done).count();
        // By message id there may be more.
        match revision.revised.last() {
            Some(last) if revision.has_more => target = target.after(last.handle.sequence),
            _ => break,
        }
    }
    if named == 0 {
        bail!(
            "there is no such message, and the queue remembers none; `dwell browse QUEUE` shows what stands in the queue"
        );
    }
    if done < named {
        // The lines above say why.
        bail!("{} of {named} messages were not {} by this command", named - done, change.done());
    }
    Ok(())
}

async fn matching(
    format: Output,
    client: &Client,
    selection: Selection,
    change: Change,
    dry_run: bool,
) -> anyhow::Result<()> {
    let steps = change.matching(client, selection).await?;
    let last = report(format, steps, change.done(), dry_run).await?;
    if last.leased > 0 && !dry_run {
        // Somebody works on them: who acts as if nobody did is to stop here.
        bail!("{} messages that match were not {}: consumers have them", last.leased, change.done());
    }
    Ok(())
}

/// Prints the progress after each step, and answers the last.
async fn report(
    format: Output,
    mut steps: Revising,
    done: &'static str,
    dry_run: bool,
) -> anyhow::Result<ReviseProgress> {
    let mut last = ReviseProgress::default();
    while let Some(progress) = steps.next().await {
        last = progress?;
        let text = if dry_run { counted_text(&last, done) } else { progress_text(&last, done) };
        output::say(format, text, progress_json(&last, dry_run))?;
    }
    Ok(last)
}

fn is_unknown_id(revised: &Revised) -> bool {
    revised.outcome == RevisionOutcome::Unknown && revised.handle.sequence == 0
}

fn print(format: Output, revised: &Revised, change: Change) -> anyhow::Result<()> {
    let (name, text) = match revised.outcome {
        RevisionOutcome::Done => ("done", change.done()),
        RevisionOutcome::Leased => ("leased", "left alone: a consumer has it (--revoke takes it back)"),
        RevisionOutcome::Gone => ("gone", "gone, and the queue does not remember how"),
        RevisionOutcome::Unknown => ("unknown", "unknown: there was no such message that the queue remembers"),
        RevisionOutcome::Recalled => ("recalled", "recalled before"),
        RevisionOutcome::Acknowledged => ("acknowledged", "gone: a consumer has acknowledged it"),
        RevisionOutcome::Expired => ("expired", "gone: it has expired"),
        RevisionOutcome::Discarded => ("discarded", "gone: it was rejected, came back too often, or had to make room"),
        RevisionOutcome::DoneOrGone => {
            ("done_or_gone", "gone: by this command, whose first answer was lost, or before")
        }
    };
    let handle = &revised.handle;
    let value = json!({
        "namespace": handle.namespace,
        "queue": handle.queue,
        "sequence": handle.sequence,
        "outcome": name,
    });
    output::say(format, format!("{}  {text}", handle_text(handle)), value)
}

fn progress_text(progress: &ReviseProgress, done: &str) -> String {
    let leased = match progress.leased {
        0 => String::new(),
        leased => format!(", {leased} left alone because consumers have them{}", revoking(done, "takes")),
    };
    let (unchanged, stayed) = (unchanged_text(progress), stayed_text(progress));
    let end = if progress.done { "; that was all" } else { " ..." };
    format!("{} messages looked at, {} {done}{unchanged}{leased}{stayed}{end}", progress.examined, progress.revised)
}

fn counted_text(progress: &ReviseProgress, done: &str) -> String {
    let leased = match progress.leased {
        0 => String::new(),
        leased => format!(", {leased} left alone because consumers have them{}", revoking(done, "would take")),
    };
    let stayed = progress.leased + progress.without_origin + progress.queue_missing;
    let would_be = progress.matched.saturating_sub(stayed);
    let (unchanged, stayed) = (unchanged_text(progress), stayed_text(progress));
    let end = if progress.done { "; nothing was changed" } else { " ..." };
    format!("{} messages looked at, {would_be} would be {done}{unchanged}{leased}{stayed}{end}", progress.examined)
}

/// Those that a rescheduling has nothing to do with. Before the last step they are not all counted.
fn unchanged_text(progress: &ReviseProgress) -> String {
    match progress.unchanged {
        0 => String::new(),
        unchanged => format!(", {unchanged} had that time already"),
    }
}

/// How to get at messages that consumers have. A redrive takes none.
fn revoking(done: &str, takes: &str) -> String {
    if done == REDRIVEN { String::new() } else { format!(" (--revoke {takes} them back)") }
}

/// Why messages stay that were to be redriven.
fn stayed_text(progress: &ReviseProgress) -> String {
    let reasons = [
        (progress.without_origin, "that came from no other queue (--to sends them to one)"),
        (progress.queue_missing, "whose queue does not exist any more (--to sends them to another)"),
        (progress.queue_full, "whose queue is full"),
    ];
    let stay = reasons.into_iter().filter(|(messages, _)| *messages > 0);
    stay.map(|(messages, reason)| format!(", {messages} left alone {reason}")).collect()
}

fn progress_json(progress: &ReviseProgress, dry_run: bool) -> Value {
    json!({
        "dry_run": dry_run,
        "examined": progress.examined,
        "matched": progress.matched,
        "revised": progress.revised,
        "leased": progress.leased,
        "unchanged": progress.unchanged,
        "without_origin": progress.without_origin,
        "queue_missing": progress.queue_missing,
        "queue_full": progress.queue_full,
        "done": progress.done,
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use dwell_client::{Filter, MessageState};

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        reschedule: RescheduleArguments,
    }

    fn parse(line: &str) -> anyhow::Result<Which> {
        let words = ["line", "--delay", "5s"].into_iter().chain(line.split_whitespace());
        Line::try_parse_from(words)?.reschedule.which.which("default")
    }

    #[test]
    fn messages_are_named_by_sequence_by_id_or_by_filter() {
        assert_eq!(parse("q 7 8").unwrap(), Which::These(Target::sequences("q", [7, 8])));
        assert_eq!(parse("default/q/7 --revoke").unwrap(), Which::These(Target::sequences("q", [7]).revoke()));
        assert_eq!(parse("q --message-id m").unwrap(), Which::These(Target::message_id("q", "m")));
        let filter = Filter::new().state(MessageState::Ready).header("k", "v").due_before_ms(9);
        let selection = Selection::matching("q", filter);
        assert_eq!(parse("q --state ready --header k=v --due-before 9").unwrap(), Which::Matching(selection));
        assert_eq!(parse("q --all --revoke").unwrap(), Which::Matching(Selection::all("q").revoke()));
        // The server refuses it, for it leaves nothing out.
        let everything = Selection::matching("q", Filter::new());
        assert_eq!(parse("q --priority-min 0").unwrap(), Which::Matching(everything));
    }

    #[test]
    fn a_whole_queue_is_not_chosen_by_saying_nothing_nor_two_ways_at_once() {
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
    fn what_a_filter_chooses_can_be_counted_first() {
        let selection = Selection::all("q").revoke().count_only();
        assert_eq!(parse("q --all --revoke --dry-run").unwrap(), Which::Matching(selection));
        assert!(parse("q 7 --dry-run").is_err());
        assert!(parse("q --message-id m --dry-run").is_err());
        assert!(parse("q --dry-run").unwrap_err().to_string().contains("--header"));
        let counted = ReviseProgress { examined: 10, leased: 2, matched: 5, done: true, ..Default::default() };
        let text = counted_text(&counted, "recalled");
        assert!(text.starts_with("10 messages looked at, 3 would be recalled, 2 left alone"), "{text}");
        assert!(text.ends_with("; nothing was changed"), "{text}");
        let value = progress_json(&counted, true);
        assert_eq!((&value["dry_run"], &value["matched"], &value["revised"]), (&json!(true), &json!(5), &json!(0)));
    }

    #[test]
    fn a_new_time_is_needed_and_only_one() {
        let parse = |line: &str| Line::try_parse_from(["line", "q", "7"].into_iter().chain(line.split_whitespace()));
        assert!(parse("").is_err());
        assert!(parse("--delay 1s --deliver-at 5").is_err());
        assert_eq!(parse("--deliver-at 5").unwrap().reschedule.time.time(), NewTime::at_ms(5));
        let delay = Duration::from_secs(1);
        assert_eq!(parse("--delay 1s").unwrap().reschedule.time.time(), NewTime::after(delay));
    }

    #[test]
    fn progress_says_when_it_is_done() {
        let progress = ReviseProgress { examined: 4000, revised: 10, leased: 2, matched: 12, ..Default::default() };
        let text = progress_text(&progress, "recalled");
        assert!(text.starts_with("4000 messages looked at, 10 recalled, 2 left alone"), "{text}");
        assert!(text.ends_with("..."));
        assert!(progress_text(&ReviseProgress { done: true, ..progress }, "expired").ends_with("that was all"));
        assert_eq!(progress_json(&progress, false)["revised"], 10);
    }

    #[test]
    fn a_redrive_says_why_messages_stay() {
        let progress = ReviseProgress {
            examined: 9,
            revised: 3,
            leased: 1,
            without_origin: 2,
            queue_full: 3,
            matched: 9,
            done: true,
            ..Default::default()
        };
        let text = progress_text(&progress, REDRIVEN);
        assert!(
            text.contains("3 redriven, 1 left alone because consumers have them, 2 left alone that came"),
            "{text}"
        );
        assert!(text.ends_with("3 left alone whose queue is full; that was all"), "{text}");
        assert!(counted_text(&progress, REDRIVEN).contains("6 would be redriven"));
    }
}
