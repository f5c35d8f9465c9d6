//! Encoding and decoding messages.
//!
//! Invariant: the layout of a `(kind, version)` never changes. A change needs a new type with a new
//! version.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::bounded::{Blob, TooLong};
use crate::error_code::ErrorCode;
use crate::frame::{FRAME_HEADER_LEN, Flags, FrameHeader};
use crate::kind::Kind;

/// Most frames with an ack or a position fit, so their buffer does not grow field by field.
const USUAL_FRAME_BYTES: usize = 64;

/// A message: the body of one frame.
pub trait Message: Sized {
    /// The frame kind.
    const KIND: Kind;
    /// Version of the layout of the body.
    const VERSION: u16;

    /// Appends the body to `out`.
    fn encode_body(&self, out: &mut Vec<u8>);

    /// Decodes a body from the start of `bytes`, and returns it with the remaining bytes.
    ///
    /// # Errors
    /// The bytes do not have this layout.
    fn decode_prefix(bytes: &[u8]) -> Result<(Self, &[u8]), DecodeError>;

    /// Decodes a body of exactly this version.
    ///
    /// # Errors
    /// The bytes do not have this layout, or there are more bytes than the layout needs.
    fn decode_body(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (message, rest) = Self::decode_prefix(bytes)?;
        finish(Self::KIND, rest)?;
        Ok(message)
    }

    /// Decodes the body of a frame with the header `header`. A trace context must have been removed
    /// before.
    ///
    /// A newer version may have additional fields at the end. They are ignored unless the frame is
    /// critical.
    ///
    /// # Errors
    /// The frame has another kind or an unsupported version, or its body is malformed.
    fn decode_frame(header: &FrameHeader, body: &[u8]) -> Result<Self, DecodeError> {
        if header.kind != Self::KIND {
            return Err(DecodeError::Kind {
                expected: Self::KIND,
                got: header.kind,
            });
        }
        if header.version == Self::VERSION {
            return Self::decode_body(body);
        }
        if header.version < Self::VERSION || header.is_critical() {
            return Err(DecodeError::Version {
                kind: header.kind,
                version: header.version,
            });
        }
        Self::decode_prefix(body).map(|(message, _)| message)
    }

    /// Encodes the whole frame, marked as critical.
    fn to_frame(&self) -> Bytes {
        self.to_frame_with(Flags::CRITICAL)
    }

    /// Encodes the whole frame. A receiver that does not know the kind skips the frame unless it is
    /// critical.
    fn to_frame_with(&self, flags: Flags) -> Bytes {
        let mut frame = Vec::with_capacity(USUAL_FRAME_BYTES);
        frame.resize(FRAME_HEADER_LEN, 0);
        self.encode_body(&mut frame);
        let body_len = u32::try_from(frame.len() - FRAME_HEADER_LEN).unwrap_or(u32::MAX);
        let header = FrameHeader {
            body_len,
            kind: Self::KIND,
            flags,
            version: Self::VERSION,
        };
        if let Some(front) = frame.first_chunk_mut() {
            *front = header.encode();
        }
        Bytes::from(frame)
    }
}

/// A part of a message with its own layout: the parameters of a stream, or the body of a request or
/// reply.
pub trait Body: Sized {
    /// Encodes the content.
    fn to_bytes(&self) -> Bytes;

    /// Decodes the content from exactly `bytes`.
    ///
    /// # Errors
    /// The bytes do not have this layout, or there are more bytes than the layout needs.
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError>;

    /// Encodes the content as a field of a message.
    ///
    /// # Errors
    /// The content has more than `N` bytes.
    fn to_blob<const N: usize>(&self) -> Result<Blob<N>, TooLong> {
        Blob::new(self.to_bytes())
    }
}

