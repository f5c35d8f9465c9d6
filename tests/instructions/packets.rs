//! Frames from one broker to another, in datagrams of Ethernet's size: sockets, QUIC, TLS and the
//! assembly of frames, on both sides.

use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_broker::auth::TrustDomain;
use quorate_broker::clock::{Clock, SystemClock};
use quorate_broker::config::TlsMaterial;
use quorate_broker::transport::{
    BrokerTls, Crypto, EndpointParts, Limits, LinkSettings, PeerConfig, PeerConnection,
    PeerEndpoint, Timings, Traffic,
};
use quorate_certs::Issued;
use quorate_protocol::{Flags, FrameHeader, Kind};
use quorate_test::parts::ClusterFiles;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::Outcome;

const DATAGRAM_BYTES: u16 = 1_452;
/// The bytes of a stream that one datagram carries, without the headers of QUIC and the TLS tag.
const STREAM_BYTES: u32 = 1_420;
pub(crate) const DATAGRAMS_PER_FRAME: u32 = 180;

pub(crate) fn transfer(frames: u64) -> Outcome<()> {
    // A paused clock advances only while nothing runs, and loopback delivers a datagram within the
    // system call that sends it. So the speed of the machine does not decide which timers fire.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()?;
    runtime.block_on(async {
        let files = ClusterFiles::of(2)?;
        let [first, second] = &files.certificates.brokers[..] else {
            return Err("the cluster has two brokers".into());
        };
        let (first, second) = (endpoint(first)?, endpoint(second)?);
        let address = second.local_addr().to_string();
        let timeout = Duration::from_secs(60);
        let dialled = first.dial(&address, second.name(), Traffic::Replication, timeout);
        let dialled = dialled.await?;
        let accepted = second.accept().await.ok_or("the endpoint is closed")?;
        accepted.raise_limits();
        let discovered = async {
            while dialled.stats().mtu != DATAGRAM_BYTES {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(timeout, discovered).await?;
        tokio::try_join!(send(&dialled, frames), receive(&accepted, frames))?;
        Ok(())
    })
}

async fn send(connection: &PeerConnection, frames: u64) -> Outcome<()> {
    let header = FrameHeader {
        body_len: DATAGRAMS_PER_FRAME * STREAM_BYTES,
        kind: Kind::ENVELOPE,
        version: 1,
        flags: Flags::NONE,
    };
    let frame = Bytes::from([&header.encode(), &*vec![7; header.body_len_usize()]].concat());
    let (mut sender, _receiver) = connection.open_stream().await?;
    for _ in 0..frames {
        sender.send(frame.clone()).await?;
    }
    Ok(sender.finish()?)
}

async fn receive(connection: &PeerConnection, frames: u64) -> Outcome<()> {
    let (_sender, mut receiver) = connection.accept_stream().await?;
    receiver.set_limits(PeerConnection::LIMITS);
    for _ in 0..frames {
        receiver.next().await?.ok_or("a frame is missing")?;
    }
    Ok(())
}

fn endpoint(issued: &Issued) -> Outcome<PeerEndpoint> {
    let client_ca = issued.client_ca_file.as_ref().ok_or("no client CA")?;
    let material = TlsMaterial {
        peer_ca: std::fs::read(&issued.ca_file)?,
        client_ca: std::fs::read(client_ca)?,
        certificate: std::fs::read(&issued.cert_file)?,
        key: std::fs::read(issued.key_file.as_ref().ok_or("no key")?)?,
    };
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let cluster = TrustDomain::parse("test")?;
    let tls = BrokerTls::load(
        &material,
        cluster.into(),
        Crypto::aws_lc(),
        Arc::clone(&clock),
    )?;
    let config = PeerConfig {
        tls: Arc::new(tls),
        limits: Limits {
            datagram_bytes_max: DATAGRAM_BYTES,
            ..Limits::default()
        },
        timings: Timings::default(),
    };
    let parts = EndpointParts {
        socket: UdpSocket::bind("127.0.0.1:0")?.into(),
        clock,
        tracker: TaskTracker::new(),
        cancel: CancellationToken::new(),
        metrics: Arc::default(),
    };
    let no_sockets = Arc::new(|_| Err(std::io::Error::other("this endpoint has one socket")));
    Ok(PeerEndpoint::bind(
        config,
        LinkSettings::default(),
        no_sockets,
        parts,
    )?)
}
