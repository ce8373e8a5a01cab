//! Limits how much CPU time the server spends hashing passwords for unauthenticated clients.
//!
//! The server computes one hash at a time per source address, so a flood of logins delays only the address that sent
//! it. Password changes by administrators go through a separate, shared queue. After a wrong password, further attempts
//! from the same address are delayed by a cooldown. A brute-force attack can therefore use only a small fraction of a
//! core, regardless of the user names that it tries.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

use dwell_pools::Shares;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::admission::principal::Principal;

/// The number of CPU cores per concurrent password hash. Hashing is limited because any client can trigger it, and each
/// hash takes 19 MiB of memory and about 20 ms of CPU time.
const PROCESSORS_PER_WORKER: usize = 4;
/// The cooldown after a failed password check, as a multiple of the time taken to hash the password.
const COOLDOWN_FACTOR: u32 = 9;
const COOLDOWN_MAX: Duration = Duration::from_millis(500);
/// The maximum number of requests queued for password hashing. Further requests are rejected and can be retried.
const WAITING_MAX: usize = 256;

static HASHING: LazyLock<HashingLimiter> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    HashingLimiter::new((cores / PROCESSORS_PER_WORKER).max(1))
});

/// An error from hashing or verifying a password.
#[derive(Debug, thiserror::Error)]
pub enum PasswordError {
    /// Too many requests are queued for password hashing. The request can be retried.
    #[error(
        "too many pending logins from this IP address (all addresses share a limit of {WAITING_MAX}); retry with \
         backoff"
    )]
    Busy,
    /// Argon2 failed, or its task did not complete.
    #[error("failed to hash the password: {0}")]
    Hash(String),
}

impl PasswordError {
    /// Returns the gRPC status code to send to the client.
    pub fn code(&self) -> tonic::Code {
        match self {
            PasswordError::Busy => tonic::Code::ResourceExhausted,
            PasswordError::Hash(_) => tonic::Code::Internal,
        }
    }
}

struct HashingLimiter {
    waiting: Shares<Principal>,
    /// Semaphores that limit each client to one password check at a time. A client's semaphore exists only while a
    /// check is queued or running, or during the cooldown after a wrong password.
    own: Mutex<HashMap<Principal, Weak<Semaphore>>>,
    workers: Arc<Semaphore>,
}

/// A permit to compute one password hash.
pub struct HashPermit {
    own: OwnedSemaphorePermit,
    worker: OwnedSemaphorePermit,
}

impl HashingLimiter {
    fn new(workers: usize) -> HashingLimiter {
        HashingLimiter {
            waiting: Shares::new(WAITING_MAX),
            own: Mutex::default(),
            workers: Arc::new(Semaphore::new(workers)),
        }
    }

    async fn permit(&self, principal: Principal, pause: Duration) -> Result<HashPermit, PasswordError> {
        let _waiting = self.waiting.take(principal.clone(), 1).ok_or(PasswordError::Busy)?;
        tokio::time::sleep(pause).await;
        let own = self.semaphore(principal).acquire_owned().await.map_err(|_| PasswordError::Busy)?;
        Ok(HashPermit { own, worker: self.workers.clone().acquire_owned().await.map_err(|_| PasswordError::Busy)? })
    }

    fn semaphore(&self, principal: Principal) -> Arc<Semaphore> {
        let mut all = self.own.lock();
        all.retain(|_, permits| permits.strong_count() > 0);
        all.get(&principal).and_then(Weak::upgrade).unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(1));
            all.insert(principal, Arc::downgrade(&permits));
            permits
        })
    }
}

impl HashPermit {
    /// Sleeps for `pause`, then waits for a permit.
    pub async fn wait_for(principal: Principal, pause: Duration) -> Result<HashPermit, PasswordError> {
        HASHING.permit(principal, pause).await
    }

    /// Runs the `slow` closure on a blocking thread, and holds the hashing permit until the closure returns.
    pub async fn work<T: Send + 'static>(self, slow: impl FnOnce() -> T + Send + 'static) -> Result<T, PasswordError> {
        run_blocking(move || {
            let _permit = self;
            slow()
        })
        .await
    }

    /// Runs a password check on a blocking thread. If the password is wrong, the client's permit is released only after
    /// a cooldown.
    pub async fn verify(self, is_valid: impl FnOnce() -> bool + Send + 'static) -> Result<bool, PasswordError> {
        run_blocking(move || {
            let (HashPermit { own, worker }, started) = (self, Instant::now());
            let is_valid = is_valid();
            drop(worker);
            if !is_valid {
                let rest = tokio::time::sleep((started.elapsed() * COOLDOWN_FACTOR).min(COOLDOWN_MAX));
                tokio::spawn(rest.map(move |()| drop(own)));
            }
            is_valid
        })
        .await
    }
}

/// Runs `work` on a blocking thread. `work` keeps running if the call is cancelled, so it must own the hashing permit.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, PasswordError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| PasswordError::Hash(error.to_string()))
}

/// Returns the number of calls waiting for a password to be hashed.
pub fn waiting() -> usize {
    HASHING.waiting.used()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: u8) -> Principal {
        Principal::Address([10, 0, 0, host].into())
    }

    #[tokio::test]
    async fn a_permit_is_held_until_the_work_ends_even_if_cancelled() {
        let hashing = HashingLimiter::new(1);
        let permit = hashing.permit(address(1), Duration::ZERO).await.unwrap();
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        assert!(permit.work(move || finished.recv()).now_or_never().is_none());
        assert_eq!(hashing.workers.available_permits(), 0);
        drop(finish);
        hashing.permit(address(2), Duration::ZERO).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_flood_does_not_block_administrators() {
        let hashing = HashingLimiter::new(1);
        let working = hashing.permit(address(1), Duration::ZERO).await.unwrap();
        let mut flood: Vec<_> =
            (0..WAITING_MAX).map(|_| Box::pin(hashing.permit(address(1), Duration::ZERO))).collect();
        flood.retain_mut(|call| call.now_or_never().is_none());
        assert_eq!(flood.len(), WAITING_MAX / 2, "the others are refused");
        drop(working);
        hashing.permit(Principal::Administrator, Duration::ZERO).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_password_delays_only_its_address() {
        let hashing = HashingLimiter::new(1);
        let is_free = |principal| hashing.semaphore(principal).available_permits() == 1;
        for is_valid in [true, false] {
            let permit = hashing.permit(address(1), Duration::ZERO).await.unwrap();
            let slow = move || {
                std::thread::sleep(Duration::from_millis(1));
                is_valid
            };
            assert_eq!(permit.verify(slow).await.unwrap(), is_valid);
            assert_eq!((is_free(address(1)), hashing.workers.available_permits()), (is_valid, 1));
        }
        assert!(is_free(address(2)) && is_free(Principal::Administrator));
        hashing.permit(address(1), Duration::ZERO).await.unwrap();
    }
}
