//! The connection over which a coordinator's deliveries reach its client.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dwell_pools::transit::Progress;
use dwell_proto::limits::LARGE_RESPONSE_BYTES;
use dwell_proto::v1::ErrorReason;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// The size of the prefix that gRPC puts before each response.
const PREFIX_BYTES: usize = 5;

type Share = Box<dyn Send + Sync>;

/// Reserved memory, which is released when this is dropped.
pub struct Memory {
    _share: Share,
    reservations: Arc<AtomicUsize>,
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.reservations.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The response body of one gRPC call. A partition sees its deliveries as sent once the coordinator has them, so the
/// coordinator must watch the rest of their way.
#[derive(Clone)]
pub struct Link {
    /// The front end must take all bytes of the responses through this.
    pub progress: Arc<Progress>,
    /// The front end must cancel this when it drops the body.
    pub closed: CancellationToken,
    reservations: Arc<AtomicUsize>,
    reserve: Arc<dyn Fn(usize) -> Result<Share, Status> + Send + Sync>,
}

impl Link {
    /// Creates a link. `reserve` reserves a number of bytes without waiting, or fails.
    pub fn new<M: Send + Sync + 'static>(reserve: impl Fn(usize) -> Result<M, Status> + Send + Sync + 'static) -> Link {
        let reserve = Arc::new(move |bytes| reserve(bytes).map(|share| Box::new(share) as Share));
        Link { progress: Arc::default(), closed: CancellationToken::new(), reservations: Arc::default(), reserve }
    }

    /// Returns whether unwritten responses hold memory that the user's other calls could need.
    pub fn holds_memory(&self) -> bool {
        self.reservations.load(Ordering::Relaxed) > 0
    }

    /// Records that a response with this encoded size is next.
    pub(crate) fn queue(&self, bytes: usize) {
        self.progress.queue(PREFIX_BYTES + bytes);
    }

    /// Reserves memory for a response, if it is large.
    ///
    /// # Errors
    ///
    /// Fails with `UNAVAILABLE` if there is no room.
    pub fn reserve(&self, bytes: usize) -> Result<Option<Memory>, Status> {
        if bytes <= LARGE_RESPONSE_BYTES {
            return Ok(None);
        }

        // The messages have been leased, and an overload error would imply that the call had no effect.
        let share = (self.reserve)(bytes).map_err(|status| ErrorReason::Unavailable.status(status.message()))?;
        self.reservations.fetch_add(1, Ordering::Relaxed);
        Ok(Some(Memory { _share: share, reservations: self.reservations.clone() }))
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Link").field("progress", &self.progress).finish_non_exhaustive()
    }
}
