//! What the tests of the sockets share: a socket that records what is sent.

use std::collections::BTreeMap;
use std::io;
use std::io::IoSliceMut;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

#[derive(Debug, Default)]
pub(crate) struct RecordedSocket {
    sends: Mutex<Vec<RecordedSend>>,
    is_blocked: AtomicBool,
    writer: Mutex<Option<Waker>>,
    /// Whether every read finds a datagram.
    pub(crate) is_flooded: AtomicBool,
}

#[derive(Debug)]
struct RecordedSend {
    port: u16,
    bytes: Vec<u8>,
    segment: Option<usize>,
}

#[derive(Debug)]
struct Writable(Arc<RecordedSocket>);

/// Datagrams for a port of this machine.
pub(crate) fn transmit(port: u16, contents: &[u8], segment_size: Option<usize>) -> Transmit<'_> {
    Transmit {
        destination: SocketAddr::from(([127, 0, 0, 1], port)),
        ecn: None,
        contents,
        segment_size,
        src_ip: None,
    }
}

impl RecordedSocket {
    /// Fills the send buffer, or empties it.
    pub(crate) fn block(&self, blocks: bool) {
        self.is_blocked.store(blocks, Ordering::Relaxed);
        if let Some(writer) = self.writer.lock().take_if(|_| !blocks) {
            writer.wake();
        }
    }

    /// Keeps every send in its system call until the guard is dropped.
    pub(crate) fn stall(&self) -> impl Sized {
        self.sends.lock()
    }

    /// The length and the segment size of each send.
    pub(crate) fn shapes(&self) -> Vec<(usize, Option<usize>)> {
        let sends = self.sends.lock();
        sends
            .iter()
            .map(|send| (send.bytes.len(), send.segment))
            .collect()
    }

    /// What each port receives.
    pub(crate) fn datagrams(&self) -> BTreeMap<u16, Vec<Vec<u8>>> {
        let mut ports = BTreeMap::<_, Vec<_>>::new();
        for send in self.sends.lock().iter() {
            let datagrams = send.bytes.chunks(send.segment.unwrap_or(usize::MAX));
            ports
                .entry(send.port)
                .or_default()
                .extend(datagrams.map(<[u8]>::to_vec));
        }
        ports
    }
}

impl UdpPoller for Writable {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.0.is_blocked.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        *self.0.writer.lock() = Some(context.waker().clone());
        Poll::Pending
    }
}

impl AsyncUdpSocket for RecordedSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writable(self))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.is_blocked.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.sends.lock().push(RecordedSend {
            port: transmit.destination.port(),
            bytes: transmit.contents.to_vec(),
            segment: transmit.segment_size,
        });
        Ok(())
    }

    fn poll_recv(
        &self,
        _: &mut Context<'_>,
        _: &mut [IoSliceMut<'_>],
        _: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        if self.is_flooded.load(Ordering::Relaxed) {
            Poll::Ready(Ok(1))
        } else {
            Poll::Pending
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(SocketAddr::from(([127, 0, 0, 1], 1)))
    }

    fn max_transmit_segments(&self) -> usize {
        64
    }
}
