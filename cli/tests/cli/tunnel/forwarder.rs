//! A forwarded port, a TCP load balancer and an HTTP proxy.

use std::net::SocketAddr;
use std::{io, thread};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

/// The only target that the proxy knows. No resolver knows it.
pub(super) const BEHIND_PROXY: &str = "gateway.invalid:443";
/// The user `me` with the password `s3cr@t`.
const CREDENTIALS: &str = "Proxy-Authorization: Basic bWU6czNjckB0\r\n";

/// A thread that forwards connections, from the network namespace in which it was started.
pub(super) struct Forwarder {
    runtime: Handle,
    cuts: watch::Sender<()>,
    _stop: oneshot::Sender<()>,
}

impl Forwarder {
    pub(super) fn start() -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        thread::spawn(move || runtime.block_on(stopped));
        Self {
            runtime: handle,
            cuts: watch::Sender::new(()),
            _stop: stop,
        }
    }

    /// A port in the caller's namespace. Each connection goes to the next target that accepts it.
    pub(super) fn listen(&self, mut targets: Vec<SocketAddr>, is_proxy: bool) -> SocketAddr {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let (address, mut cuts) = (listener.local_addr().unwrap(), self.cuts.subscribe());
        self.runtime.spawn(async move {
            let (listener, mut open) = (TcpListener::from_std(listener).unwrap(), JoinSet::new());
            loop {
                tokio::select! {
                    accepted = listener.accept() => {
                        targets.rotate_left(1);
                        open.spawn(forward(accepted.unwrap().0, targets.clone(), is_proxy));
                    }
                    Ok(()) = cuts.changed() => open.abort_all(),
                }
            }
        });
        address
    }

    /// Ends all connections, as the death of a relay does.
    pub(super) fn cut(&self) {
        self.cuts.send_replace(());
    }
}

async fn forward(
    mut client: TcpStream,
    targets: Vec<SocketAddr>,
    is_proxy: bool,
) -> io::Result<()> {
    if is_proxy {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(client.read_u8().await?.into());
        }
        if !head.starts_with(&format!("CONNECT {BEHIND_PROXY} HTTP/1.1\r\n")) {
            return client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n").await;
        }
        if !head.contains(CREDENTIALS) {
            return client.write_all(b"HTTP/1.1 407 Denied\r\n\r\n").await;
        }
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    }
    let mut target = TcpStream::connect(targets.as_slice()).await?;
    client.set_nodelay(true)?;
    target.set_nodelay(true)?;
    let copied = tokio::io::copy_bidirectional(&mut client, &mut target).await;
    copied.map(drop)
}