/// Why bytes are not a valid message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The frame has an unexpected kind.
    #[error("received a frame of kind {got:?}, expected {expected:?}")]
    Kind {
        /// The expected kind.
        expected: Kind,
        /// The kind of the frame.
        got: Kind,
    },
    /// This build does not support the version of the layout.
    #[error("version {version} of frame kind {kind:?} is not supported")]
    Version {
        /// The kind of the frame.
        kind: Kind,
        /// Version of the layout.
        version: u16,
    },
    /// The bytes do not have the expected layout.
    #[error("{what} is malformed: {why}")]
    Malformed {
        /// The message or field.
        what: &'static str,
        /// What is wrong.
        why: &'static str,
    },
    /// There are bytes after the last field.
    #[error("a frame of kind {kind:?} has {count} bytes after its last field")]
    Trailing {
        /// The kind of the frame.
        kind: Kind,
        /// Number of bytes.
        count: usize,
    },
}

impl DecodeError {
    /// The code that the stream is reset with.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Kind { .. } => ErrorCode::PROTOCOL_VIOLATION,
            Self::Version { .. } => ErrorCode::UNSUPPORTED_VERSION,
            Self::Malformed { .. } | Self::Trailing { .. } => ErrorCode::MALFORMED,
        }
    }
}

/// Fails if there are remaining bytes.
fn finish(kind: Kind, rest: &[u8]) -> Result<(), DecodeError> {
    if rest.is_empty() {
        return Ok(());
    }
    let count = rest.len();
    Err(DecodeError::Trailing { kind, count })
}

/// Appends `value` field by field.
pub(crate) fn encode_fields<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    let done = postcard::serialize_with_flavor(value, out);
    assert!(
        done.is_ok(),
        "wire types have lengths known in advance and always encode"
    );
}

/// Decodes a value field by field from the start of `bytes`.
pub(crate) fn decode_fields<'a, T: Deserialize<'a>>(
    what: &'static str,
    bytes: &'a [u8],
) -> Result<(T, &'a [u8]), DecodeError> {
    postcard::take_from_bytes(bytes).map_err(|error| DecodeError::Malformed {
        what,
        why: reason(&error),
    })
}

/// Decodes a value from exactly `bytes`.
pub(crate) fn decode_all<'a, T: Deserialize<'a>>(
    what: &'static str,
    bytes: &'a [u8],
) -> Result<T, DecodeError> {
    let (value, rest) = decode_fields(what, bytes)?;
    if rest.is_empty() {
        return Ok(value);
    }
    let why = "there are bytes after its last field";
    Err(DecodeError::Malformed { what, why })
}

fn reason<P, F>(error: &postcard::DeserializerError<P, F>) -> &'static str {
    use postcard::DecodeError::{BadBool, BadOption, BadUtf8, BadVarint, Pop};
    use postcard::DeserializerError::Decode;

    match error {
        Decode(Pop(_)) => "the bytes end inside a field",
        Decode(BadVarint) => "a number is too large for its field",
        Decode(BadBool) => "a boolean field is neither 0 nor 1",
        Decode(BadOption) => "an optional field is neither absent nor present",
        Decode(BadUtf8) => "a text field is not UTF-8",
        _ => "a field has an invalid length or value",
    }
}

/// Implements [`Message`] for types encoded field by field.
macro_rules! messages {
    ($($name:ty: $kind:ident v $version:literal,)+) => {$(
        impl crate::message::Message for $name {
            const KIND: crate::kind::Kind = crate::kind::Kind::$kind;
            const VERSION: u16 = $version;

            fn encode_body(&self, out: &mut Vec<u8>) {
                crate::message::encode_fields(self, out);
            }

            fn decode_prefix(bytes: &[u8]) -> Result<(Self, &[u8]), crate::message::DecodeError> {
                crate::message::decode_fields(stringify!($name), bytes)
            }
        }
    )+};
}

/// Implements [`Body`] for types encoded field by field.
macro_rules! bodies {
    ($($name:ty,)+) => {$(
        impl crate::message::Body for $name {
            fn to_bytes(&self) -> bytes::Bytes {
                let mut out = Vec::new();
                crate::message::encode_fields(self, &mut out);
                bytes::Bytes::from(out)
            }

            fn from_bytes(bytes: &[u8]) -> Result<Self, crate::message::DecodeError> {
                crate::message::decode_all(stringify!($name), bytes)
            }
        }
    )+};
}

pub(crate) use bodies;
pub(crate) use messages;
