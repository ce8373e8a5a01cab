//! The memory pools, and reservations in them.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use dwell_shares::{Share, Shares};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of bytes that a flow can have in flight when both pools are exhausted.
pub const ALLOWANCE_BYTES: usize = 32 * 1024;
/// A reservation grows by doubling within these bounds, so that a batch of small messages rarely locks the pool.
const GROWTH_BYTES_MIN: usize = 4 * 1024;
const GROWTH_BYTES_MAX: usize = 256 * 1024;

/// The delivery memory of a process. Clones share the pools.
#[derive(Debug, Clone)]
pub struct DeliveryMemory(Arc<Pools>);

#[derive(Debug)]
struct Pools {
    buffers: Shares<u64>,
    transfers: Arc<Semaphore>,
    transfer_bytes: usize,
    /// Only the head of each queue waits for `transfers`, which is first in, first out. Queues are thus served round-robin.
    queues: Mutex<HashMap<(u64, Stage), Weak<Semaphore>>>,
    throttled: AtomicU64,
}

/// Resumed transfers have their own queue, because their stream cannot send heartbeats in the middle of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    New,
    Resumed,
}

/// The access of one stream or channel to [`DeliveryMemory`]. Clones share the allowance.
#[derive(Debug, Clone)]
pub struct Flow {
    pools: Arc<Pools>,
    owner: u64,
    allowance: Arc<Semaphore>,
}

/// Buffer memory, released on drop.
#[derive(Debug, Default)]
pub struct Reservation {
    bytes: usize,
    allowance: Option<OwnedSemaphorePermit>,
    shares: Vec<Share<u64>>,
}

/// The memory to load one payload, to be passed to [`Flow::transfer`].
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
    /// Creates the pools. A payload larger than `transfer_bytes` uses the whole transfer pool.
    pub fn new(buffer_bytes: usize, transfer_bytes: usize) -> DeliveryMemory {
        let (buffers, transfers) = (Shares::new(buffer_bytes), Arc::new(Semaphore::new(transfer_bytes)));
        let (queues, throttled) = Default::default();
        DeliveryMemory(Arc::new(Pools { buffers, transfers, transfer_bytes, queues, throttled }))
    }

    /// Creates a flow. Both pools are shared fairly between owners, regardless of how many flows each has.
    pub fn flow(&self, owner: impl Hash) -> Flow {
        let owner = BuildHasherDefault::<DefaultHasher>::default().hash_one(owner);
        Flow { pools: self.0.clone(), owner, allowance: Arc::new(Semaphore::new(ALLOWANCE_BYTES)) }
    }

    /// Returns the size of both pools together.
    pub fn capacity_bytes(&self) -> usize {
        self.0.buffers.whole() + self.0.transfer_bytes
    }

    /// Returns the bytes reserved in both pools.
    pub fn used_bytes(&self) -> usize {
        self.0.buffers.taken() + self.0.transfer_bytes - self.0.transfers.available_permits()
    }

    /// Returns how often a payload got no buffer and queued for the transfer pool.
    pub fn throttled(&self) -> u64 {
        self.0.throttled.load(Ordering::Relaxed)
    }
}

impl Flow {
    /// Grows `reservation` to at least `total_bytes`. Returns false, and leaves it unchanged, if there is no buffer memory.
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

    /// Reserves buffer memory for a chunk, waiting only for this flow's own client. A chunk larger than [`ALLOWANCE_BYTES`] that
    /// gets no buffer uses the whole allowance.
    pub async fn reserve_chunk(&self, bytes: usize) -> Reservation {
        if let Some(reservation) = self.try_reserve(bytes) {
            return reservation;
        }
        let allowance = acquire(&self.allowance, bytes.min(ALLOWANCE_BYTES)).await;
        Reservation { bytes, allowance, shares: Vec::new() }
    }

    /// Waits for the memory to load a payload of this size.
    ///
    /// Other flows queue behind the returned future. Drop it rather than leave it unpolled while waiting for a client.
    pub async fn admit(self, bytes: usize) -> Admission {
        Admission { bytes, grant: self.grant(bytes, Stage::New).await }
    }

    pub(crate) async fn grant(&self, bytes: usize, stage: Stage) -> Grant {
        if bytes <= ALLOWANCE_BYTES {
            return Grant::Buffer(self.reserve_chunk(bytes).await);
        }
        // A client that has not read its previous chunk gets no place in the queue.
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
    /// Returns `data` as a buffer that keeps this reservation until its last clone or slice is dropped.
    pub fn attach(self, data: Bytes) -> Bytes {
        if self.bytes == 0 { data } else { guarded(data, self) }
    }
}

/// Returns `data` as a buffer that keeps `guard` until its last clone or slice is dropped.
pub fn guarded(data: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Guarded<G>(Bytes, G);

    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(Guarded(data, guard))
}

/// Always returns a permit, because these semaphores are never closed.
async fn acquire(semaphore: &Arc<Semaphore>, count: usize) -> Option<OwnedSemaphorePermit> {
    semaphore.clone().acquire_many_owned(permits(count)).await.ok()
}

fn permits(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
