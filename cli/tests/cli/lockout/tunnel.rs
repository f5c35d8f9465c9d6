//! Attempts at the gateway's relay of tunnels. No QUIC connection runs inside, so only the relay
//! itself can refuse or close one.

use quorate_net::tunnel::{ALPN, Burst, TunnelAnswer, TunnelRequest};
use quorate_protocol::ErrorCode;
use quorate_tests::https::handshake;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::lockout::holder::Holder;
use crate::lockout::http::{broken, gateway};
use crate::lockout::quic::obstacle;
use crate::lockout::site::Site;
use crate::lockout::verdict::{DELIVERY_TIME_MAX, Obstacle, Verdict};

/// The least size of a datagram that a QUIC endpoint answers.
const DATAGRAM_BYTES: u16 = 1_200;
/// A long header with a reserved version (RFC 9000, 6.3), and the length of a connection id.
const UNKNOWN_VERSION: [u8; 6] = [0xf0, 0x1a, 0x2a, 0x3a, 0x4a, 8];

/// A tunnel to the relay's own broker.
pub(super) struct TunnelVisit(TlsStream<TcpStream>);

impl TunnelVisit {
    pub(super) async fn connect(site: &Site, holder: &Holder) -> Verdict<Self> {
        let mut stream = handshake(gateway(site), &holder.tls(site, ALPN))
            .await
            .map_err(broken)?;
        let request = TunnelRequest {
            broker: 0,
            resumes: false,
        };
        stream
            .write_all(&request.to_bytes())
            .await
            .map_err(broken)?;
        let answer = TunnelAnswer::read(&mut stream).await.map_err(broken)?;
        match ErrorCode::new(answer.code) {
            ErrorCode::OK => Ok(Self(stream)),
            code => Err(obstacle(code, &answer.text)),
        }
    }

    /// Sends a datagram that the broker answers with its versions, without any credential.
    pub(super) async fn attempt(&mut self) -> Verdict {
        let mut frame = DATAGRAM_BYTES.to_le_bytes().repeat(2);
        let length = frame.len() + usize::from(DATAGRAM_BYTES);
        frame.extend(UNKNOWN_VERSION);
        frame.resize(length, 0);
        self.0.write_all(&frame).await.map_err(broken)?;
        let answer = tokio::time::timeout(DELIVERY_TIME_MAX, Burst::read(&mut self.0)).await;
        let silent = |_| Obstacle::Undecided("the tunnel is open and silent".to_owned());
        answer.map_err(silent)?.map(drop).map_err(broken)
    }
}
