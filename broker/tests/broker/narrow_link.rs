//! Clients that receive the broker's packets slowly, or only some of them.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_protocol::{ErrorCode, Start, StreamAccept, Until};
use quorate_tests::eventually;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::world::{Site, broker_and_client};

const MTU: usize = 1_500;
const PAGE_BYTES: usize = 500_000;
/// The bit of a QUIC packet's first byte that only the packets of a handshake have.
const LONG_HEADER: u8 = 0x80;

/// Forwards the datagrams of one client. `delay` says how long a datagram of the broker occupies
/// the link; `None` drops it.
async fn start_link(
    broker: SocketAddr,
    delay: fn(&[u8]) -> Option<Duration>,
) -> (SocketAddr, JoinSet<()>) {
    let outer = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let inner = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = outer.local_addr().unwrap();
    let mut task = JoinSet::new();
    task.spawn(async move {
        let (mut request, mut answer) = (vec![0; MTU], vec![0; MTU]);
        let (_, client) = outer.peek_from(&mut request).await.unwrap();
        let requests = async {
            while let Ok((length, sender)) = outer.recv_from(&mut request).await {
                if sender == client {
                    inner.send_to(&request[..length], broker).await.unwrap();
                }
            }
        };
        let answers = async {
            while let Ok(length) = inner.recv(&mut answer).await {
                if let Some(delay) = delay(&answer[..length]) {
                    sleep(delay).await;
                    outer.send_to(&answer[..length], client).await.unwrap();
                }
            }
        };
        tokio::join!(requests, answers);
    });
    (address, task)
}

#[quorate_tests::test]
async fn page_that_is_abandoned_late_is_reset() {
    let site = Site::new();
    let (broker, mut near) = broker_and_client(&site).await;
    let topic = near.create_topic("orders").await;
    let mut producer = near.producer(topic).await;
    producer.publish(&[&"x".repeat(PAGE_BYTES)]).await;
    let at_25_kb_per_second =
        |datagram: &[u8]| Some(Duration::from_micros(40 * datagram.len() as u64));
    let (address, _link) = start_link(broker.client_address(), at_25_kb_per_second).await;
    let far = site.client(address).await;
    let mut pipe = far.read(topic, Start::Earliest, Until::Tail, 1).await;
    pipe.expect::<StreamAccept>().await;
    // These bytes take longer than the 10 s for which the stream's own task waits.
    let mut part = vec![0; 270_000];
    pipe.receive.read_exact(&mut part).await.unwrap();
    pipe.receive.stop(quinn::VarInt::from_u32(0)).unwrap();

    let resets = eventually("a reset, or the whole page", async || {
        let stats = far.raw.connection.stats();
        let resets = stats.frame_rx.reset_stream;
        (resets > 0 || stats.udp_rx.bytes > PAGE_BYTES as u64).then_some(resets)
    });
    assert!(resets.await > 0, "the broker has sent the whole page");
}

#[quorate_tests::test]
async fn unfinished_handshake_names_a_busy_link() {
    let site = Site::new();
    let broker = site.start().await;
    let only_tls = |datagram: &[u8]| (datagram[0] & LONG_HEADER != 0).then_some(Duration::ZERO);
    let (address, _link) = start_link(broker.client_address(), only_tls).await;
    let (ca, cert, key) = site.admin_files();
    let builder = quorate::Client::builder()
        .servers(&address.to_string())
        .ca_file(ca)
        .cert_file(cert)
        .key_file(key);
    let error = builder.await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::CONNECT);
    assert!(error.to_string().contains("may be busy"), "{error}");
    let help = error.help().unwrap();
    assert!(help.contains("client.connect_timeout_ms"), "{help}");
    assert!(!help.contains("firewall"), "{help}");
}
