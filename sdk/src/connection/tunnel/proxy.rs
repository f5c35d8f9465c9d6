//! Asks an HTTP proxy for a connection to the gateway (RFC 9110, 9.3.6).

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::ErrorCode;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::config::HttpProxy;
use crate::error::{Error, Result};
use crate::runtime::clock::Clock;

/// The longest status lines and headers of a proxy's answer, including interim answers.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// How long a refused password is not sent; ten times as long after each further refusal. A few
/// failures can lock an account, but a proxy also refuses while its directory service is down.
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// How long a request waits for the answer to an earlier one, which may refuse the password.
const TURN_WAIT_MAX: Duration = Duration::from_secs(1);

const PASSWORD_HELP: &str =
    "it needs a valid user and password: set client.proxy to http://USER:PASSWORD@HOST:PORT";

/// At most one entry for each value of `client.proxy`. All clients share them, because a program
/// that cannot connect usually tries again with a new client.
static REFUSED: Mutex<BTreeMap<HttpProxy, RefusedPassword>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy)]
struct RefusedPassword {
    status: u16,
    since: Clock,
    pause: Duration,
}

impl RefusedPassword {
    fn pause_left(&self) -> Duration {
        self.pause.saturating_sub(self.since.monotonic())
    }
}

/// Sends the requests of one client to its proxy.
#[derive(Debug)]
pub(super) struct ProxyClient {
    proxy: HttpProxy,
    /// Locked while a request with the password has no answer.
    turn: tokio::sync::Mutex<()>,
}

impl ProxyClient {
    pub(super) fn new(proxy: HttpProxy) -> Self {
        let turn = tokio::sync::Mutex::default();
        Self { proxy, turn }
    }

    pub(super) fn address(&self) -> &str {
        &self.proxy.address
    }

    /// Fails while the password must not be sent.
    pub(super) fn check_password(&self) -> Result<()> {
        let refused = REFUSED.lock().get(&self.proxy).copied();
        let Some(refused) = refused.filter(|refused| !refused.pause_left().is_zero()) else {
            return Ok(());
        };
        let message = format!(
            "the proxy {} has refused the password with status {}; it is not sent again for {} s",
            self.address(),
            refused.status,
            refused.pause_left().as_secs()
        );
        Err(Error::new(ErrorCode::CONNECT, message).with_help(PASSWORD_HELP))
    }

    /// After this, the stream leads to `gateway`, whose name the proxy resolves.
    pub(super) async fn connect(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        gateway: &str,
    ) -> Result<()> {
        let _turn = match self.proxy.credentials {
            Some(_) => timeout(TURN_WAIT_MAX, self.turn.lock()).await.ok(),
            None => None,
        };
        self.check_password()?;
        // Of the answer only the status is shown: its text might repeat the request.
        let (why, help) = match status(stream, &self.proxy, gateway).await {
            Ok(200..300) => {
                REFUSED.lock().remove(&self.proxy);
                return Ok(());
            }
            // Some proxies answer a wrong password with 401.
            Ok(status @ (401 | 407)) => {
                self.note_refusal(status);
                (format!("status {status}"), PASSWORD_HELP)
            }
            Ok(status) => (
                format!("status {status}"),
                "the proxy must reach client.tunnel and allow CONNECT to its port; many allow only port 443",
            ),
            Err(error) => (error.to_string(), "client.proxy must name an HTTP proxy"),
        };
        let message = format!(
            "the proxy {} did not connect to {gateway}: {why}",
            self.address()
        );
        Err(Error::new(ErrorCode::CONNECT, message).with_help(help))
    }

    fn note_refusal(&self, status: u16) {
        if self.proxy.credentials.is_none() {
            return;
        }
        let mut refused = REFUSED.lock();
        let pause = match refused.get(&self.proxy) {
            // This request was sent before the pause began.
            Some(last) if !last.pause_left().is_zero() => return,
            Some(last) => PAUSE_MAX.min(last.pause * 10),
            None => PAUSE_MIN,
        };
        let since = Clock::start(None);
        refused.insert(
            self.proxy.clone(),
            RefusedPassword {
                status,
                since,
                pause,
            },
        );
    }
}

