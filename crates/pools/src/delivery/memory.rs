//! Memory pools and reservations for deliveries.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::shares::{Share, Shares};

/// The number of bytes that each client stream can have in flight even when the shared memory pools are exhausted.
pub const ALLOWANCE_BYTES: usize = 32 * 1024;
/// The minimum and maximum increments of a memory reservation. Within these bounds, the reservation doubles each time
/// it grows. As a result, building a batch of small messages rarely requires locking the pool.
const GROWTH_BYTES_MIN: usize = 4 * 1024;
const GROWTH_BYTES_MAX: usize = 256 * 1024;

/// The process-wide memory budget for delivering messages. Clones share the same memory pools.
#[derive(Debug, Clone)]
pub struct DeliveryMemory(Arc<Pools>);

#[derive(Debug)]
struct Pools {
    buffers: Shares<u64>,
    transfers: Arc<Semaphore>,
    transfer_bytes: usize,
    /// A wait queue for each combination of client and [`Stage`]. Only the first task in each queue waits on the FIFO
    /// `transfers` semaphore, so the queues are served round-robin.
    queues: Mutex<HashMap<(u64, Stage), Weak<Semaphore>>>,
    throttled: AtomicU64,
}

/// The stage of a chunked message transfer. A stream cannot send heartbeats in the middle of a message, so resumed
/// transfers wait for memory in their own queue rather than behind new transfers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    New,
    Resumed,
}

/// A handle to [`DeliveryMemory`] for one stream or channel. Clones share the stream's [`ALLOWANCE_BYTES`] of private
/// memory.
#[derive(Debug, Clone)]
pub struct Flow {
    pools: Arc<Pools>,
    owner: u64,
    allowance: Arc<Semaphore>,
}

/// A reservation of buffer memory. The memory is released when this value is dropped.
#[derive(Debug, Default)]
pub struct Reservation {
    bytes: usize,
    allowance: Option<OwnedSemaphorePermit>,
    shares: Vec<Share<u64>>,
}

/// A grant of memory for loading one payload. Pass it to [`Flow::transfer`].
#[derive(Debug)]
pub struct Admission {
    pub(crate) bytes: usize,
    pub(crate) grant: Grant,
}

#[derive(Debug)]
pub(crate) enum Grant {
    Buffer(Reservation),
    Transfer(Option<OwnedSemaphorePermit>),
}

impl DeliveryMemory {
    /// Creates the buffer pool and the transfer pool with the given sizes. A payload larger than `transfer_bytes`
    /// reserves the whole transfer pool.
    pub fn new(buffer_bytes: usize, transfer_bytes: usize) -> DeliveryMemory {
        let buffers = Shares::new(buffer_bytes);
        let transfers = Arc::new(Semaphore::new(transfer_bytes));
        let queues = Default::default();
        let throttled = Default::default();
        DeliveryMemory(Arc::new(Pools { buffers, transfers, transfer_bytes, queues, throttled }))
    }

    /// Creates a handle that one stream or channel uses to reserve memory. `owner` identifies the client. Memory is
    /// shared fairly between clients, regardless of how many handles each client holds.
    pub fn flow(&self, owner: impl Hash) -> Flow {
        let owner = BuildHasherDefault::<DefaultHasher>::default().hash_one(owner);
        Flow { pools: self.0.clone(), owner, allowance: Arc::new(Semaphore::new(ALLOWANCE_BYTES)) }
    }

    /// Returns the combined capacity of the buffer pool and the transfer pool.
    pub fn capacity_bytes(&self) -> usize {
        self.0.buffers.capacity() + self.0.transfer_bytes
    }

    /// Returns the total number of bytes reserved in the buffer pool and the transfer pool.
    pub fn used_bytes(&self) -> usize {
        self.0.buffers.used() + self.0.transfer_bytes - self.0.transfers.available_permits()
    }

    /// Returns the number of times that a delivery had to wait for the transfer pool because no buffer memory was
    /// available.
    pub fn throttled(&self) -> u64 {
        self.0.throttled.load(Ordering::Relaxed)
    }
}

