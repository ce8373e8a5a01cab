//! Runs blocking operations and long computations without stalling the async runtime.
//!
//! On a single-threaded runtime, the work runs inline, because no other task could make progress anyway. Running inline
//! also keeps simulations deterministic.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinError;

/// Runs blocking `work` on the current thread, so the closure can borrow local data. If possible, the thread's other
/// async tasks are first moved to another thread.
pub fn in_place<R>(work: impl FnOnce() -> R) -> R {
    if has_threads() { tokio::task::block_in_place(work) } else { work() }
}

/// Runs `work` on the blocking thread pool.
///
/// # Errors
/// Fails if `work` panics or the runtime is shutting down.
pub async fn offload<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> Result<R, JoinError> {
    if has_threads() { tokio::task::spawn_blocking(work).await } else { Ok(work()) }
}

/// Returns whether the current runtime is multi-threaded.
pub(crate) fn has_threads() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}
