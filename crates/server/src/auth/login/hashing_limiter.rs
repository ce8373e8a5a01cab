//! Limits how much CPU time the server spends hashing passwords for unauthenticated clients.
//!
//! The server computes one hash at a time per source address, so a flood of logins delays only the address that sent
//! it. Password changes by administrators go through a separate, shared queue. After a wrong password, further attempts
//! from the same address are delayed by a cooldown. A brute-force attack can therefore use only a small fraction of a
//! core, regardless of the user names that it tries. The user names at one address share its queue and take turns, so
//! an attack on some names does not block the others. One place per address is set aside, so floods from other
//! addresses cannot keep it from logging in.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

use dwell_pools::Shares;
use dwell_proto::v1::ErrorReason;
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
/// The capacity of each of the two pools of waiting logins. Further logins are rejected and can be retried.
const WAITING_MAX: usize = 512;
/// The maximum number of waiting requests of one client.
const CLIENT_WAITING_MAX: usize = 256;

static HASHING: LazyLock<HashingLimiter> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    HashingLimiter::new((cores / PROCESSORS_PER_WORKER).max(1))
});

/// An error from hashing or verifying a password.
#[derive(Debug, thiserror::Error)]
pub enum PasswordError {
    /// Too many requests are queued for password hashing. The request can be retried.
    #[error(
        "too many pending logins (the limit per IP address is {CLIENT_WAITING_MAX}, and lower while others are \
         waiting); retry with backoff"
    )]
    Busy,
    /// Argon2 failed, or its task did not complete.
    #[error("failed to hash the password: {0}")]
    Hash(String),
}

impl PasswordError {
    /// Returns the reason to send to the client.
    pub fn reason(&self) -> ErrorReason {
        match self {
            PasswordError::Busy => ErrorReason::Overloaded,
            PasswordError::Hash(_) => ErrorReason::Internal,
        }
    }
}

struct HashingLimiter {
    /// The logins that found no other one waiting from their address. An address has at most one place here.
    first: Shares<Principal>,
    /// All other logins. A few addresses can fill this pool.
    further: Shares<Principal>,
    /// The waiting requests of each client, whose limit its user names share.
    waiting_by_name: InUse<Principal, Shares<String>>,
    /// Semaphores that let one attempt per user name wait for the client's turn.
    names: InUse<(Principal, String), Semaphore>,
    /// Semaphores that limit each client to one password check at a time, including the cooldown after it.
    own: InUse<Principal, Semaphore>,
    workers: Arc<Semaphore>,
}

/// A map whose values exist only while someone holds them.
struct InUse<K, V>(Mutex<HashMap<K, Weak<V>>>);

impl<K: Hash + Eq, V> InUse<K, V> {
    fn get(&self, key: K, new: impl FnOnce() -> V) -> Arc<V> {
        let mut all = self.0.lock();
        all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            all.retain(|_, value| value.strong_count() > 0);
            let value = Arc::new(new());
            all.insert(key, Arc::downgrade(&value));
            value
        })
    }
}

/// A permit to compute one password hash.
pub struct HashPermit {
    own: OwnedSemaphorePermit,
    worker: OwnedSemaphorePermit,
}

impl HashingLimiter {
    fn new(workers: usize) -> HashingLimiter {
        HashingLimiter {
            first: Shares::new(WAITING_MAX),
            further: Shares::new(WAITING_MAX),
            waiting_by_name: InUse(Mutex::default()),
            names: InUse(Mutex::default()),
            own: InUse(Mutex::default()),
            workers: Arc::new(Semaphore::new(workers)),
        }
    }

    async fn permit(&self, principal: Principal, name: &str, pause: Duration) -> Result<HashPermit, PasswordError> {
        let by_name = self.waiting_by_name.get(principal.clone(), || Shares::new(CLIENT_WAITING_MAX));
        let _waiting_by_name = by_name.take(name.to_owned(), 1).ok_or(PasswordError::Busy)?;
        let pool = if by_name.used() == 1 { &self.first } else { &self.further };
        let _waiting = match principal {
            // Password changes are authenticated, and no flood of logins may keep them out.
            Principal::Administrator => None,
            _ => Some(pool.take(principal.clone(), 1).ok_or(PasswordError::Busy)?),
        };
        tokio::time::sleep(pause).await;
        let _first = acquire(self.names.get((principal.clone(), name.to_owned()), || Semaphore::new(1))).await?;
        let own = acquire(self.semaphore(principal)).await?;
        Ok(HashPermit { own, worker: acquire(self.workers.clone()).await? })
    }

