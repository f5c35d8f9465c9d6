//! The relay, as a client without the library sees it. A socket of the test stands for broker 2.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use quorate::ErrorCode;
use quorate_net::tunnel::{ALPN, Burst, TunnelAnswer, TunnelRequest};
use quorate_tests::eventually;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::process::{Home, read};
use crate::tunnel::cluster::TunnelCluster;

/// A frame with one datagram, which is no Initial packet.
const FRAME: &[u8] = b"\x05\0\x05\0hello";

/// Opens tunnels at the first gateway.
struct RawClient {
    gateway: SocketAddr,
    tls: TlsConnector,
}

impl RawClient {
    /// With the certificate in a directory, or with none.
    fn new(cluster: &TunnelCluster, identity: Option<&Path>) -> Self {
        let chain = |file| -> Vec<_> {
            let certificates = CertificateDer::pem_file_iter(file).unwrap();
            certificates.map(Result::unwrap).collect()
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(chain(cluster.admin().join("ca.pem")));
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots);
        let mut tls = match identity {
            Some(directory) => {
                let key = PrivateKeyDer::from_pem_file(directory.join("key.pem")).unwrap();
                let chain = chain(directory.join("cert.pem"));
                tls.with_client_auth_cert(chain, key).unwrap()
            }
            None => tls.with_no_client_auth(),
        };
        tls.alpn_protocols = vec![ALPN.to_vec()];
        Self {
            gateway: cluster.address(1, "gateway"),
            tls: Arc::new(tls).into(),
        }
    }

    async fn handshake(&self) -> io::Result<TlsStream<TcpStream>> {
        let tcp = TcpStream::connect(self.gateway).await?;
        let name = ServerName::from(self.gateway.ip());
        self.tls.connect(name, tcp).await
    }

    /// Asks for a broker, and sends a frame without waiting for the answer.
    async fn open(&self, broker: u16) -> io::Result<(TunnelAnswer, TlsStream<TcpStream>)> {
        let mut stream = self.handshake().await?;
        let resumes = false;
        let request = TunnelRequest { broker, resumes }.to_bytes();
        stream.write_all(&[&request, FRAME].concat()).await?;
        Ok((TunnelAnswer::read(&mut stream).await?, stream))
    }

    async fn refusal(&self, broker: u16) -> (ErrorCode, String) {
        let (answer, _) = self.open(broker).await.unwrap();
        (ErrorCode::new(answer.code), answer.text)
    }
}

/// Answers the relay's probes, and reports each with the frames that follow.
struct FakeBroker {
    socket: Arc<UdpSocket>,
    /// The senders of probes (`false`) and of [`FRAME`] (`true`).
    heard: mpsc::Receiver<(SocketAddr, bool)>,
    _task: JoinSet<()>,
}

impl FakeBroker {
    /// Makes broker 2 advertise the socket, and waits until the first gateway knows.
    async fn start(cluster: &mut TunnelCluster) -> Self {
        let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let (address, own) = (
            socket.local_addr().unwrap().to_string(),
            Arc::clone(&socket),
        );
        let ((report, heard), mut task) = (mpsc::channel(1_000), JoinSet::new());
        task.spawn(async move {
            let mut buffer = [0; 1_500];
            loop {
                // The gateway's own client sends Initial packets here.
                let (length, from) = own.recv_from(&mut buffer).await.unwrap();
                let is_frame = buffer[..length] == FRAME[4..];
                if is_frame || buffer[1..5] == [0x0a; 4] {
                    report.send((from, is_frame)).await.unwrap();
                    own.send_to(b"answer", from).await.unwrap();
                }
            }
        });
        cluster.advertise(2, &address);
        cluster.kill(2).await;
        let admin = RawClient::new(cluster, Some(&cluster.admin()));
        let mut broker = Self {
            socket,
            heard,
            _task: task,
        };
        broker.open(&admin).await;
        broker
    }

