//! A client whose address changes, as behind a mobile network or a NAT.

use std::net::{Ipv4Addr, SocketAddr};

use quorate::Event;
use quorate_tests::PATIENCE;
use tokio::net::UdpSocket;
use tokio::sync::watch;

use crate::spool::station::{Station, TOPIC, all, message};

/// Passes datagrams between a client and the broker, from the loopback address that `host` names.
/// What the broker sends to an earlier address is lost. Counts the bytes for the broker.
async fn relay(
    front: UdpSocket,
    broker: SocketAddr,
    mut host: watch::Receiver<u8>,
    carried: &watch::Sender<usize>,
) {
    let (mut up, mut down, mut client) = (vec![0; 65_536], vec![0; 65_536], None);
    loop {
        let address = Ipv4Addr::new(127, 0, 0, *host.borrow_and_update());
        let back = UdpSocket::bind((address, 0)).await.unwrap();
        loop {
            tokio::select! {
                biased;
                _ = host.changed() => break,
                Ok(len) = back.recv(&mut down) => drop(front.send_to(&down[..len], client.unwrap()).await.unwrap()),
                Ok((len, from)) = front.recv_from(&mut up) => {
                    client = Some(from);
                    let sent = back.send_to(&up[..len], broker).await.unwrap();
                    carried.send_modify(|bytes| *bytes += sent);
                }
            }
        }
    }
}

#[quorate_tests::test]
async fn client_keeps_its_connection_when_its_address_changes() {
    let station = Station::new(4).await;
    let front = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let builder = station
        .client()
        .servers(&front.local_addr().unwrap().to_string());
    let (host, carried) = (watch::Sender::new(1), watch::Sender::new(0));
    let relaying = relay(
        front,
        station.broker.client_address(),
        host.subscribe(),
        &carried,
    );
    let publishing = async {
        let client = builder.await.unwrap();
        let mut events = client.events();
        let spool = client.spool(&station.dir, TOPIC).await.unwrap();
        for change in 0..10 {
            let (first, before) = (u64::from(change) * 2_000, *carried.borrow());
            spool
                .send_all((first..first + 2_000).map(message))
                .await
                .unwrap();
            // The address changes while batches are on their way.
            carried
                .subscribe()
                .wait_for(|bytes| *bytes > before + 10_000)
                .await
                .unwrap();
            host.send_replace(2 + change);
            spool.drain(PATIENCE).await.unwrap();
        }
        client.close(PATIENCE).await.unwrap();
        while let Some(event) = events
            .next()
            .await
            .filter(|event| !matches!(event, Event::Closed))
        {
            assert!(matches!(event, Event::LeaderChanged { .. }), "{event:?}");
        }
    };
    tokio::select! {
        () = relaying => {}
        () = publishing => {}
    }
    assert!(station.numbers().await == all(0..20_000));
}
