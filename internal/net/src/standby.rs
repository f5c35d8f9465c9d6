//! Sockets on a client's standby thread, which polls tasks while their runtime is blocked.
//!
//! A blocked runtime does not learn that a socket is ready, so this thread asks the kernel itself.

use std::cell::Cell;
use std::io;
use std::io::{IoSlice, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

thread_local! {
    static IS_STANDBY: Cell<bool> = const { Cell::new(false) };
}

/// Makes the current thread a standby thread.
pub fn mark_standby_thread() {
    IS_STANDBY.set(true);
}

/// Whether the current thread is a standby thread.
#[inline]
#[must_use]
pub fn is_standby_thread() -> bool {
    IS_STANDBY.get()
}

/// A TCP stream that also works on a standby thread.
#[derive(Debug)]
pub struct StandbyTcpStream(pub TcpStream);

fn pending_if_blocked(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

impl StandbyTcpStream {
    fn write_directly(&self, bytes: &[u8]) -> Poll<io::Result<usize>> {
        // Unlike a write of socket2, that of the standard library raises no SIGPIPE.
        let mut stream = std::net::TcpStream::from(SockRef::from(&self.0).try_clone()?);
        pending_if_blocked(stream.write(bytes))
    }
}

impl AsyncRead for StandbyTcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.0).poll_read(context, buffer);
        if polled.is_ready() || !is_standby_thread() {
            return polled;
        }
        let socket = SockRef::from(&self.0);
        let read = Read::read(&mut &*socket, buffer.initialize_unfilled());
        pending_if_blocked(read).map_ok(|bytes| buffer.advance(bytes))
    }
}

impl AsyncWrite for StandbyTcpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match Pin::new(&mut self.0).poll_write(context, bytes) {
            Poll::Pending if is_standby_thread() => self.write_directly(bytes),
            polled => polled,
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices.iter().find(|slice| !slice.is_empty()) {
            Some(first) if is_standby_thread() => self.poll_write(context, first),
            _ => Pin::new(&mut self.0).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn tcp_stream_works_while_its_runtime_is_blocked() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let near = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut far, _) = listener.accept().unwrap();
        far.write_all(b"a").unwrap();
        assert_eq!(near.peek(&mut [0]).unwrap(), 1);
        near.set_nonblocking(true).unwrap();
        let mut near = StandbyTcpStream(TcpStream::from_std(near).unwrap());
        let standby = std::thread::spawn(move || {
            assert!(near.read_u8().now_or_never().is_none());
            mark_standby_thread();
            assert_eq!(near.read_u8().now_or_never().unwrap().unwrap(), b'a');
            assert!(near.read_u8().now_or_never().is_none());
            near.write_all(b"b").now_or_never().unwrap().unwrap();
        });
        standby.join().unwrap();
        assert_eq!(io::read_to_string(far).unwrap(), "b");
    }
}