    /// Opens a tunnel to this broker, and returns it with the relay's address.
    async fn open(&mut self, client: &RawClient) -> (TlsStream<TcpStream>, SocketAddr) {
        let address = self.socket.local_addr().unwrap().to_string();
        let granted = async || {
            client
                .open(2)
                .await
                .ok()
                .filter(|(answer, _)| answer.text == address)
        };
        let (_, stream) = eventually("the relay reaches broker 2", granted).await;
        (stream, self.next_frame().await.0)
    }

    /// The sender of the next frame, and the probes before it.
    async fn next_frame(&mut self) -> (SocketAddr, usize) {
        let mut probes = 0;
        loop {
            match self.heard.recv().await.unwrap() {
                (from, true) => return (from, probes),
                (_, false) => probes += 1,
            }
        }
    }

    /// Whether nothing has come from a relay since the last call. Loopback keeps the order.
    async fn has_heard_nothing(&mut self) -> bool {
        let marker = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        marker
            .send_to(&FRAME[4..], self.socket.local_addr().unwrap())
            .unwrap();
        self.next_frame().await == (marker.local_addr().unwrap(), 0)
    }
}

fn issue(home: &Home, authority: &Path, name: &str) -> std::path::PathBuf {
    let authority = authority.to_str().unwrap();
    home.json(&[
        "cert", "issue", "client", name, "--ca", authority, "--out", name,
    ]);
    home.path(name)
}

#[quorate_tests::test]
async fn no_datagram_leaves_for_a_refused_client() {
    let mut cluster = TunnelCluster::start(2, &[]);
    let mut broker = FakeBroker::start(&mut cluster).await;
    let (home, authority) = (&cluster.home, cluster.authority());
    let client = |identity: &Path| RawClient::new(&cluster, Some(identity));
    let admin = client(&cluster.admin());
    let mut silent = admin.handshake().await.unwrap();
    let app = client(&issue(home, &authority, "app"));
    let (mut open, relay) = broker.open(&app).await;
    assert_eq!(Burst::read(&mut open).await.unwrap().bytes, b"answer");
    let tunnel = format!("client.tunnel={}", cluster.address(1, "gateway"));
    let through = ["--set", &tunnel, "--set", "client.transport=tcp"];
    home.json(&[&["cert", "revoke", "client/app"], &through[..]].concat());
    drop(open.read_to_end(&mut Vec::new()).await);
    cluster
        .await_metric(r#"quorate_tunnels_closed_total{reason="certificate"} 1"#)
        .await;
    // The command may have used a tunnel to broker 2.
    broker.has_heard_nothing().await;

    assert_eq!(app.refusal(2).await.0, ErrorCode::REVOKED);
    assert_eq!(admin.refusal(3).await.0, ErrorCode::STALE_TOPOLOGY);
    let member = client(&authority.join("brokers/broker-2"));
    assert_eq!(member.refusal(2).await.0, ErrorCode::IDENTITY_REJECTED);
    home.json(&["cert", "init", "--cluster", "dev", "--out", "other"]);
    let foreign = client(&issue(home, &home.path("other"), "foreign"));
    for stranger in [foreign, RawClient::new(&cluster, None)] {
        let error = stranger.open(2).await.unwrap_err().to_string();
        assert!(error.contains("fatal alert"), "{error}");
    }
    for (name, code) in [("app", "QRT-0504"), ("foreign", "QRT-0503")] {
        let (cert, key) = (format!("{name}/cert.pem"), format!("{name}/key.pem"));
        let list = ["topic", "list", "--cert-file", &cert, "--key-file", &key];
        let ran = home.run(&[&list[..], &through].concat());
        assert!(
            ran.stderr.contains(code) && ran.stderr.contains("the gateway at"),
            "{ran:?}"
        );
    }
    assert!(broker.has_heard_nothing().await);
    cluster
        .await_metric(r#"quorate_tunnels_refused_total{reason="tls"} 3"#)
        .await;
    assert!(
        silent.read_u8().await.is_err(),
        "a client must name a broker in time"
    );
    drop(broker);
    let (code, text) = admin.refusal(2).await;
    assert!(
        code == ErrorCode::CONNECT && text.contains("cannot reach broker 2"),
        "{text}"
    );
    check_log(&cluster.log(1), relay.port());
}

fn check_log(log: &str, udp_port: u16) {
    let port = format!("udp_port={udp_port}");
    let parts = ["tunnel opened", "client/app", "from=127.0.0.1:", &port];
    let names_all = |line: &str| parts.iter().all(|part| line.contains(part));
    assert!(
        log.lines().any(names_all) && log.contains("tunnel refused"),
        "{log}"
    );
}

/// The anonymous memory of a process, and what the kernel holds for the connections of a TCP port.
#[cfg(target_os = "linux")]
fn held_bytes(pid: i32, port: u16) -> u64 {
    let status = read(Path::new(&format!("/proc/{pid}/status")));
    let resident = status
        .split_once("RssAnon:")
        .unwrap()
        .1
        .split_whitespace()
        .next();
    let sockets = read(Path::new(&format!("/proc/{pid}/net/tcp")));
    let queued = sockets.lines().filter_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let unsent = u64::from_str_radix(fields[4].split_once(':')?.0, 16).unwrap();
        fields[1]
            .ends_with(&format!(":{port:04X}"))
            .then_some(unsent)
    });
    resident.unwrap().parse::<u64>().unwrap() * 1_024 + queued.sum::<u64>()
}