async fn status(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    proxy: &HttpProxy,
    gateway: &str,
) -> io::Result<u16> {
    let authorization = |basic| format!("Proxy-Authorization: Basic {basic}\r\n");
    let authorization = proxy.credentials.as_ref().map(authorization);
    let request = format!(
        "CONNECT {gateway} HTTP/1.1\r\nHost: {gateway}\r\n{}\r\n",
        authorization.unwrap_or_default()
    );
    stream.write_all(request.as_bytes()).await?;
    let mut bytes_left = HEAD_BYTES_MAX;
    loop {
        let status = read_head(stream, &mut bytes_left).await?;
        // Interim answers may come before the final one (RFC 9110, 15.2).
        if !(100..200).contains(&status) {
            return Ok(status);
        }
    }
}

/// Returns the status. Reads byte by byte, so that nothing after the head is consumed.
async fn read_head(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_left: &mut usize,
) -> io::Result<u16> {
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if *bytes_left == 0 {
            return Err(io::Error::other("its headers have more than 16 KiB"));
        }
        *bytes_left -= 1;
        head.push(stream.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head);
    let status = head
        .strip_prefix("HTTP/1.")
        .and_then(|rest| rest.split_whitespace().nth(1)?.parse().ok());
    status.ok_or_else(|| io::Error::other("its answer is not HTTP"))
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const INTERIM: &str = "HTTP/1.1 100 Continue\r\n\r\n";

    fn client(password: &str) -> ProxyClient {
        ProxyClient::new(HttpProxy {
            address: "proxy:1".to_owned(),
            credentials: Some(format!("secret {password}")),
        })
    }

    async fn answered(answer: &str) -> Result<()> {
        let mut stream = tokio::io::join(answer.as_bytes(), tokio::io::sink());
        client(answer).connect(&mut stream, "gateway:4750").await
    }

    /// Whether a request reaches a proxy that refuses it after this time.
    async fn is_sent(client: &ProxyClient, delay: Duration) -> bool {
        let (answer, mut proxy) = tokio::io::duplex(64);
        let mut stream = tokio::io::join(answer, Vec::new());
        let refusing = async {
            sleep(delay).await;
            proxy.write_all(b"HTTP/1.1 407 No\n\n").await.unwrap();
        };
        let (refused, ()) = tokio::join!(client.connect(&mut stream, "gateway:4750"), refusing);
        assert!(refused.unwrap_err().to_string().contains("status 407"));
        !stream.writer().is_empty()
    }

    #[tokio::test(start_paused = true)]
    async fn refused_password_is_not_sent_during_its_pause() {
        for seconds in [60, 600, 3_600, 3_600] {
            assert!(is_sent(&client("wrong"), Duration::ZERO).await);
            sleep(Duration::from_secs(seconds - 1)).await;
            assert!(!is_sent(&client("wrong"), Duration::ZERO).await);
            client("corrected").check_password().unwrap();
            sleep(Duration::from_secs(1)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn request_waits_a_second_for_an_earlier_refusal() {
        for (millis, expected) in [(990, false), (1_010, true)] {
            let (client, delay) = (client(&millis.to_string()), Duration::from_millis(millis));
            let sent = tokio::join!(is_sent(&client, delay), is_sent(&client, delay));
            assert_eq!(sent, (true, expected));
        }
    }

    #[tokio::test]
    async fn interim_answers_are_skipped_within_the_limit() {
        let after = |count| format!("{}HTTP/1.1 200 OK\r\n\r\n", INTERIM.repeat(count));
        answered(&after(2)).await.unwrap();
        let error = answered(&after(HEAD_BYTES_MAX / INTERIM.len())).await;
        assert!(error.unwrap_err().to_string().contains("16 KiB"));
    }

    #[tokio::test]
    async fn only_a_success_within_the_limit_is_accepted() {
        let of_length = |bytes: usize| format!("HTTP/1.0 200 {}\r\n\r\n", "x".repeat(bytes - 17));
        answered(&of_length(HEAD_BYTES_MAX)).await.unwrap();
        for (answer, expected) in [
            (of_length(HEAD_BYTES_MAX + 1).as_str(), "16 KiB"),
            ("HTTP/1.1 407 secret\r\n\r\n", "status 407"),
            ("HTTP/1.1 403 secret\n\n", "status 403"),
            ("SSH-2.0 200\r\n\r\n", "not HTTP"),
            ("HTTP/1.1 200 OK\r\n", "end of file"),
        ] {
            let error = answered(answer).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
