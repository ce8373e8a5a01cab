//! The connection over which a coordinator's deliveries reach its client.

use std::fmt;
use std::sync::Arc;

use dwell_pools::transit::Progress;
use dwell_proto::limits::LARGE_RESPONSE_BYTES;
use dwell_proto::v1::ErrorReason;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// The size of the prefix that gRPC puts before each response.
const PREFIX_BYTES: usize = 5;

/// Reserved memory, which is released when this is dropped.
pub type Memory = Box<dyn Send + Sync>;

/// The response body of one gRPC call. A partition sees its deliveries as sent once the coordinator has them, so the
/// coordinator must watch the rest of their way.
#[derive(Clone)]
pub struct Link {
    /// The front end must take all bytes of the responses through this.
    pub progress: Arc<Progress>,
    /// The front end must cancel this when it drops the body.
    pub closed: CancellationToken,
    reserve: Arc<dyn Fn(usize) -> Result<Memory, Status> + Send + Sync>,
}

impl Link {
    /// Creates a link. `reserve` reserves a number of bytes without waiting, or fails.
    pub fn new<M: Send + Sync + 'static>(reserve: impl Fn(usize) -> Result<M, Status> + Send + Sync + 'static) -> Link {
        let reserve = Arc::new(move |bytes| reserve(bytes).map(|memory| Box::new(memory) as Memory));
        Link { progress: Arc::default(), closed: CancellationToken::new(), reserve }
    }

    /// Records that a response with this encoded size is next.
    pub(crate) fn queue(&self, bytes: usize) {
        self.progress.queue(PREFIX_BYTES + bytes);
    }

    /// Reserves memory for a response, if it is large.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<Option<Memory>, Status> {
        let memory = (bytes > LARGE_RESPONSE_BYTES).then(|| (self.reserve)(bytes)).transpose();
        // The messages have been leased, and an overload error would imply that the call had no effect.
        memory.map_err(|status| ErrorReason::Unavailable.status(status.message()))
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Link").field("progress", &self.progress).finish_non_exhaustive()
    }
}
