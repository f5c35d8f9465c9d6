//! Asks an HTTP proxy for a connection to the gateway (RFC 9110, 9.3.6).

use std::io;

use quorate_protocol::ErrorCode;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::config::HttpProxy;
use crate::error::{Error, Result};

/// The longest status line and headers of a proxy's answer.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// After this, the stream leads to `gateway`, whose name the proxy resolves.
pub(super) async fn connect(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    proxy: &HttpProxy,
    gateway: &str,
) -> Result<()> {
    // Of the answer only the status is shown: its text might repeat the request.
    let (why, help) = match status(stream, proxy, gateway).await {
        Ok(200..300) => return Ok(()),
        // Some proxies answer a wrong password with 401.
        Ok(status @ (401 | 407)) => (
            format!("status {status}"),
            "it needs a valid user and password: set client.proxy to http://USER:PASSWORD@HOST:PORT",
        ),
        Ok(status) => (
            format!("status {status}"),
            "the proxy must reach client.tunnel and allow CONNECT to its port; many allow only port 443",
        ),
        Err(error) => (error.to_string(), "client.proxy must name an HTTP proxy"),
    };
    let message = format!(
        "the proxy {} did not connect to {gateway}: {why}",
        proxy.address
    );
    Err(Error::new(ErrorCode::CONNECT, message).with_help(help))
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
    // Byte by byte, so that nothing after the head is consumed.
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() == HEAD_BYTES_MAX {
            return Err(io::Error::other("its headers have more than 16 KiB"));
        }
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
    use super::*;

    async fn answered(answer: &str) -> Result<()> {
        let proxy = HttpProxy {
            address: "proxy:1".to_owned(),
            credentials: Some("secret".to_owned()),
        };
        let mut stream = tokio::io::join(answer.as_bytes(), tokio::io::sink());
        connect(&mut stream, &proxy, "gateway:4750").await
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
