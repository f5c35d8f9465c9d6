//! Limits on handshakes and connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::crypto::rustls::QuicClientConfig;
use quinn_proto::{Endpoint, EndpointConfig};
use quorate_broker::transport::{Limits, Timings};
use quorate_net::connecting::{DialRank, first_connection_id};
use quorate_protocol::ErrorCode;
use quorate_tests::Nat;
use tokio::net::UdpSocket;

use crate::memory::{alone, resident};
use crate::world::{Refusal, Setup, World, dial_from};

/// The first packets of handshakes that are then abandoned.
fn initials(world: &World, count: usize) -> Vec<Vec<u8>> {
    let tls = world.tls(Some(&world.alice()));
    let crypto = Arc::new(QuicClientConfig::try_from(tls).unwrap());
    let config = quinn_proto::ClientConfig::new(crypto);
    let mut endpoint = Endpoint::new(Arc::new(EndpointConfig::default()), None, true, None);
    #[expect(
        clippy::disallowed_methods,
        reason = "the engine wants to know when it began"
    )]
    let now = Instant::now();
    let mut packets = Vec::new();
    while packets.len() < count {
        let (_, mut connection) = endpoint
            .connect(now, config.clone(), world.address(), "localhost")
            .unwrap();
        let mut packet = Vec::new();
        assert!(connection.poll_transmit(now, 1, &mut packet).is_some());
        packets.push(packet);
    }
    packets
}

fn is_retry(packet: &[u8]) -> bool {
    packet[0] & 0xf0 == 0xf0
}

#[quorate_tests::test]
async fn flood_of_initials_gets_retries_and_clients_still_connect() {
    let test = "flood_of_initials_gets_retries_and_clients_still_connect";
    if !alone(&format!("admission::{test}")) {
        return;
    }
    let world = World::with(Setup {
        timings: Timings {
            handshake: Duration::from_secs(10),
            ..Timings::default()
        },
        ..Setup::default()
    });
    let flood = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let packets = initials(&world, 1_000);
    let before = resident();

    let mut buffer = [0; 2_048];
    let mut handshakes = std::collections::BTreeSet::new();
    let mut sent = 0;
    let mut retries = 0;
    // The answers to a larger burst would overflow the socket of this test.
    for burst in packets.chunks(50) {
        for packet in burst {
            flood.send_to(packet, world.address()).await.unwrap();
            sent += 1;
            tokio::task::yield_now().await;
        }

        // The broker answers all but 64 packets with a Retry.
        while retries + 64 < sent {
            let (len, _) = flood.recv_from(&mut buffer).await.unwrap();
            if is_retry(&buffer[..len]) {
                retries += 1;
            } else {
                // The connection id of the client identifies a handshake.
                handshakes.insert(buffer[6..14].to_vec());
            }
        }
    }

    let begun = handshakes.len();
    assert!(begun <= 64, "{begun} handshakes were begun");
    let grown = resident().saturating_sub(before);
    assert!(
        grown < 10 << 20,
        "{grown} bytes for handshakes never continued"
    );
    let (_client, server) = world.connect().await;
    assert_eq!(server.principal().name(), "alice");
}

/// Dials as a client that says that it backs off.
async fn assert_refused_at_once(world: &World, endpoint: &quinn::Endpoint) {
    let crypto = QuicClientConfig::try_from(world.tls(Some(&world.alice()))).unwrap();
    let mut config = quinn::ClientConfig::new(Arc::new(crypto));
    config.initial_dst_cid_provider(Arc::new(|| first_connection_id(DialRank::CONNECTED, 7)));

    let dialling = endpoint.connect_with(config, world.address(), "localhost");
    let error = dialling.unwrap().await.unwrap_err();
    assert!(error.to_string().contains("refused to accept"), "{error}");
}

#[quorate_tests::test]
async fn draining_broker_spends_no_handshakes() {
    let world = World::with(Setup::default());
    let (client, _server) = world.connect().await;

    world.listener.drain();

    assert_refused_at_once(&world, &client.endpoint).await;
}

#[quorate_tests::test]
async fn only_the_source_above_its_rate_is_shed() {
    let world = World::with(Setup {
        limits: Limits {
            handshakes_per_second: 0,
            handshakes_burst: 3,
            cap_loopback: true,
            ..Limits::default()
        },
        ..Setup::default()
    });
    let alice = world.alice();
    let mut open = Vec::new();
    for _ in 0..3 {
        open.push(world.connect().await);
    }
    let dialling = world.dial(world.tls(Some(&alice)));
    let silent = tokio::time::timeout(Duration::from_millis(500), dialling).await;
    assert!(silent.is_err(), "the fourth was answered");

    // A client that says that it backs off is told.
    assert_refused_at_once(&world, &open[0].0.endpoint).await;

    let other = dial_from("127.0.0.2:0", world.address(), world.tls(Some(&alice)));
    let other = other.await.unwrap();

    // A copy of the refused attempt gets no handshake, although this source may begin one.
    assert_refused_at_once(&world, &other.endpoint).await;
}

