//! Moves the datagrams of an open tunnel in both directions.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use quorate_net::tunnel::{Burst, FrameQueue};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::listener::tunnel::broker_socket::BrokerSocket;

/// What may wait for a client. The rest is dropped, which makes the broker slow down. A larger
/// queue would only delay small messages.
const QUEUE_BYTES_MAX: usize = 256 << 10;
/// A handshake needs about 4, and a few more with loss. Each one could cost the broker a handshake,
/// which it would count against the relay's address or, on loopback, not at all.
const INITIALS_MAX: usize = 32;
/// Twice the idle timeout of QUIC, so a living connection is never silent for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns why the tunnel has ended: as a label for metrics, and as a text. `resumes`: the QUIC
/// connection needs no handshake.
pub(super) async fn run(
    stream: impl AsyncRead + AsyncWrite,
    socket: &BrokerSocket,
    resumes: bool,
    dropped: impl Fn(usize),
) -> (&'static str, String) {
    let (reader, mut writer) = tokio::io::split(stream);
    let queue = FrameQueue::new(QUEUE_BYTES_MAX);
    let initials_max = if resumes { 0 } else { INITIALS_MAX };
    let Err(error) = tokio::select! {
        biased;
        ended = pass_to_broker(reader, socket, initials_max) => ended,
        ended = fill_queue(socket, &queue, dropped) => ended,
        ended = queue.write_to(&mut writer) => ended,
    };
    match error.kind() {
        io::ErrorKind::InvalidData => ("protocol", error.to_string()),
        io::ErrorKind::TimedOut => ("timeout", error.to_string()),
        io::ErrorKind::UnexpectedEof => ("ended", "the client has closed it".to_owned()),
        _ => ("ended", error.to_string()),
    }
}

async fn pass_to_broker(
    mut reader: impl AsyncRead + Unpin,
    socket: &BrokerSocket,
    initials_max: usize,
) -> io::Result<Infallible> {
    let idle = |_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            "the client has sent nothing for 60 s",
        )
    };
    let mut initials = 0;
    loop {
        let burst = tokio::time::timeout(IDLE_TIMEOUT, Burst::read(&mut reader)).await;
        let burst = burst.map_err(idle)??;
        initials += burst.initials();
        if initials > initials_max {
            let why = format!("the client has sent more than {initials_max} Initial packets");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        socket.send(&burst).await?;
    }
}

async fn fill_queue(
    socket: &BrokerSocket,
    queue: &FrameQueue,
    dropped: impl Fn(usize),
) -> io::Result<Infallible> {
    let take = |segment, datagrams: &[u8]| {
        if !queue.push(segment, datagrams) {
            dropped(datagrams.len());
        }
    };
    loop {
        // The same task writes the queue, and must get its turn before anything is dropped.
        if queue.is_full() {
            tokio::task::yield_now().await;
        }
        socket.receive(&take).await?;
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::AsyncReadExt;

    use super::*;

    fn sockets() -> (UdpSocket, BrokerSocket) {
        let broker = UdpSocket::bind("127.0.0.1:0").unwrap();
        let socket = BrokerSocket::bind(broker.local_addr().unwrap()).unwrap();
        (broker, socket)
    }

    /// Why a tunnel with these bytes ends, and how many datagrams the broker has got.
    async fn relayed(frames: &[u8], resumes: bool) -> (&'static str, usize) {
        let (broker, socket) = sockets();
        let stream = tokio::io::join(frames, tokio::io::sink());
        let (reason, _) = run(stream, &socket, resumes, drop).await;
        let (segment, bytes) = (2, vec![0, 0]);
        socket.send(&Burst { segment, bytes }).await.unwrap();
        let lengths = std::iter::repeat_with(|| broker.recv(&mut [0; 9]).unwrap());
        (reason, lengths.take_while(|length| *length == 1).count())
    }

    #[tokio::test]
    async fn initial_packet_beyond_the_limit_closes_the_tunnel() {
        let (initial, short) = ([1, 0, 1, 0, 0xc0], [3, 0, 1, 0, 0x40, 0x40, 0x40]);
        assert_eq!(relayed(&initial.repeat(32), false).await, ("ended", 32));
        assert_eq!(relayed(&initial.repeat(33), false).await, ("protocol", 32));
        assert_eq!(relayed(&short, true).await, ("ended", 3));
        assert_eq!(relayed(&initial, true).await, ("protocol", 0));
        assert_eq!(relayed(&[1, 0, 0, 0, 0x40], false).await, ("protocol", 0));
    }

    #[tokio::test(start_paused = true)]
    async fn silent_client_is_closed_after_a_minute() {
        let (_broker, socket) = sockets();
        let (ours, _theirs) = tokio::io::duplex(10);
        let mut running = std::pin::pin!(run(ours, &socket, false, drop));
        let second = Duration::from_secs(1);
        let early = tokio::time::timeout(IDLE_TIMEOUT - second, &mut running).await;
        assert!(early.is_err());
        let late = tokio::time::timeout(2 * second, running).await;
        assert_eq!(late.unwrap().0, "timeout");
    }

    #[tokio::test]
    async fn only_the_broker_is_heard_and_only_the_queue_is_kept() {
        let (broker, socket) = sockets();
        let relay = ("127.0.0.1", socket.port().unwrap());
        let (ours, mut theirs) = tokio::io::duplex(1);
        let dropped = AtomicUsize::new(0);
        let count = |bytes| _ = dropped.fetch_add(bytes, Ordering::Relaxed);
        let client = async {
            let stranger = UdpSocket::bind("127.0.0.1:0").unwrap();
            stranger.send_to(b"forged", relay).unwrap();
            let mut sent = 0;
            while dropped.load(Ordering::Relaxed) == 0 {
                assert!(sent <= QUEUE_BYTES_MAX, "{sent}");
                sent += broker.send_to(&[7; 8_000], relay).unwrap();
                tokio::task::yield_now().await;
            }
            theirs.read_u16_le().await.unwrap()
        };
        tokio::select! {
            end = run(ours, &socket, false, count) => panic!("{end:?}"),
            first_length = client => assert_eq!(first_length, 8_000),
        }
    }
}
