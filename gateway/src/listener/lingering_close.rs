//! Closes connections whose client is still sending a request that was answered early.
//!
//! If a socket is closed before all received data was read, the kernel resets the connection, and
//! the client may lose the response. The gateway therefore shuts down its write side first, and
//! discards what arrives until the client closes the connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// How long a client may continue to send after the response: as long as a body may take.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// How much is discarded at a time.
const PIECE_BYTES: usize = 4 << 10;

/// Whether a part of the current request has not been read.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadInput(Arc<AtomicBool>);

impl UnreadInput {
    pub(super) fn set(&self, unread: bool) {
        self.0.store(unread, Ordering::Relaxed);
    }

    fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The body of a request, which records whether it was read to its end.
#[derive(Debug)]
pub(super) struct RequestBody {
    body: Incoming,
    unread: UnreadInput,
}

impl RequestBody {
    pub(super) fn new(body: Incoming, unread: UnreadInput) -> Self {
        unread.set(!body.is_end_stream());
        Self { body, unread }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if frame.is_none() || self.body.is_end_stream() {
            self.unread.set(false);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A stream whose shutdown discards unread input.
pub(super) struct LingeringStream<S> {
    stream: S,
    unread: UnreadInput,
    /// Starts when the gateway has shut down its write side.
    lingering: Option<Pin<Box<Sleep>>>,
    kept: Option<Box<dyn Send + Sync>>,
}

impl<S> LingeringStream<S> {
    pub(super) const fn new(stream: S, unread: UnreadInput) -> Self {
        Self {
            stream,
            unread,
            lingering: None,
            kept: None,
        }
    }

    /// Keeps a value as long as the stream, which a WebSocket takes from its connection's task.
    pub(super) fn keeping(mut self, value: Box<dyn Send + Sync>) -> Self {
        self.kept = Some(value);
        self
    }
}

impl<S: AsyncRead + Unpin> LingeringStream<S> {
    /// Ready when the client has closed its write side or the connection has failed.
    fn poll_discard(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut piece = [0; PIECE_BYTES];
        loop {
            let mut buffer = ReadBuf::new(&mut piece);
            let read = ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LingeringStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.lingering.is_none() {
            ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
            if !self.unread.get() {
                return Poll::Ready(Ok(()));
            }
        }
        let lingering = self
            .lingering
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(LINGER_TIMEOUT)));
        if lingering.as_mut().poll(context).is_pending() {
            ready!(self.poll_discard(context));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn shutdown_discards_unread_input_for_limited_time() {
        let unread = UnreadInput::default();
        let (ours, mut theirs) = tokio::io::duplex(10);
        let mut stream = LingeringStream::new(ours, unread.clone());
        stream.shutdown().await.unwrap();
        assert_eq!(theirs.read(&mut [0]).await.unwrap(), 0);

        unread.set(true);
        let (ours, mut theirs) = tokio::io::duplex(10);
        let mut stream = LingeringStream::new(ours, unread.clone());
        let (ended, sent) = tokio::join!(stream.shutdown(), async {
            let sent = theirs.write_all(&[7; 1_000]).await;
            theirs.shutdown().await.unwrap();
            sent
        });
        ended.unwrap();
        sent.unwrap();

        let (ours, _silent) = tokio::io::duplex(10);
        let mut stream = LingeringStream::new(ours, unread);
        stream.shutdown().await.unwrap();
    }
}