#[quorate_tests::test]
async fn connection_above_a_limit_is_refused_until_one_closes() {
    for (limits, named) in [
        (
            Limits {
                connections_max: 2,
                ..Limits::default()
            },
            "limits.connections_max",
        ),
        (
            Limits {
                connections_per_principal_max: 2,
                ..Limits::default()
            },
            "limits.connections_per_principal_max",
        ),
        (
            Limits {
                connections_per_address_max: 2,
                cap_loopback: true,
                ..Limits::default()
            },
            "limits.connections_per_address_max",
        ),
    ] {
        let world = World::with(Setup {
            limits,
            ..Setup::default()
        });
        let first = world.connect().await;
        let _second = world.connect().await;
        let Refusal::Code(code, text) = world.refusal(Some(&world.alice())).await else {
            panic!("no code");
        };
        assert_eq!(code, ErrorCode::TOO_MANY_CONNECTIONS);
        assert!(text.contains(named), "{text}");
        drop(first);
        let _third = world.connect().await;
    }
}

#[quorate_tests::test(start_paused = true)]
async fn slow_handshake_is_kept_while_its_packets_arrive() {
    // While a datagram is in the kernel, the clock jumps to the next timer.
    tokio::spawn(async {
        loop {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let world = World::start();
    let nat = Nat::start(world.address()).await;
    nat.set_delay(Timings::default().handshake + Duration::from_secs(1));

    let tls = world.tls(Some(&world.alice()));
    let client = dial_from("127.0.0.1:0", nat.address(), tls).await.unwrap();
    tokio::select! {
        accepted = world.listener.accept() => assert!(accepted.is_some()),
        reason = client.connection.closed() => panic!("{reason}"),
    }
}

#[quorate_tests::test]
async fn abandoned_handshake_is_dropped() {
    let world = World::with(Setup {
        timings: Timings {
            handshake: Duration::from_millis(100),
            ..Timings::default()
        },
        ..Setup::default()
    });
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for packet in initials(&world, 64) {
        silent.send_to(&packet, world.address()).await.unwrap();
    }
    // The 64 handshakes without a proved address are dropped, so the answer is not a Retry.
    loop {
        let probe = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let packet = initials(&world, 1).remove(0);
        probe.send_to(&packet, world.address()).await.unwrap();
        let mut buffer = [0; 2_048];
        let (len, _) = probe.recv_from(&mut buffer).await.unwrap();
        if !is_retry(&buffer[..len]) {
            break;
        }
    }
}

#[quorate_tests::test]
async fn closed_listener_notifies_clients_and_ends_its_tasks() {
    let world = World::start();
    let (client, server) = world.connect().await;
    let address: SocketAddr = world.address();
    // QUIC keeps a closed connection for about 100 ms, and then answers with a stateless reset,
    // which has no reason. The clock follows the turns of the runtime, so that a stalled process
    // does not skip that time.
    tokio::time::pause();
    world.listener.close(ErrorCode::DRAINING, "going down");
    let told = loop {
        match client.connection.close_reason() {
            Some(reason) => break Refusal::from(reason),
            None => tokio::time::advance(Duration::from_millis(1)).await,
        }
    };
    tokio::time::resume();
    assert_eq!(
        told,
        Refusal::Code(ErrorCode::DRAINING, "going down".to_owned())
    );
    assert!(world.listener.accept().await.is_none());
    drop((client, server));
    world.listener.wait_idle().await;
    let World {
        listener, tracker, ..
    } = world;
    drop(listener);
    tracker.close();
    tracker.wait().await;
    assert!(
        std::net::UdpSocket::bind(address).is_ok(),
        "the port is free again"
    );
}

#[quorate_tests::test]
async fn idle_connections_use_little_memory() {
    if !alone("admission::idle_connections_use_little_memory") {
        return;
    }
    let world = World::start();
    let tls = world.tls(Some(&world.alice()));
    let crypto = Arc::new(QuicClientConfig::try_from(tls).unwrap());
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let connect = async || {
        let config = quinn::ClientConfig::new(crypto.clone());
        let connecting = endpoint
            .connect_with(config, world.address(), "localhost")
            .unwrap();
        let (client, server) = tokio::join!(connecting, world.listener.accept());
        (client.unwrap(), server.unwrap())
    };
    let mut open = Vec::new();
    for _ in 0..50 {
        open.push(connect().await);
    }
    let before = resident();
    for _ in 0..400 {
        open.push(connect().await);
    }
    let each = (resident() - before) / 400;
    // Client and broker are both in this process.
    assert!(each < 2 * 60 * 1024, "{each} bytes for both ends");
}

/// On a busy broker each round takes a time slice, so many rounds would keep new clients out. With
/// none, a fleet's handshakes would stop the clients that are connected.
#[quorate_tests::test]
async fn other_tasks_get_a_few_rounds_for_each_handshake() {
    const CLIENTS: usize = 24;
    let world = World::start();
    let tls = world.tls(Some(&world.alice()));
    let mut rounds = 0;

    let busy = async {
        loop {
            #[expect(
                clippy::disallowed_methods,
                reason = "it stands for work that computes"
            )]
            std::thread::sleep(Duration::from_millis(10));
            rounds += 1;
            tokio::spawn(tokio::task::yield_now()).await.unwrap();
        }
    };
    let dials = futures_util::future::try_join_all((0..CLIENTS).map(|_| world.dial(tls.clone())));
    tokio::select! {
        clients = dials => drop(clients.unwrap()),
        () = busy => {}
    }

    assert!((CLIENTS..4 * CLIENTS).contains(&rounds), "{rounds}");
}
