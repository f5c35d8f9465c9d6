//! Reads messages from a WebSocket and writes buffered frames to it. Holds no buffers while the
//! connection is idle.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use crate::live::close_reason::CloseReason;
use crate::live::frame;
use crate::live::frame::Opcode;
use crate::live::message_assembler::{ClientMessage, MessageAssembler};
use crate::memory::arrival::UNRESERVED_BYTES_MAX;

/// How many bytes are read at a time, into a buffer on the stack.
const READ_BYTES: usize = 4096;
/// How long a client may take to confirm the close, and then to disconnect.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Both directions of a WebSocket.
#[derive(Debug)]
pub(super) struct SocketStream<S> {
    stream: S,
    assembler: MessageAssembler,
    /// Frames that wait to be sent.
    pub(super) out: Vec<u8>,
    /// How many bytes of `out` were sent.
    sent: usize,
    /// The stream may hold written bytes that were not flushed.
    unflushed: bool,
    /// The incomplete message was reported as [`SocketInput::Large`].
    is_large: bool,
}

/// What was received from a client.
#[derive(Debug)]
pub(super) enum SocketInput {
    Message(ClientMessage),
    /// A message of at most this length has begun, and needs memory before more is read.
    Large(usize),
    /// The client violated the protocol or a limit.
    Invalid(CloseReason),
    /// The connection was closed or lost.
    End,
}

impl<S: AsyncRead + AsyncWrite + Unpin> SocketStream<S> {
    pub(super) const fn new(stream: S, message_bytes_max: usize) -> Self {
        Self {
            stream,
            assembler: MessageAssembler::new(message_bytes_max),
            out: Vec::new(),
            sent: 0,
            unflushed: false,
            is_large: false,
        }
    }

    /// Ready when all frames were sent.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.out.get(self.sent..).filter(|rest| !rest.is_empty()) {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(cx, rest))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += sent;
            self.unflushed = true;
        }
        self.out = Vec::new();
        self.sent = 0;
        if self.unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// The next message or the end of the connection.
    pub(super) fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<SocketInput> {
        loop {
            match self.assembler.next() {
                Ok(Some(incoming)) => {
                    self.is_large &=
                        !matches!(incoming, ClientMessage::Text(_) | ClientMessage::Binary);
                    return Poll::Ready(SocketInput::Message(incoming));
                }
                Ok(None) => {}
                Err(reason) => return Poll::Ready(SocketInput::Invalid(reason)),
            }
            if !self.is_large && self.assembler.held() > UNRESERVED_BYTES_MAX {
                self.is_large = true;
                return Poll::Ready(SocketInput::Large(self.assembler.length_max()));
            }
            let mut space = [0; READ_BYTES];
            let mut read = ReadBuf::new(&mut space);
            match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read)) {
                Ok(()) if !read.filled().is_empty() => self.assembler.push(read.filled()),
                _ => return Poll::Ready(SocketInput::End),
            }
        }
    }

    /// Writes a close frame with a code and a reason.
    pub(super) fn close(&mut self, code: u16, text: &str) {
        let bytes_max = frame::CONTROL_BYTES_MAX - size_of::<u16>();
        let text = &text[..text.floor_char_boundary(bytes_max)];
        frame::begin(&mut self.out, Opcode::Close, size_of::<u16>() + text.len());
        self.out.extend_from_slice(&code.to_be_bytes());
        self.out.extend_from_slice(text.as_bytes());
    }

    /// Sends the remaining frames and closes the stream; if `wait` is set, waits first until the
    /// client has confirmed the close.
    pub(super) async fn end(&mut self, wait: bool) -> io::Result<()> {
        // The rest of a large message has no permit any more, and is discarded unparsed.
        if self.is_large {
            self.assembler = MessageAssembler::new(0);
        }
        poll_fn(|cx| self.poll_send(cx)).await?;
        if wait && !self.is_large {
            // A client that does not confirm in time is disconnected.
            let _ = timeout(CLOSE_TIMEOUT, self.wait_for_close()).await;
        }
        poll_fn(|cx| Pin::new(&mut self.stream).poll_shutdown(cx)).await?;
        // Reads until the client disconnects. If data arrived on a closed connection, the client
        // could lose the last frames.
        let _ = timeout(CLOSE_TIMEOUT, self.drain()).await;
        Ok(())
    }

    async fn wait_for_close(&mut self) {
        loop {
            match poll_fn(|cx| self.poll_receive(cx)).await {
                SocketInput::Message(ClientMessage::Close)
                | SocketInput::Large(_)
                | SocketInput::Invalid(_)
                | SocketInput::End => return,
                SocketInput::Message(_) => {}
            }
        }
    }

    async fn drain(&mut self) {
        let mut space = [0; 512];
        while self
            .stream
            .read(&mut space)
            .await
            .is_ok_and(|read| read > 0)
        {}
    }
}