    fn semaphore(&self, principal: Principal) -> Arc<Semaphore> {
        self.own.get(principal, || Semaphore::new(1))
    }
}

async fn acquire(semaphore: Arc<Semaphore>) -> Result<OwnedSemaphorePermit, PasswordError> {
    semaphore.acquire_owned().await.map_err(|_| PasswordError::Busy)
}

impl HashPermit {
    /// Sleeps for `pause`, then waits for a permit to check the password of the user `name`.
    pub async fn wait_for(principal: Principal, name: &str, pause: Duration) -> Result<HashPermit, PasswordError> {
        HASHING.permit(principal, name, pause).await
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
            let HashPermit { own, worker } = self;
            let started = Instant::now();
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

/// Returns the number of logins waiting for a password to be hashed.
pub fn waiting() -> usize {
    HASHING.first.used() + HASHING.further.used()
}

#[cfg(test)]
mod tests {
    use futures::stream::FuturesUnordered;
    use futures::{StreamExt as _, TryFutureExt as _};

    use super::*;

    fn address(host: u8) -> Principal {
        Principal::Address([10, 0, 0, host].into())
    }

    #[tokio::test]
    async fn a_permit_is_held_until_the_work_ends_even_if_cancelled() {
        let hashing = HashingLimiter::new(1);
        let permit = hashing.permit(address(1), "ada", Duration::ZERO).await.unwrap();
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        assert!(permit.work(move || finished.recv()).now_or_never().is_none());
        assert_eq!(hashing.workers.available_permits(), 0);
        drop(finish);
        hashing.permit(address(2), "ada", Duration::ZERO).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_flood_does_not_block_other_names_or_administrators() {
        let hashing = HashingLimiter::new(1);
        let working = hashing.permit(address(1), "ada", Duration::ZERO).await.unwrap();
        let attempt = |principal, name| hashing.permit(principal, name, Duration::ZERO);
        let mut waiting: FuturesUnordered<_> = (0..WAITING_MAX).map(|_| attempt(address(1), "ada")).collect();
        // With a paused clock, the timeout elapses only after all attempts have been queued or refused.
        while tokio::time::timeout(Duration::from_secs(1), waiting.next()).await.is_ok() {}
        assert_eq!(waiting.len(), WAITING_MAX / 4, "the others are refused");
        let others = futures::future::try_join(
            attempt(address(1), "bob").map_ok(drop),
            attempt(Principal::Administrator, "").map_ok(drop),
        );
        let mut others = std::pin::pin!(others);
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut others).await.is_err());
        drop(working);
        let first = async { drop(waiting.next().await) };
        let (served, ()) = tokio::join!(tokio::time::timeout(Duration::from_secs(1), others), first);
        served.expect("only one attempt of the flood goes first").unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn floods_from_many_addresses_leave_room_for_another_address_and_for_password_changes() {
        let hashing = HashingLimiter::new(1);
        let _working = hashing.permit(address(0), "ada", Duration::ZERO).await.unwrap();
        let mut waiting = Vec::new();
        let mut is_admitted = |principal: Principal| {
            let mut attempt = Box::pin(hashing.permit(principal, "ada", Duration::ZERO));
            let is_waiting = attempt.as_mut().now_or_never().is_none();
            waiting.push(attempt);
            is_waiting
        };
        for host in 1..=100 {
            assert!(is_admitted(address(host)), "address {host} was locked out");
            while is_admitted(address(host)) {}
        }
        assert_eq!(hashing.further.used(), WAITING_MAX);
        assert!(is_admitted(Principal::Administrator) && is_admitted(Principal::Administrator));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_password_delays_only_its_address() {
        let hashing = HashingLimiter::new(1);
        let is_free = |principal| hashing.semaphore(principal).available_permits() == 1;
        for is_valid in [true, false] {
            let permit = hashing.permit(address(1), "ada", Duration::ZERO).await.unwrap();
            let slow = move || {
                std::thread::sleep(Duration::from_millis(1));
                is_valid
            };
            assert_eq!(permit.verify(slow).await.unwrap(), is_valid);
            assert_eq!((is_free(address(1)), hashing.workers.available_permits()), (is_valid, 1));
        }
        assert!(is_free(address(2)) && is_free(Principal::Administrator));
        hashing.permit(address(1), "ada", Duration::ZERO).await.unwrap();
    }
}
