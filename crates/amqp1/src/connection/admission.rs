//! Backpressure on the messages that a client sends.
//!
//! Credit counts messages of any size, so a client can send more than fits in memory. The gateway then stops reading.
//! That also holds up the client's settlements, which may be what a quota or a watermark is waiting for. After a while,
//! the messages of such a client are therefore rejected instead.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::Instant;

use super::state::{Connection, End};
use super::turn::Wait;
use crate::requests::LinkId;

/// The time for which a connection with unsettled deliveries can go unread. It outlasts an election.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

impl Connection {
    /// Waits until another request can start, and reserves `bytes` for the message that is arriving on `link`. Returns
    /// false if the message must be rejected.
    pub(super) async fn admit(&mut self, link: LinkId, bytes: Option<usize>) -> Result<bool, End> {
        while self.requests.is_full() {
            if self.has_stalled_too_long() {
                return Ok(false);
            }
            Box::pin(self.take_turn(Wait::Room, pin!(pending::<()>()))).await?;
        }

        let Some(bytes) = bytes else { return Ok(true) };
        let is_reserved = self.bodies.reserve(self.owner.clone(), link, bytes).now_or_never().is_some()
            || Box::pin(self.wait_for_memory(link, bytes)).await?;
        self.stalled_since.take_if(|_| is_reserved);
        Ok(is_reserved)
    }

    async fn wait_for_memory(&mut self, link: LinkId, bytes: usize) -> Result<bool, End> {
        // One future keeps its place in the pool's queue across the turns, which need the whole connection.
        let mut bodies = std::mem::replace(&mut self.bodies, self.context.peer.shared.bodies.connection());
        let mut is_reserved = false;
        {
            let mut reserving = pin!(bodies.reserve(self.owner.clone(), link, bytes));
            while !is_reserved && !self.has_stalled_too_long() {
                is_reserved = self.take_turn(Wait::Room, reserving.as_mut()).await?.is_some();
            }
        }

        bodies.retain(|id| self.links().any(|(attached, _)| attached == id));
        self.bodies = bodies;
        Ok(is_reserved)
    }

    fn has_stalled_too_long(&mut self) -> bool {
        self.stalled_since.get_or_insert_with(Instant::now).elapsed() >= STALL_TIMEOUT && self.unsettled() > 0
    }
}