impl Flow {
    /// Grows `reservation` to at least `total_bytes`. If there is not enough buffer memory, returns `false` and leaves
    /// the reservation unchanged.
    pub fn try_grow(&self, reservation: &mut Reservation, total_bytes: usize) -> bool {
        let missing = total_bytes.saturating_sub(reservation.bytes);
        let preferred = reservation.bytes.clamp(GROWTH_BYTES_MIN, GROWTH_BYTES_MAX);
        missing == 0
            || (missing < preferred && self.try_add(reservation, preferred))
            || self.try_add(reservation, missing)
    }

    /// Reserves buffer memory without waiting.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let mut reservation = Reservation::default();
        self.try_add(&mut reservation, bytes).then_some(reservation)
    }

    fn try_add(&self, reservation: &mut Reservation, bytes: usize) -> bool {
        if let Ok(permit) = self.allowance.clone().try_acquire_many_owned(permits(bytes)) {
            match &mut reservation.allowance {
                Some(held) => held.merge(permit),
                None => reservation.allowance = Some(permit),
            }
        } else if let Some(share) = self.pools.buffers.take(self.owner, bytes) {
            reservation.shares.push(share);
        } else {
            return false;
        }
        reservation.bytes += bytes;
        true
    }

    /// Reserves memory for one chunk of a message. This may wait for this stream's client to read, but never waits for
    /// other clients.
    ///
    /// If the buffer pool is exhausted, the chunk uses the stream's private allowance. A chunk larger than
    /// [`ALLOWANCE_BYTES`] reserves the whole allowance.
    pub async fn reserve_chunk(&self, bytes: usize) -> Reservation {
        if let Some(reservation) = self.try_reserve(bytes) {
            return reservation;
        }
        let allowance = acquire(&self.allowance, bytes.min(ALLOWANCE_BYTES)).await;
        Reservation { bytes, allowance, shares: Vec::new() }
    }

    /// Waits until there is enough memory to load a payload of this size.
    ///
    /// The returned future holds a place in a wait queue, so it blocks other streams if it is not polled. Drop it
    /// before waiting on client I/O.
    pub async fn admit(self, bytes: usize) -> Admission {
        Admission { bytes, grant: self.grant(bytes, Stage::New).await }
    }

    pub(crate) async fn grant(&self, bytes: usize, stage: Stage) -> Grant {
        if bytes <= ALLOWANCE_BYTES {
            return Grant::Buffer(self.reserve_chunk(bytes).await);
        }
        // Wait for the client to read its previous chunk before queuing for shared memory.
        drop(acquire(&self.allowance, ALLOWANCE_BYTES).await);
        if let Some(reservation) = self.try_reserve(bytes) {
            return Grant::Buffer(reservation);
        }
        self.pools.throttled.fetch_add(1, Ordering::Relaxed);
        let _head = acquire(&self.queue(stage), 1).await;
        Grant::Transfer(acquire(&self.pools.transfers, bytes.min(self.pools.transfer_bytes)).await)
    }

    fn queue(&self, stage: Stage) -> Arc<Semaphore> {
        let mut queues = self.pools.queues.lock();
        queues.get(&(self.owner, stage)).and_then(Weak::upgrade).unwrap_or_else(|| {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let queue = Arc::new(Semaphore::new(1));
            queues.insert((self.owner, stage), Arc::downgrade(&queue));
            queue
        })
    }
}

impl Reservation {
    /// Ties this reservation to `data`. The memory stays reserved until all clones and slices of the returned buffer
    /// are dropped.
    pub fn attach(self, data: Bytes) -> Bytes {
        if self.bytes == 0 { data } else { guarded(data, self) }
    }
}

/// Ties `guard` to `data`. The guard stays alive until all clones and slices of the returned buffer are dropped.
pub fn guarded(data: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Guarded<G>(Bytes, G);

    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(Guarded(data, guard))
}

/// Acquires `count` permits. Always returns `Some`, because the semaphores in this module are never closed.
async fn acquire(semaphore: &Arc<Semaphore>, count: usize) -> Option<OwnedSemaphorePermit> {
    semaphore.clone().acquire_many_owned(permits(count)).await.ok()
}

fn permits(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
