//! Answers clients that send HTTP without TLS, because their address begins with `http://`.

use std::io;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::listener::lingering_close::{LingeringStream, UnreadInput};

/// The body has the format of errors outside `/v1`.
const RESPONSE: &str = "HTTP/1.1 400 Bad Request\r\n\
    content-type: application/json\r\n\
    connection: close\r\n\r\n\
    {\"error\":{\"code\":\"BAD_REQUEST\",\
    \"message\":\"this port accepts HTTPS only: use https:// instead of http://\"}}";

/// Waits for the first byte. A TLS handshake begins with the byte 22, an HTTP request with the
/// capital letter of a method.
pub(super) async fn is_next(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    Ok(first.iter().all(u8::is_ascii_uppercase))
}

/// Sends an error that names HTTPS, and closes the connection.
pub(super) async fn refuse(stream: TcpStream) -> io::Result<()> {
    let unread = UnreadInput::default();
    unread.set(true);
    let mut stream = LingeringStream::new(stream, unread);
    stream.write_all(RESPONSE.as_bytes()).await?;
    stream.shutdown().await
}
