//! Clients that receive the broker's packets slowly, or only some of them.

use quorate_protocol::{ErrorCode, Start, StreamAccept, Until};
use quorate_tests::{LONG_HEADER, Nat, eventually};

use crate::world::{Site, broker_and_client};

const MTU: usize = 1_500;
const PAGE_BYTES: usize = 500_000;

/// Drops the datagrams that `passes` refuses.
fn only(passes: fn(&[u8]) -> bool) -> impl FnMut(Vec<u8>) -> Vec<Vec<u8>> {
    move |datagram| Vec::from_iter(passes(&datagram).then_some(datagram))
}

#[quorate_tests::test]
async fn page_that_is_abandoned_late_is_reset() {
    let site = Site::new();
    let (broker, mut near) = broker_and_client(&site).await;
    let topic = near.create_topic("orders").await;
    let mut producer = near.producer(topic).await;
    producer.publish(&[&"x".repeat(PAGE_BYTES)]).await;
    let link = Nat::start(broker.client_address()).await;
    link.filter_answers(only(|datagram| datagram.len() <= MTU));
    link.limit_answers(25_000);
    let far = site.client(link.address()).await;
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
    let link = Nat::start(broker.client_address()).await;
    link.filter_answers(only(|datagram| datagram[0] & LONG_HEADER != 0));
    let (ca, cert, key) = site.admin_files();
    let builder = quorate::Client::builder()
        .servers(&link.address().to_string())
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
