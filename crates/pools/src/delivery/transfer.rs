//! Sends messages to a client in chunks. If the client stops reading, the payload is freed and loaded again later.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::delivery::memory::{ALLOWANCE_BYTES, Admission, Flow, Grant, Stage};

/// How long a client may go without reading before it is considered stalled. When a client stalls, the memory reserved
/// for its transfer is released.
pub const STALL_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum time that a message transfer may hold memory before it must release the memory and rejoin the wait
/// queue. This prevents slow clients from monopolizing the pool.
const TIME_SLICE: Duration = Duration::from_secs(5);

/// A source of encoded messages. A transfer may load the same payload more than once.
pub trait Payload: Send {
    /// The error returned when the message cannot be loaded.
    type Error;

    /// Loads the bytes to send. Returns `None` if the message no longer exists. Must be cancel safe.
    fn load(&mut self) -> impl Future<Output = Result<Option<Bytes>, Self::Error>> + Send;

    /// Returns the length of the next chunk to send. `rest` holds the unsent bytes and is never empty.
    fn chunk_len(rest: &[u8]) -> usize {
        rest.len().min(ALLOWANCE_BYTES)
    }
}

/// The outcome of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transferred {
    /// The whole payload was sent.
    All,
    /// Nothing was sent, because the message no longer exists.
    Nothing,
}

/// A failed transfer. Part of the payload may have been sent, so the stream cannot continue.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError<E> {
    /// The receiver was dropped.
    #[error("the client has disconnected")]
    Closed,
    /// The rest of the payload is no longer available.
    #[error("delivery aborted: the message was removed from its queue before the client finished reading it")]
    Removed,
    /// The payload could not be loaded.
    #[error(transparent)]
    Load(E),
}

impl Flow {
    /// Loads `payload` and sends it to `output`. The memory for each buffer stays reserved until the receiver drops the
    /// buffer.
    pub async fn transfer<P: Payload, T: From<Bytes>>(
        &self,
        admission: Admission,
        mut payload: P,
        output: &mpsc::Sender<T>,
    ) -> Result<Transferred, TransferError<P::Error>> {
        let Admission { bytes, mut grant } = admission;
        let mut sent = 0;
        let mut checksum = 0;
        let mut load_timeout = TIME_SLICE;
        loop {
            match timeout(load_timeout, payload.load()).await.ok().transpose().map_err(TransferError::Load)? {
                // Loading timed out. Release the memory so that other transfers can use it before the next attempt.
                None => {
                    drop(grant);
                    load_timeout *= 2;
                }
                Some(None) if sent == 0 => return Ok(Transferred::Nothing),
                Some(Some(data)) if sent == 0 || crc32fast::hash(&data) == checksum => match grant {
                    Grant::Buffer(reservation) => {
                        let rest = reservation.attach(data.slice(sent..)).into();
                        return output.send(rest).await.map(|()| Transferred::All).map_err(|_| TransferError::Closed);
                    }
                    Grant::Transfer(_permit) => {
                        sent += self.send_chunks::<P, T>(&data[sent..], output).await;
                        if sent == data.len() {
                            return Ok(Transferred::All);
                        }
                        checksum = crc32fast::hash(&data);
                    }
                },
                Some(_) => return Err(TransferError::Removed),
            }
            drop(output.reserve().await.map_err(|_| TransferError::Closed)?);
            grant = self.grant(bytes, Stage::Resumed).await;
        }
    }

