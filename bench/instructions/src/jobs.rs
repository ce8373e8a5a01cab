//! Measures replace by ID and message history in the state machine, by the method of [`super::machine`].

use std::mem::forget;

use anyhow::{Context as _, ensure};
use dwell_machine::{Ack, Command, ConflictAction, HistorySettings, Lease, OnConflict};

use crate::machine::{BATCH, QUEUE, Replica, attach, batches, leases};

const DELAY_MS: u64 = 3_600_000;
/// A prime that scatters consecutive numbers, so that replacements do not follow the order of storage.
const STRIDE: u64 = 7919;
/// A history size that the first round exceeds, so that the count includes the deletion of old events.
const HISTORY_BYTES: u64 = 256 << 10;

/// Publishes delayed messages without IDs. This is the reference for [`replace`].
pub fn publish_delayed(prepared: u64, messages: u64) -> anyhow::Result<()> {
    schedule(Replica::new()?, batches(prepared, |_| DELAY_MS), messages, messages)
}

/// Replaces the messages of a queue that holds `waiting` IDs, a multiple of [`BATCH`]. If it is 0, every ID is new.
pub fn replace(prepared: u64, messages: u64, waiting: u64) -> anyhow::Result<()> {
    let mut replica = Replica::new()?;
    for command in with_ids(waiting, DELAY_MS, None, |number| number) {
        replica.apply(command)?;
    }
    let on_conflict = Some(OnConflict { action: ConflictAction::Replace.into(), max_wait_ms: 0 });
    let id = |number: u64| (number * STRIDE).checked_rem(waiting).unwrap_or(number);
    let expected = if waiting == 0 { messages } else { waiting };
    schedule(replica, with_ids(prepared, DELAY_MS, on_conflict, id), messages, expected)
}

fn schedule(mut replica: Replica, commands: Vec<Command>, messages: u64, expected: u64) -> anyhow::Result<()> {
    let mut commands = commands.into_iter();
    for command in commands.by_ref().take((messages / BATCH) as usize) {
        replica.now_ms += 1;
        replica.apply(command)?;
    }
    let scheduled = replica.machine.queue(QUEUE).context("the queue does not exist")?.counts.scheduled;
    ensure!(scheduled == expected, "expected {expected} scheduled messages, got {scheduled}");
    forget((replica, commands));
    Ok(())
}

/// Publishes, delivers and acknowledges messages that have IDs, with or without history.
pub fn history(prepared: u64, messages: u64, enabled: bool) -> anyhow::Result<()> {
    let bytes_max = if enabled { HISTORY_BYTES } else { 0 };
    let settings = HistorySettings { disabled: !enabled, bytes_max, ..Default::default() };
    let mut replica = Replica::with_history(Some(settings))?;
    replica.apply(attach())?;
    let mut commands = with_ids(prepared, 0, None, |number| number).into_iter();
    for command in commands.by_ref().take((messages / BATCH) as usize) {
        let leases: Vec<Lease> = leases(&replica.apply(command)?.effects).collect();
        ensure!(leases.len() as u64 == BATCH, "expected {BATCH} deliveries, got {}", leases.len());
        replica.apply(Command::Ack(Ack { queue: QUEUE.into(), leases }))?;
    }
    let bytes = replica.machine.queue(QUEUE).context("the queue does not exist")?.history_bytes;
    ensure!((bytes > 0) == enabled, "unexpected history size of {bytes} bytes");
    forget((replica, commands));
    Ok(())
}

/// Returns publish commands in which message `n` has the ID `id(n)`.
fn with_ids(messages: u64, delay_ms: u64, on_conflict: Option<OnConflict>, id: impl Fn(u64) -> u64) -> Vec<Command> {
    let mut commands = batches(messages, |_| delay_ms);
    let all = commands.iter_mut().filter_map(|command| match command {
        Command::Publish(publish) => Some(&mut publish.messages),
        _ => None,
    });
    for (number, message) in (0..).zip(all.flatten()) {
        message.content.message_id = format!("job-{:08}", id(number));
        message.on_conflict = on_conflict;
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_run_partially_and_completely() {
        for messages in [BATCH, 3 * BATCH] {
            publish_delayed(3 * BATCH, messages).unwrap();
            for waiting in [0, BATCH, 4 * BATCH] {
                replace(3 * BATCH, messages, waiting).unwrap();
            }
            for enabled in [false, true] {
                history(3 * BATCH, messages, enabled).unwrap();
            }
        }
    }
}
