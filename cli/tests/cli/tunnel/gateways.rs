//! Gateways and load balancers that accept TCP connections and do not work.

use std::net::SocketAddr;

use quorate::{BrokerId, ClientBuilder, ErrorCode};
use quorate_tests::eventually;
use rustix::process::Signal;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::process::kill;
use crate::tunnel::cluster::TunnelCluster;
use crate::tunnel::forwarder::Forwarder;

const NAME: &str = "gateways.invalid:4750";
const PROXY_V1: &[u8] = b"PROXY UNKNOWN\r\n";
const PROXY_V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";

/// A client whose tunnel has a name with these addresses.
fn through(cluster: &TunnelCluster, addresses: Vec<SocketAddr>) -> ClientBuilder {
    let builder = cluster.client(addresses[0]).set("client.transport", "tcp");
    builder.set("client.tunnel", NAME).resolve(NAME, addresses)
}

#[quorate_tests::test]
async fn client_leaves_a_gateway_that_does_not_work() {
    let cluster = TunnelCluster::start(3, &[]);
    let without_tunnels = TunnelCluster::start(1, &["gateway.tunnel=false"]);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (hung, good) = (
        listener.local_addr().unwrap(),
        cluster.address(2, "gateway"),
    );
    let forwarder = Forwarder::start();
    // The forwarder begins with its second target.
    let balancer = forwarder.listen(vec![good, hung], false);
    through(&cluster, vec![balancer]).await.unwrap();

    let all = [vec![hung], without_tunnels.gateways(), cluster.gateways()];
    let client = through(&cluster, all.concat()).await.unwrap();
    // The first connection leads to the broker of the gateway, which hangs next.
    let used = client.links()[0].broker.get();
    let pid = cluster.pid(used.into());
    kill(pid, Signal::STOP);
    let other = client.connect_to(BrokerId::new(used % 3 + 1)).await;
    kill(pid, Signal::CONT);
    assert!(other.unwrap().stats().tunnelled);
}

#[quorate_tests::test]
async fn client_leaves_a_gateway_that_refuses_a_tunnel() {
    let cluster = TunnelCluster::start(3, &["gateway.tunnels_per_principal_max=1"]);
    let client = through(&cluster, cluster.gateways()).await.unwrap();
    let second = async || client.connect_to(BrokerId::new(2)).await.ok();
    let _second = eventually("another gateway grants a tunnel", second).await;
    assert!(client.links().len() >= 2);
}

/// Sends `header` before the bytes of one client; `None`: it has no target.
async fn balance(listener: TcpListener, gateway: SocketAddr, header: Option<&[u8]>) {
    let (mut client, _) = listener.accept().await.unwrap();
    if let Some(header) = header {
        let mut gateway = TcpStream::connect(gateway).await.unwrap();
        gateway.write_all(header).await.unwrap();
        // Either side may end with a reset.
        drop(tokio::io::copy_bidirectional(&mut client, &mut gateway).await);
    }
}

#[quorate_tests::test]
async fn error_names_the_fault_of_a_load_balancer() {
    let cluster = TunnelCluster::start(1, &[]);
    for (header, expected) in [
        (Some(PROXY_V1), "PROXY protocol"),
        (Some(PROXY_V2), "PROXY protocol"),
        (None, "without a majority"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = through(&cluster, vec![listener.local_addr().unwrap()]);
        let balancer = balance(listener, cluster.address(1, "gateway"), header);
        let (connected, ()) = tokio::join!(client.into_future(), balancer);
        let error = connected.unwrap_err();
        assert_eq!(error.code(), ErrorCode::CONNECT, "{error}");
        assert!(error.help().unwrap().contains(expected), "{error:?}");
    }
}
