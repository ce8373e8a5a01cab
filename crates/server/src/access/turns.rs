//! Turns at hashing passwords: slow work that anybody may ask for who can connect.
//!
//! Each address has one hash computed at a time, so that whoever floods a node waits behind himself; administrators, who set passwords, count as one
//! more. After a wrong password its address rests: who guesses has a small part of a processor, whatever names he tries.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

use dwell_shares::Shares;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::password::PasswordError;
use crate::asker::Asker;

/// Of so many processors one may compute hashes: each takes 19 MiB and some 20 ms of it, for whoever asks.
const PROCESSORS_PER_WORKER: usize = 4;
/// A rest is so many times as long as the hash took, and no longer than that.
const REST_TIMES: u32 = 9;
const REST_MAX: Duration = Duration::from_millis(500);
/// Calls that may wait. More are refused, to be repeated.
pub const WAITING_MAX: usize = 256;

static HASHING: LazyLock<Hashing> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    Hashing::new((processors / PROCESSORS_PER_WORKER).max(1))
});

struct Hashing {
    waiting: Shares<Asker>,
    /// One permit for each who waits, works or rests.
    own: Mutex<HashMap<Asker, Weak<Semaphore>>>,
    workers: Arc<Semaphore>,
}

/// The right to compute a hash.
pub struct Turn {
    own: OwnedSemaphorePermit,
    worker: OwnedSemaphorePermit,
}

impl Hashing {
    fn new(workers: usize) -> Hashing {
        Hashing { waiting: Shares::new(WAITING_MAX), own: Mutex::default(), workers: Arc::new(Semaphore::new(workers)) }
    }

    async fn turn(&self, asker: Asker, pause: Duration) -> Result<Turn, PasswordError> {
        let _waiting = self.waiting.take(asker.clone(), 1).ok_or(PasswordError::Busy)?;
        tokio::time::sleep(pause).await;
        let own = self.permits_of(asker).acquire_owned().await.map_err(|_| PasswordError::Busy)?;
        Ok(Turn { own, worker: self.workers.clone().acquire_owned().await.map_err(|_| PasswordError::Busy)? })
    }

    fn permits_of(&self, asker: Asker) -> Arc<Semaphore> {
        let mut all = self.own.lock();
        all.retain(|_, permits| permits.strong_count() > 0);
        all.get(&asker).and_then(Weak::upgrade).unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(1));
            all.insert(asker, Arc::downgrade(&permits));
            permits
        })
    }
}

impl Turn {
    /// Waits for it, not before `pause` is over.
    pub async fn wait_for(asker: Asker, pause: Duration) -> Result<Turn, PasswordError> {
        HASHING.turn(asker, pause).await
    }

    /// Does slow work on a thread where nobody waits for it.
    pub async fn work<T: Send + 'static>(self, slow: impl FnOnce() -> T + Send + 'static) -> Result<T, PasswordError> {
        apart(move || {
            let _turn = self;
            slow()
        })
        .await
    }

    /// The same for work that says whether a password is right.
    pub async fn verify(self, is_right: impl FnOnce() -> bool + Send + 'static) -> Result<bool, PasswordError> {
        apart(move || {
            let (Turn { own, worker }, begun) = (self, Instant::now());
            let is_right = is_right();
            drop(worker);
            if !is_right {
                let rest = tokio::time::sleep((begun.elapsed() * REST_TIMES).min(REST_MAX));
                tokio::spawn(rest.map(move |()| drop(own)));
            }
            is_right
        })
        .await
    }
}

/// The work goes on when its call is given up, so its turn has to go with it.
async fn apart<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, PasswordError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| PasswordError::Hash(error.to_string()))
}

/// Calls that wait until a password can be hashed.
pub fn waiting() -> usize {
    HASHING.waiting.taken()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: u8) -> Asker {
        Asker::Address([10, 0, 0, host].into())
    }

    #[tokio::test]
    async fn a_turn_lasts_as_long_as_its_work_also_when_the_call_is_given_up() {
        let hashing = Hashing::new(1);
        let turn = hashing.turn(address(1), Duration::ZERO).await.unwrap();
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        assert!(turn.work(move || finished.recv()).now_or_never().is_none());
        assert_eq!(hashing.workers.available_permits(), 0);
        drop(finish);
        hashing.turn(address(2), Duration::ZERO).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn an_administrator_has_a_place_however_many_calls_of_an_address_wait() {
        let hashing = Hashing::new(1);
        let working = hashing.turn(address(1), Duration::ZERO).await.unwrap();
        let mut flood: Vec<_> = (0..WAITING_MAX).map(|_| Box::pin(hashing.turn(address(1), Duration::ZERO))).collect();
        flood.retain_mut(|call| call.now_or_never().is_none());
        assert_eq!(flood.len(), WAITING_MAX / 2, "the others are refused");
        drop(working);
        hashing.turn(Asker::Administrator, Duration::ZERO).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_wrong_password_its_address_rests_and_nobody_else_does() {
        let hashing = Hashing::new(1);
        let is_free = |asker| hashing.permits_of(asker).available_permits() == 1;
        for is_right in [true, false] {
            let turn = hashing.turn(address(1), Duration::ZERO).await.unwrap();
            let slow = move || {
                std::thread::sleep(Duration::from_millis(1));
                is_right
            };
            assert_eq!(turn.verify(slow).await.unwrap(), is_right);
            assert_eq!((is_free(address(1)), hashing.workers.available_permits()), (is_right, 1));
        }
        assert!(is_free(address(2)) && is_free(Asker::Administrator));
        hashing.turn(address(1), Duration::ZERO).await.unwrap();
    }
}
