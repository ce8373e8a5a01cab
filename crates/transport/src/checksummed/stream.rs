//! A byte stream framed as records: `u32 length | u32 !length | u32 CRC-32 | payload`, little-endian.
//!
//! The length is checked separately, because a corrupt length could make the reader wait forever. The CRC covers all
//! payloads sent so far, so it also detects lost, repeated and reordered records.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use crc32fast::Hasher;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const HEADER_BYTES: usize = 12;
/// The maximum payload size of a record. It is enough for the largest HTTP/2 frame that nodes send, including the frame
/// header.
const PAYLOAD_BYTES_MAX: usize = 257 << 10;
const BUFFER_BYTES_MIN: usize = 4 << 10;
const SLICES_MAX: usize = 8;

/// A callback that records a checksum mismatch and creates the error to return to the reader.
pub(super) type OnMismatch = Box<dyn Fn() -> io::Error + Send + Sync>;

/// A stream that verifies checksums before returning data to the reader.
pub(super) struct ChecksummedStream<S> {
    inner: S,
    on_mismatch: OnMismatch,
    received_crc: Hasher,
    /// The read buffer. `buffer[start..verified]` is verified payload that is ready to be read, and
    /// `buffer[verified..end]` is not yet verified.
    buffer: Vec<u8>,
    start: usize,
    verified: usize,
    end: usize,
    sent_crc: Hasher,
    /// The bytes that were left over when the last record was only partially written to `inner`. The first
    /// `backlog_sent` of these bytes have since been sent.
    backlog: Vec<u8>,
    backlog_sent: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> ChecksummedStream<S> {
    pub fn new(inner: S, on_mismatch: OnMismatch) -> Self {
        Self {
            inner,
            on_mismatch,
            received_crc: Hasher::new(),
            buffer: vec![0; BUFFER_BYTES_MIN],
            start: 0,
            verified: 0,
            end: 0,
            sent_crc: Hasher::new(),
            backlog: Vec::new(),
            backlog_sent: 0,
        }
    }

    /// Verifies the next record if it has been fully received. Otherwise, returns a lower bound on the record's size in
    /// bytes.
    fn verify_record(&mut self) -> io::Result<Option<usize>> {
        let unverified = &self.buffer[self.verified..self.end];
        let [length, complement, expected, ..] = *unverified.as_chunks().0 else { return Ok(Some(HEADER_BYTES)) };
        let [length, complement, expected] = [length, complement, expected].map(u32::from_le_bytes);
        if length != !complement || length as usize > PAYLOAD_BYTES_MAX {
            return Err((self.on_mismatch)());
        }
        let record_bytes = HEADER_BYTES + length as usize;
        let Some(payload) = unverified.get(HEADER_BYTES..record_bytes) else { return Ok(Some(record_bytes)) };
        self.received_crc.update(payload);
        if self.received_crc.clone().finalize() != expected {
            return Err((self.on_mismatch)());
        }
        self.start = self.verified + HEADER_BYTES;
        self.verified += record_bytes;
        Ok(None)
    }

    /// Reads more data for the current record, whose total size is `record_bytes`. Returns the number of bytes read.
    fn poll_fill(&mut self, context: &mut Context<'_>, record_bytes: usize) -> Poll<io::Result<usize>> {
        if self.verified > 0 {
            self.buffer.copy_within(self.verified..self.end, 0);
            self.end -= self.verified;
            self.start = 0;
            self.verified = 0;
        }
        // Limit read-ahead past the current record, because the extra bytes may have to be moved to the front of the
        // buffer.
        let limit = if record_bytes > HEADER_BYTES { record_bytes + BUFFER_BYTES_MIN } else { self.buffer.len() };
        if self.buffer.len() < limit {
            self.buffer.resize(limit, 0);
        }
        let mut free = ReadBuf::new(&mut self.buffer[self.end..limit]);
        ready!(Pin::new(&mut self.inner).poll_read(context, &mut free))?;
        self.end += free.filled().len();
        Poll::Ready(Ok(free.filled().len()))
    }

    fn poll_send_backlog(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.backlog_sent < self.backlog.len() {
            match ready!(Pin::new(&mut self.inner).poll_write(context, &self.backlog[self.backlog_sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.backlog_sent += sent,
            }
        }
        self.backlog = Vec::new();
        self.backlog_sent = 0;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for ChecksummedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.start == self.verified {
            if let Some(record_bytes) = self.verify_record()?
                && ready!(self.poll_fill(context, record_bytes))? == 0
            {
                return Poll::Ready(if self.end == 0 { Ok(()) } else { Err(io::ErrorKind::ConnectionReset.into()) });
            }
        }
        let count = into.remaining().min(self.verified - self.start);
        into.put_slice(&self.buffer[self.start..][..count]);
        self.start += count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ChecksummedStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(from)])
    }

    /// Writes one record. The payload is copied only if the socket's buffer is full.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        from: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_send_backlog(context))?;
        let mut slices = [IoSlice::new(&[]); 1 + SLICES_MAX];
        let mut count = 1;
        let mut length = 0;
        for slice in from.iter().filter(|slice| !slice.is_empty()).take(SLICES_MAX) {
            let part = &slice[..slice.len().min(PAYLOAD_BYTES_MAX - length)];
            self.sent_crc.update(part);
            slices[count] = IoSlice::new(part);
            count += 1;
            length += part.len();
        }
        let header = [length as u32, !(length as u32), self.sent_crc.clone().finalize()].map(u32::to_le_bytes);
        slices[0] = IoSlice::new(header.as_flattened());
        let mut unsent = &mut slices[..count];
        if let Poll::Ready(sent) = Pin::new(&mut self.inner).poll_write_vectored(context, unsent)? {
            IoSlice::advance_slices(&mut unsent, sent);
        }
        unsent.iter().for_each(|slice| self.backlog.extend_from_slice(slice));
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send_backlog(context))?;
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send_backlog(context))?;
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn framed<S: AsyncRead + AsyncWrite + Unpin>(inner: S) -> ChecksummedStream<S> {
        ChecksummedStream::new(inner, Box::new(|| io::ErrorKind::InvalidData.into()))
    }

    #[tokio::test]
    async fn bytes_arrive_unchanged_however_they_are_split() {
        let sent: Vec<u8> = (0..600_000_u32).map(|number| (number % 251) as u8).collect();
        for (pipe_bytes, write_bytes) in [(7, 5000), (5000, 100), (100_000, 600_000), (1 << 20, 70_000)] {
            let (writer, reader) = tokio::io::duplex(pipe_bytes);
            let mut writer = framed(writer);
            let mut reader = framed(reader);
            let mut received = Vec::new();
            let write = async {
                for chunk in sent.chunks(write_bytes) {
                    writer.write_all(chunk).await?;
                }
                writer.shutdown().await
            };
            tokio::try_join!(write, reader.read_to_end(&mut received)).unwrap();
            assert!(received == sent, "pipe of {pipe_bytes}, writes of {write_bytes}");
        }
    }

    #[tokio::test]
    async fn no_flipped_bit_or_lost_record_reaches_the_reader() {
        let mut writer = framed(Cursor::new(Vec::new()));
        writer.write_all(b"pay ").await.unwrap();
        writer.write_all(b"100").await.unwrap();
        let wire = writer.inner.into_inner();
        let flipped = (0..wire.len() * 8).map(|bit| {
            let mut wire = wire.clone();
            wire[bit / 8] ^= 1 << (bit % 8);
            wire
        });
        for corrupt in flipped.chain([wire[HEADER_BYTES + 4..].to_vec()]) {
            let mut received = Vec::new();
            let error = framed(Cursor::new(corrupt)).read_to_end(&mut received).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(b"pay ".starts_with(&received));
        }
    }
}
