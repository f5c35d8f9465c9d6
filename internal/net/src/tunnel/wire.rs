//! The bytes of a tunnel: the client's request, the relay's answer, then frames in both directions.
//!
//! Every number has two bytes and is little-endian.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt};

use crate::joining_socket::SEND_BYTES_MAX;

/// The most bytes of datagrams in one frame: as many as one segmented send takes.
pub const FRAME_BYTES_MAX: usize = SEND_BYTES_MAX;
/// The most datagrams in one frame, for the same reason.
const FRAME_DATAGRAMS_MAX: usize = 64;
/// The length and the segment size before the datagrams of a frame.
pub(super) const HEADER_BYTES: usize = 4;
/// The longest address or reason in an answer.
const TEXT_BYTES_MAX: usize = 1_024;

/// The first bytes from the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TunnelRequest {
    /// The broker that gets the datagrams; 0: the relay's own.
    pub broker: u16,
    /// Whether the QUIC connection exists already, so that no handshake will follow.
    pub resumes: bool,
}

impl TunnelRequest {
    /// The request as it is sent.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        numbers(&[self.broker, self.resumes.into()])
    }

    /// Receives a request.
    ///
    /// # Errors
    /// The stream has ended, or has something else.
    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let broker = stream.read_u16_le().await?;
        let flags = stream.read_u16_le().await?;
        if flags > 1 {
            return Err(invalid(format!("unknown flags {flags:#x} in the request")));
        }
        let resumes = flags == 1;
        Ok(Self { broker, resumes })
    }
}

/// The first bytes from the relay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TunnelAnswer {
    /// 0, or the error code of a refusal.
    pub code: u16,
    /// The broker that gets the datagrams; 0 in a refusal.
    pub broker: u16,
    /// Its advertised address, or the reason for the refusal.
    pub text: String,
}

impl TunnelAnswer {
    /// The answer as it is sent. A text that is too long loses its end.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let end = self.text.floor_char_boundary(TEXT_BYTES_MAX);
        let mut bytes = numbers(&[self.code, self.broker, narrow(end)]);
        bytes.extend(self.text.bytes().take(end));
        bytes
    }

    /// Receives an answer.
    ///
    /// # Errors
    /// The stream has ended, or has something else.
    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let code = stream.read_u16_le().await?;
        let broker = stream.read_u16_le().await?;
        let length = usize::from(stream.read_u16_le().await?);
        if length > TEXT_BYTES_MAX {
            return Err(invalid(format!("a text of {length} bytes in the answer")));
        }
        let mut text = vec![0; length];
        stream.read_exact(&mut text).await?;
        let text = String::from_utf8(text).map_err(|error| invalid(error.to_string()))?;
        Ok(Self { code, broker, text })
    }
}

/// The content of one frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Burst {
    /// The size of each datagram but the last, which may be shorter. Never 0.
    pub segment: usize,
    /// The datagrams, one after the other. Never empty.
    pub bytes: Vec<u8>,
}

impl Burst {
    /// Receives the next frame. Not cancel-safe.
    ///
    /// # Errors
    /// The stream has ended, or has something else.
    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let length = usize::from(stream.read_u16_le().await?);
        let segment = usize::from(stream.read_u16_le().await?);
        if !(1..=length).contains(&segment) || length > frame_bytes_max(segment) {
            return Err(invalid(format!(
                "a frame of {length} bytes with datagrams of {segment}"
            )));
        }
        let mut bytes = vec![0; length];
        stream.read_exact(&mut bytes).await?;
        Ok(Self { segment, bytes })
    }

    /// How many of the datagrams begin with an Initial packet of QUIC, which can open a connection.
    #[must_use]
    pub fn initials(&self) -> usize {
        // The header form and the packet type (RFC 9000, 17.2.2). The fixed bit may be either.
        let first_bytes = self.bytes.iter().step_by(self.segment);
        first_bytes.filter(|byte| *byte & 0xb0 == 0x80).count()
    }
}

/// The most bytes of datagrams of this size in one frame.
pub(super) fn frame_bytes_max(segment: usize) -> usize {
    FRAME_BYTES_MAX.min(segment * FRAME_DATAGRAMS_MAX)
}

/// Appends one frame.
pub(super) fn append_frame(frames: &mut Vec<u8>, segment: usize, datagrams: &[u8]) {
    frames.extend(narrow(datagrams.len()).to_le_bytes());
    frames.extend(narrow(segment.min(datagrams.len())).to_le_bytes());
    frames.extend_from_slice(datagrams);
}

fn numbers(numbers: &[u16]) -> Vec<u8> {
    numbers.iter().flat_map(|one| one.to_le_bytes()).collect()
}

fn narrow(length: usize) -> u16 {
    u16::try_from(length).unwrap_or_else(|_| unreachable!("frames and texts are below 64 KiB"))
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn is_accepted(length: u16, segment: u16) -> bool {
        let frame = [numbers(&[length, segment]), vec![0; length.into()]].concat();
        Burst::read(&mut frame.as_slice()).await.is_ok()
    }

    #[tokio::test]
    async fn frame_beyond_a_limit_is_refused() {
        for (length, segment) in [(1, 1), (64, 1), (65_000, 1_452), (1_200, 1_200)] {
            assert!(is_accepted(length, segment).await, "{length} {segment}");
        }
        for (length, segment) in [(0, 0), (1, 0), (1, 2), (65, 1), (65_001, 1_452)] {
            assert!(!is_accepted(length, segment).await, "{length} {segment}");
        }
    }

    #[tokio::test]
    async fn request_and_answer_have_the_documented_bytes() {
        let request = TunnelRequest {
            broker: 0x102,
            resumes: true,
        };
        assert_eq!(request.to_bytes(), [2, 1, 1, 0]);
        let read = TunnelRequest::read(&mut &[2, 1, 1, 0][..]).await;
        assert_eq!(read.unwrap(), request);
        assert!(TunnelRequest::read(&mut &[2, 1, 2, 0][..]).await.is_err());
        let bytes = b"\0\0\x03\0\x03\0b:1";
        let answer = TunnelAnswer::read(&mut &bytes[..]).await.unwrap();
        assert_eq!((answer.code, answer.broker, &*answer.text), (0, 3, "b:1"));
        assert_eq!(answer.to_bytes(), bytes);
    }

    #[tokio::test]
    async fn long_text_is_cut_when_sent_and_refused_when_received() {
        let answer = TunnelAnswer {
            code: 1,
            broker: 0,
            text: "é".repeat(513),
        };
        let read = TunnelAnswer::read(&mut answer.to_bytes().as_slice()).await;
        assert_eq!(read.unwrap().text, "é".repeat(512));
        let long = [numbers(&[1, 0, 1_025]), vec![b'a'; 1_025]].concat();
        assert!(TunnelAnswer::read(&mut long.as_slice()).await.is_err());
    }

    #[test]
    fn only_initial_packets_are_counted() {
        let bytes = vec![0xc0, 0xc0, 0x83, 0, 0xe0, 0xc0, 0x40, 0xc0, 0xcf];
        assert_eq!(Burst { segment: 2, bytes }.initials(), 3);
    }
}