#[cfg(target_os = "linux")]
#[quorate_tests::test]
async fn client_that_never_reads_costs_at_most_one_mib() {
    const TUNNELS: u64 = 16;
    let mut cluster = TunnelCluster::start(2, &["gateway.tunnels_per_principal_max=16"]);
    let mut broker = FakeBroker::start(&mut cluster).await;
    let app = issue(&cluster.home, &cluster.authority(), "app");
    let app = RawClient::new(&cluster, Some(&app));
    let held = || held_bytes(cluster.pid(1), cluster.address(1, "gateway").port());
    cluster.await_metric("quorate_tunnels 0").await;
    let (before, mut tunnels) = (held(), Vec::new());
    for _ in 0..TUNNELS {
        tunnels.push(broker.open(&app).await);
    }
    let (code, text) = app.refusal(2).await;
    assert_eq!(code, ErrorCode::TOO_MANY_CONNECTIONS);
    assert!(text.contains("gateway.tunnels_per_principal_max"), "{text}");
    // 8 MB for each. The relay has read a round when it passes on a frame that was sent later.
    for _ in 0..50 {
        for (stream, relay) in &mut tunnels {
            for _ in 0..10 {
                broker
                    .socket
                    .send_to(&[0x40; 16_000], *relay)
                    .await
                    .unwrap();
            }
            stream.write_all(FRAME).await.unwrap();
            assert_eq!(broker.next_frame().await.0, *relay);
        }
    }
    let each = held().saturating_sub(before) / TUNNELS;
    println!("a client that does not read costs {} KiB", each >> 10);
    assert!((64 << 10..=1 << 20).contains(&each), "{each}");
    cluster.await_metric("quorate_tunnels 16").await;
    tunnels.pop();
    let has_room = async || {
        app.open(2)
            .await
            .ok()
            .filter(|(answer, _)| answer.code == 0)
    };
    eventually("a closed tunnel makes room", has_room).await;
}

#[quorate_tests::test]
async fn handshakes_beyond_the_rate_are_refused_unanswered() {
    let cluster = TunnelCluster::start(1, &["gateway.tunnel_handshakes_per_second_max=1"]);
    let admin = RawClient::new(&cluster, Some(&cluster.admin()));
    assert_eq!(admin.open(0).await.unwrap().0.broker, 1);
    let refused = eventually("a refusal", async || admin.handshake().await.err()).await;
    assert!(!refused.to_string().contains("alert"), "{refused}");
    cluster
        .await_metric(r#"quorate_tunnels_refused_total{reason="source_rate"} 1"#)
        .await;
    eventually("the next second", async || admin.open(0).await.ok()).await;
}
