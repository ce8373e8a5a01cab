//! Limits the memory used by published message bodies. A body counts toward the limit from the arrival of its content
//! header until the cluster confirms the publish.
//!
//! A connection reserves memory for a whole body before reading it, and stops reading until the memory is available. If
//! a client interleaves bodies on several channels, its connection may wait for one reservation while holding another,
//! which could deadlock. To prevent this, one connection at a time may exceed the pool's limit.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use dwell_pools::{Share, Shares};
use tokio::sync::{Mutex, OwnedMutexGuard};

/// The largest message body that does not need a memory reservation. Memory use is still bounded, because each channel
/// can queue only a limited number of messages.
pub const SMALL_BODY_BYTES: usize = 4 * 1024;
/// The maximum time to wait for the next frame of a message body while holding a memory reservation. The connection is
/// closed if the timeout expires.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The namespace and user that a reservation is charged to.
pub type Owner = Arc<(String, String)>;

/// The memory pool for incoming message bodies, shared by all connections.
#[derive(Clone)]
pub struct BodyPool {
    shares: Shares<Owner>,
    overdraft: Arc<Mutex<()>>,
}

/// The memory that a connection has reserved for partially received message bodies, by channel or link.
pub struct Bodies<Channel = u16> {
    pool: BodyPool,
    by_channel: HashMap<Channel, Grant>,
    overdraft: Weak<OwnedMutexGuard<()>>,
}

enum Grant {
    Pool { _share: Share<Owner> },
    Overdraft { _guard: Arc<OwnedMutexGuard<()>> },
}

impl BodyPool {
    /// Creates a pool with the given capacity in bytes.
    pub fn new(bytes: usize) -> BodyPool {
        BodyPool { shares: Shares::new(bytes), overdraft: Arc::default() }
    }

    /// Creates a tracker for a new connection's memory reservations.
    pub fn connection<Channel>(&self) -> Bodies<Channel> {
        Bodies { pool: self.clone(), by_channel: HashMap::new(), overdraft: Weak::new() }
    }
}

impl<Channel: Copy + Eq + Hash> Bodies<Channel> {
    /// Reserves memory for the next message body on `channel`, waiting if necessary. It replaces an earlier
    /// reservation for the same body. This method is cancel safe.
    pub async fn reserve(&mut self, owner: Owner, channel: Channel, bytes: usize) {
        let BodyPool { shares, overdraft } = &self.pool;
        let overdraw = async {
            match self.overdraft.upgrade() {
                Some(guard) => guard,
                None => Arc::new(overdraft.clone().lock_owned().await),
            }
        };
        // Also allow a large message body to exceed the pool's limit. Otherwise, it could wait forever while other
        // users' requests keep taking the free memory.
        let may_overdraw = !self.is_empty() || (bytes > shares.capacity() / 4 && self.overdraft.strong_count() == 0);
        let grant = tokio::select! {
            biased;
            _share = shares.wait_for(owner, bytes.min(shares.capacity())) => Grant::Pool { _share },
            guard = overdraw, if may_overdraw => {
                self.overdraft = Arc::downgrade(&guard);
                Grant::Overdraft { _guard: guard }
            }
        };
        self.by_channel.insert(channel, grant);
    }

    /// Attaches the channel's memory reservation to the fully received `body`. The memory is released when the body is
    /// dropped.
    pub fn complete(&mut self, channel: Channel, body: &mut Bytes) {
        if let Some(grant) = self.by_channel.remove(&channel) {
            *body = dwell_pools::guarded(std::mem::take(body), grant);
        }
    }

    /// Releases the memory reserved by channels that are no longer receiving a message body.
    pub fn retain(&mut self, expects_body: impl Fn(Channel) -> bool) {
        self.by_channel.retain(|channel, _| expects_body(*channel));
    }

    /// Returns true if no memory is reserved for partially received bodies.
    pub fn is_empty(&self) -> bool {
        self.by_channel.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn interleaving_connections_overdraw_a_full_pool_one_at_a_time() {
        let pool = BodyPool::new(400);
        let [mut first, mut second, mut third] = [(); 3].map(|()| pool.connection());
        let reserve =
            |bodies: &mut Bodies, channel| bodies.reserve(Owner::default(), channel, 100).now_or_never().is_some();
        assert!(reserve(&mut first, 1) && reserve(&mut second, 1) && !reserve(&mut third, 1));
        assert!(reserve(&mut first, 2) && reserve(&mut first, 3) && !reserve(&mut second, 2));
        let mut body = Bytes::from("body");
        first.complete(1, &mut body);
        drop(first);
        assert!(reserve(&mut second, 2) && !reserve(&mut third, 1));
        drop(body);
        assert!(reserve(&mut third, 1));
    }
}
