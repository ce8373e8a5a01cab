//! Limits how much h2 reads at a time. It would otherwise decode a whole burst before any frame can be taken from it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

/// The number of bytes that a connection may still read. Clones share it, within the connection's task.
#[derive(Clone)]
pub(crate) struct ReadAllowance {
    bytes: usize,
    left: Arc<AtomicUsize>,
}

impl ReadAllowance {
    pub fn new(bytes: usize) -> ReadAllowance {
        ReadAllowance { bytes, left: Arc::new(AtomicUsize::new(bytes)) }
    }

    /// Restores the allowance, and returns whether it was used up. If so, the caller must poll the connection again.
    pub fn renew(&self) -> bool {
        self.left.swap(self.bytes, Ordering::Relaxed) == 0
    }
}

/// A connection whose reads are pending, without a wakeup, while its [`ReadAllowance`] is used up.
pub(crate) struct MeteredReads<S> {
    inner: S,
    allowance: ReadAllowance,
}

impl<S> MeteredReads<S> {
    pub fn new(inner: S, allowance: ReadAllowance) -> MeteredReads<S> {
        MeteredReads { inner, allowance }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MeteredReads<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let MeteredReads { inner, allowance } = self.get_mut();
        let left = allowance.left.load(Ordering::Relaxed);
        if left == 0 {
            return Poll::Pending;
        }

        let before = into.filled().len();
        ready!(Pin::new(&mut inner.take(left as u64)).poll_read(context, into))?;
        allowance.left.store(left - (into.filled().len() - before), Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MeteredReads<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, from)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        from: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, from)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn reading_stops_at_the_allowance_until_it_is_renewed() {
        let (near, mut far) = tokio::io::duplex(100);
        far.write_all(&[0; 15]).await.unwrap();
        let allowance = ReadAllowance::new(10);
        let mut metered = MeteredReads::new(near, allowance.clone());
        let mut read = || metered.read(&mut [0; 100]).now_or_never().map(Result::unwrap);

        assert_eq!([read(), read()], [Some(10), None]);
        assert!(allowance.renew());
        assert_eq!(read(), Some(5));
        assert!(!allowance.renew());
    }
}
