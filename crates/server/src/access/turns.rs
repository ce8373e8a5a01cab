//! Turns at hashing passwords: slow work that anybody may ask for who can connect.
//!
//! Turns are shared out between the addresses that ask, so that whoever floods a node waits behind himself; and administrators, who set
//! passwords, have a share of their own.

use std::sync::LazyLock;
use std::time::Duration;

use dwell_shares::{Share, Shares};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::password::PasswordError;
use crate::asker::Asker;

/// Of so many processors one may compute hashes: each takes 19 MiB and some 20 ms of it, for whoever asks.
const PROCESSORS_PER_WORKER: usize = 4;
/// Those who stand in line for each worker. The more, the longer somebody waits who comes when others have come first.
const LINE_PER_WORKER: usize = 4;
/// Calls that may wait, in line or for a place in it. More are refused, to be repeated.
pub const WAITING_MAX: usize = 256;

static HASHING: LazyLock<Hashing> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let workers = (processors / PROCESSORS_PER_WORKER).max(1);
    Hashing {
        waiting: Shares::new(WAITING_MAX),
        line: Shares::new(workers * LINE_PER_WORKER),
        workers: Semaphore::new(workers),
    }
});

struct Hashing {
    waiting: Shares<Asker>,
    line: Shares<Asker>,
    workers: Semaphore,
}

/// The right to compute a hash.
pub struct Turn {
    _place: Share<Asker>,
    _worker: SemaphorePermit<'static>,
}

impl Turn {
    /// Waits for it, not before `pause` is over.
    pub async fn wait_for(asker: Asker, pause: Duration) -> Result<Turn, PasswordError> {
        let Hashing { waiting, line, workers } = &*HASHING;
        let _waiting = waiting.take(asker.clone(), 1).ok_or(PasswordError::Busy)?;
        tokio::time::sleep(pause).await;
        let place = line.wait_for(asker, 1).await;
        Ok(Turn { _place: place, _worker: workers.acquire().await.map_err(|_| PasswordError::Busy)? })
    }

    /// Does slow work on a thread where nobody waits for it.
    pub async fn work<T: Send + 'static>(self, slow: impl FnOnce() -> T + Send + 'static) -> Result<T, PasswordError> {
        let working = tokio::task::spawn_blocking(move || {
            // The work goes on when its call is given up, and so must the turn.
            let _turn = self;
            slow()
        });
        working.await.map_err(|error| PasswordError::Hash(error.to_string()))
    }
}

/// Calls that wait until a password can be hashed.
pub fn waiting() -> usize {
    HASHING.waiting.taken()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_turn_lasts_as_long_as_its_work_also_when_the_call_is_given_up() {
        static WORKERS: Semaphore = Semaphore::const_new(1);
        let _place = Shares::new(LINE_PER_WORKER).wait_for(Asker::Administrator, 1).await;
        let turn = Turn { _place, _worker: WORKERS.acquire().await.unwrap() };
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        assert!(turn.work(move || finished.recv()).now_or_never().is_none());
        assert_eq!(WORKERS.available_permits(), 0);
        drop(finish);
        drop(WORKERS.acquire().await.unwrap());
    }
}