    /// Sends `data` until the client stalls or disconnects, or the time slice ends. Returns the number of bytes sent.
    async fn send_chunks<P: Payload, T: From<Bytes>>(&self, data: &[u8], output: &mpsc::Sender<T>) -> usize {
        let started = Instant::now();
        let mut sent = 0;
        while sent < data.len() && started.elapsed() < TIME_SLICE {
            let chunk = &data[sent..][..P::chunk_len(&data[sent..])];
            let writable = async { (self.reserve_chunk(chunk.len()).await, output.reserve().await) };
            let Ok((reservation, Ok(slot))) = timeout(STALL_TIMEOUT, writable).await else { break };
            // Copy the chunk, because a slice would keep the whole payload allocated.
            slot.send(reservation.attach(Bytes::copy_from_slice(chunk)).into());
            sent += chunk.len();
        }
        sent
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tokio::task::JoinHandle;
    use tokio::time::sleep;

    use super::*;
    use crate::DeliveryMemory;

    const BYTES: usize = 32 * ALLOWANCE_BYTES;

    /// A test payload that returns the next item of an iterator each time it is loaded.
    struct Loads<I>(I);

    impl<I: Iterator<Item = Bytes> + Send> Payload for Loads<I> {
        type Error = Infallible;

        async fn load(&mut self) -> Result<Option<Bytes>, Infallible> {
            Ok(self.0.next())
        }
    }

    type Sending = JoinHandle<Result<Transferred, TransferError<Infallible>>>;

    fn data() -> Bytes {
        b"1234567".repeat(BYTES / 7).into()
    }

    fn start(flow: Flow, loads: Vec<Bytes>) -> (Sending, mpsc::Receiver<Bytes>) {
        let (output, chunks) = mpsc::channel(4);
        let sending =
            async move { flow.transfer(flow.clone().admit(BYTES).await, Loads(loads.into_iter()), &output).await };
        (tokio::spawn(sending), chunks)
    }

    async fn read(mut chunks: mpsc::Receiver<Bytes>, pause: Duration) -> Vec<u8> {
        let mut all = Vec::new();
        while let Some(chunk) = chunks.recv().await {
            all.extend_from_slice(&chunk);
            sleep(pause).await;
        }
        all
    }

    #[tokio::test(start_paused = true)]
    async fn a_buffer_stays_accounted_until_its_last_slice_is_dropped() {
        let memory = DeliveryMemory::new(BYTES, BYTES);
        let slice = start(memory.flow("a"), vec![data()]).1.recv().await.unwrap().slice(..1);
        assert_eq!((memory.used_bytes(), memory.throttled()), (BYTES, 0));
        drop(slice);
        assert_eq!(memory.used_bytes(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_clients_release_their_memory_and_resume_where_they_stopped() {
        // The pool is smaller than one payload.
        let memory = DeliveryMemory::new(0, BYTES / 2);
        let stalled: Vec<_> = (0..20).map(|_| start(memory.flow("a"), vec![data(); 2]).1).collect();
        let started = Instant::now();
        assert!(read(start(memory.flow("b"), vec![data()]).1, Duration::ZERO).await == data());
        assert!(started.elapsed() < 3 * STALL_TIMEOUT, "another owner should not wait for all stalled clients");
        assert!(read(start(memory.flow("a"), vec![data()]).1, Duration::ZERO).await == data());
        assert_eq!(memory.used_bytes(), 0);
        for chunks in stalled {
            assert!(read(chunks, Duration::ZERO).await == data());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_yields_after_its_time_slice() {
        let memory = DeliveryMemory::new(0, BYTES);
        let slow = tokio::spawn(read(start(memory.flow("a"), vec![data(); 9]).1, STALL_TIMEOUT * 9 / 10));
        let started = Instant::now();
        assert!(read(start(memory.flow("a"), vec![data()]).1, Duration::ZERO).await == data());
        assert!(started.elapsed() < TIME_SLICE + 2 * STALL_TIMEOUT);
        assert!(slow.await.unwrap() == data());
    }

    #[tokio::test(start_paused = true)]
    async fn a_payload_that_is_removed_or_changed_is_not_completed() {
        let memory = DeliveryMemory::new(0, BYTES);
        for (loads, expected) in [
            (vec![], Ok(Transferred::Nothing)),
            (vec![data()], Err(TransferError::Removed)),
            (vec![data(), data().slice(1..)], Err(TransferError::Removed)),
        ] {
            let (sending, chunks) = start(memory.flow("a"), loads);
            read(chunks, 2 * STALL_TIMEOUT).await;
            assert_eq!(sending.await.unwrap(), expected);
        }
    }
}
