//! Flow control for deliveries.
//!
//! A client can stop reading at any time, so no task may wait for memory that only another client can release. [`DeliveryMemory`]
//! therefore has two pools:
//!
//! - The **buffer pool** is the fast path. Memory is reserved without waiting, and released when the bytes have been
//!   written to the socket. Stalled clients can exhaust this pool, which slows other clients down but does not block
//!   them.
//! - The **transfer pool** is used when no buffer is available. A transfer waits for memory, loads its message and
//!   sends it in small chunks. If the client stalls, the transfer releases the message, and loads it again when the
//!   client resumes.
//!
//! Each client stream ([`Flow`]) also has [`ALLOWANCE_BYTES`] of private memory, so it can send small messages and
//! chunks even if both pools are exhausted.

mod memory;
mod transfer;

pub use self::memory::{ALLOWANCE_BYTES, Admission, DeliveryMemory, Flow, Reservation, guarded};
pub use self::transfer::{Payload, STALL_TIMEOUT, TransferError, Transferred};
