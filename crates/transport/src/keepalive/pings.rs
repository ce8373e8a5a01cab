//! The server's pings, which it inserts between the frames of the HTTP/2 library.
//!
//! The library has only one ping in flight, and sends none while it receives data. These pings do not wait for
//! acknowledgements, so an uploading client hears from the server although its own pings are stuck behind the upload.
//! Each carries its offset in the output, so its acknowledgement shows how much a downloading client has received. Such
//! a client is silent only until the next ping reaches it, however much data follows.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWrite as _;

use super::acks::{AckScanner, PING};
use super::traffic::{TICK, Traffic, transit_time};
use crate::connection::{Connection, PREFACE_BYTES};

/// The interval between pings on an idle connection. During a transfer, there is one at every tick.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The amount of output after which a ping follows the current frame. This is no flood: nghttp2 closes a connection
/// only with 1,000 unsent acknowledgements, which takes 250 MiB, and grpc-go and gRPC's C core just pause reading.
const SPACING_BYTES: u64 = 256 * 1024;
/// The smallest distance between pings that the timeout allows for. The excess covers retransmissions on a link with
/// long queues.
const GAP_BYTES_MIN: u64 = 2 * SPACING_BYTES;

pub(super) struct Pings {
    timeout: Duration,
    since_ping: Duration,
    is_due: bool,
    /// Whether the output ends with a complete frame. The library flushes only at such points.
    is_between_frames: bool,
    /// The part of the current ping that has not been written.
    unsent: Vec<u8>,
    needs_flush: bool,
    /// The number of bytes that the library has written, and how many of them the client is known to have received.
    written: u64,
    confirmed: u64,
    /// The offset of the latest ping, and an upper bound on the distance between the unacknowledged ones.
    pinged: u64,
    gap: u64,
    acks: AckScanner,
}

impl Pings {
    pub(super) fn new(timeout: Duration) -> Pings {
        Pings {
            timeout,
            since_ping: Duration::ZERO,
            is_due: false,
            is_between_frames: false,
            unsent: Vec::new(),
            needs_flush: false,
            written: 0,
            confirmed: 0,
            pinged: 0,
            gap: 0,
            acks: AckScanner::new(PREFACE_BYTES),
        }
    }

    /// Schedules the next ping, and returns whether the client still counts as alive.
    pub(super) fn tick(&mut self, traffic: Traffic, silence: Duration) -> bool {
        self.since_ping += TICK;
        self.is_due |= traffic.is_transfer() || self.since_ping >= IDLE_INTERVAL;
        let gap = self.gap.max(self.written - self.pinged).max(GAP_BYTES_MIN);
        silence < self.timeout + transit_time(gap.min(self.written - self.confirmed))
    }

    /// Scans input for the acknowledgements of pings.
    pub(super) fn received(&mut self, input: &[u8]) {
        self.acks.scan(input, |offset| {
            // The library's own ping at shutdown has another payload.
            if (self.confirmed..=self.written).contains(&offset) {
                self.confirmed = offset;
            }
        });
        if self.confirmed >= self.pinged {
            self.gap = 0;
        }
    }

    pub(super) fn wrote(&mut self, bytes: usize) {
        self.written += bytes as u64;
    }

    /// Finishes the current ping, and starts no other until [`Self::resume`], so that the library can write.
    pub(super) fn poll_pause(&mut self, output: &mut Connection, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_between_frames = false;
        self.poll_write(output, context)
    }

    pub(super) fn resume(&mut self) {
        // The first frame must be the library's SETTINGS.
        self.is_between_frames = self.written > 0;
    }

    /// Sends a ping if one is due and the library is not in the middle of a frame.
    pub(super) fn poll_send(&mut self, output: &mut Connection, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let distance = self.written - self.pinged;
        if (self.is_due || distance >= SPACING_BYTES) && self.is_between_frames && self.unsent.is_empty() {
            self.pinged = self.written;
            self.gap = self.gap.max(distance);
            self.unsent = [&PING[..], &self.written.to_be_bytes()].concat();
            self.is_due = false;
            self.since_ping = Duration::ZERO;
            self.needs_flush = true;
        }
        if self.needs_flush {
            ready!(self.poll_write(output, context))?;
            ready!(Pin::new(output).poll_flush(context))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(&mut self, output: &mut Connection, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut *output).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => drop(self.unsent.drain(..bytes)),
            }
        }
        Poll::Ready(Ok(()))
    }
}
