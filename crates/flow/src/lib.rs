//! Flow control for deliveries: bounds the memory that messages use on their way to consumers.
//!
//! A client can stop reading at any time, so no task may wait for memory that only another client can release. [`DeliveryMemory`]
//! therefore has two pools:
//!
//! - **Buffers** are reserved without waiting, and released when the bytes have been written to the socket. Stalled clients can
//!   fill this pool, which costs other clients only throughput.
//! - **Transfers** carry the messages that get no buffer. A transfer waits for memory, loads its message and sends it in small
//!   chunks. If the client stalls, the transfer releases the message, and loads it again when the client resumes.
//!
//! Each [`Flow`] also has a private allowance of [`ALLOWANCE_BYTES`], so small messages and chunks depend on neither pool.

mod memory;
mod transfer;

pub use self::memory::{ALLOWANCE_BYTES, Admission, DeliveryMemory, Flow, Reservation, guarded};
pub use self::transfer::{Payload, STALL_TIMEOUT, TransferError, Transferred};
