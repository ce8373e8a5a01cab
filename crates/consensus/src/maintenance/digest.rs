//! Computes a digest (hash) of a replica's state, so that replicas on different nodes can be compared.

use std::time::Duration;

use dwell_machine::{Command, Release, StateDigest};

use crate::group::Group;
use crate::raft::error::DigestError;
use crate::raft::handle::with_state_held;
use crate::raft::state_machine::StateMachine;

/// The interval between filler entries. An idle leader appends these entries to reach the log index at which a digest
/// was requested. Pacing them gives the other nodes time to receive their digest requests before the log passes that
/// index.
const TICK_INTERVAL: Duration = Duration::from_millis(5);
/// The number of filler log entries to propose at intervals of [`TICK_INTERVAL`]. After that, entries are proposed
/// without delay, so that the log quickly reaches a target index that is far ahead.
const TICKS_PACED: u32 = 200;

/// Hashes this replica's state at log index `at_index`, and returns the index and the digest. If `at_index` is `None`,
/// the state is hashed after the next entry is applied.
///
/// Hashing reads the entire state store. If there are no other writes, the leader appends entries to reach the index.
///
/// # Errors
///
/// Fails if the index is not reached within `reach_timeout`.
pub async fn state_digest(
    group: &Group,
    at_index: Option<u64>,
    reach_timeout: Duration,
) -> Result<(u64, StateDigest), DigestError> {
    let pending = with_state_held(group.raft(), move |state_machine: &mut StateMachine| {
        let requested = state_machine.request_digest(at_index);
        async move {
            let (pending, begun) = requested?;
            if let Some(begun) = begun {
                // Ignore any error here. If the digest cannot be computed, `pending.answer` reports the cause.
                let _ = begun.await;
            }
            Ok::<_, DigestError>(pending)
        }
    });
    let mut pending = pending.await.map_err(|_| DigestError::Stopped)??;
    let index = pending.index;
    tokio::select! {
        biased;
        // An error means that the digest will not be computed. `pending.answer` reports the cause.
        _ = &mut pending.begun => {}
        () = tick(group) => {}
        error = group.progress().stalled_or_timed_out(index, reach_timeout) => return Err(error.into()),
    }
    let digest = pending.answer.await.map_err(|_| DigestError::Stopped)??;
    Ok((index, digest))
}

/// Advances the log by proposing `Release` commands in a loop whenever this node is the leader. Never returns.
async fn tick(group: &Group) {
    let mut ticks = 0;
    loop {
        let leads = group.leadership.borrow().is_local;
        if !leads || ticks < TICKS_PACED {
            tokio::time::sleep(TICK_INTERVAL).await;
        }
        if leads && group.proposer.propose(Command::Release(Release::default())).await.is_err() {
            tokio::time::sleep(TICK_INTERVAL).await;
        }
        ticks += u32::from(leads && ticks < TICKS_PACED);
    }
}
