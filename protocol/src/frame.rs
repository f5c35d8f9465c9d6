//! Frame headers: the eight bytes before every message.
//!
//! Invariant: the length of a frame is compared with the maximum of its kind before memory is
//! allocated for it.

use crate::error_code::ErrorCode;
use crate::kind::{Kind, Limits};

/// Length of a frame header in bytes.
pub const FRAME_HEADER_LEN: usize = 8;

/// Length of the trace context, which precedes the body if [`Flags::TRACE`] is set.
pub const TRACE_LEN: usize = 26;

/// Number of header bytes that the length field includes.
const COUNTED_HEADER_LEN: u32 = 4;

/// The flags of a frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(u8);

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    /// Number of bytes after the header, including the trace context.
    pub body_len: u32,
    /// The kind of the message in the body.
    pub kind: Kind,
    /// The flags of the frame.
    pub flags: Flags,
    /// Version of the layout of the body.
    pub version: u16,
}

/// Why a frame header is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The length field is smaller than the header bytes that it includes.
    #[error("a frame of kind {kind:?} has the length {len}, which is less than its header")]
    TooShort {
        /// The kind of the frame.
        kind: Kind,
        /// The value of the length field.
        len: u32,
    },
    /// The body is larger than its kind allows.
    #[error("a frame of kind {kind:?} has {body_len} bytes, more than the maximum of {max}")]
    TooLarge {
        /// The kind of the frame.
        kind: Kind,
        /// Length of the body in the header.
        body_len: u32,
        /// Maximum length.
        max: u32,
    },
    /// Reserved flags are set.
    #[error("a frame of kind {kind:?} has reserved flags: {flags:#04x}")]
    ReservedFlags {
        /// The kind of the frame.
        kind: Kind,
        /// All flags.
        flags: u8,
    },
}

impl Flags {
    /// No flags.
    pub const NONE: Self = Self(0);
    /// A receiver that does not know the kind must end the stream instead of skipping the frame.
    pub const CRITICAL: Self = Self(1);
    /// A trace context of [`TRACE_LEN`] bytes precedes the body.
    pub const TRACE: Self = Self(2);

    const KNOWN: u8 = Self::CRITICAL.0 | Self::TRACE.0;

    /// The raw bits.
    pub const fn get(self) -> u8 {
        self.0
    }

    /// Whether all flags of `other` are set.
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// The flags of both.
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl FrameHeader {
    /// Parses a header and checks its length against the maximum of its kind.
    ///
    /// # Errors
    /// The length or a flag is invalid. The stream cannot continue.
    pub fn parse(bytes: &[u8; FRAME_HEADER_LEN], limits: &Limits) -> Result<Self, FrameError> {
        let [l0, l1, l2, l3, kind, flags, v0, v1] = *bytes;
        let len = u32::from_le_bytes([l0, l1, l2, l3]);
        let kind = Kind::new(kind);
        let Some(body_len) = len.checked_sub(COUNTED_HEADER_LEN) else {
            return Err(FrameError::TooShort { kind, len });
        };
        if flags & !Flags::KNOWN != 0 {
            return Err(FrameError::ReservedFlags { kind, flags });
        }
        let header = Self {
            body_len,
            kind,
            flags: Flags(flags),
            version: u16::from_le_bytes([v0, v1]),
        };
        if header.body_len_usize() < header.trace_len() {
            return Err(FrameError::TooShort { kind, len });
        }
        let max = kind.body_len_max(limits);
        if body_len > max {
            return Err(FrameError::TooLarge {
                kind,
                body_len,
                max,
            });
        }
        Ok(header)
    }

    /// Encodes the header. `body_len` must be at most `u32::MAX - 4`; all limits are lower.
    pub const fn encode(&self) -> [u8; FRAME_HEADER_LEN] {
        let [l0, l1, l2, l3] = self
            .body_len
            .saturating_add(COUNTED_HEADER_LEN)
            .to_le_bytes();
        let [v0, v1] = self.version.to_le_bytes();
        [l0, l1, l2, l3, self.kind.get(), self.flags.get(), v0, v1]
    }

    /// Length of the trace context between header and body: 0 or [`TRACE_LEN`], never above
    /// `body_len`.
    pub const fn trace_len(&self) -> usize {
        if self.flags.contains(Flags::TRACE) {
            TRACE_LEN
        } else {
            0
        }
    }

    /// Number of bytes after the header.
    pub const fn body_len_usize(&self) -> usize {
        self.body_len as usize
    }

    /// Whether a receiver that does not know the kind must end the stream.
    pub const fn is_critical(&self) -> bool {
        self.flags.contains(Flags::CRITICAL)
    }
}

impl FrameError {
    /// The code that the stream is reset with.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::TooLarge { .. } => ErrorCode::FRAME_TOO_LARGE,
            Self::TooShort { .. } | Self::ReservedFlags { .. } => ErrorCode::MALFORMED,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OPEN: Limits = Limits {
        batch_bytes_max: 1024 * 1024,
        established: true,
    };
    const GREETING: Limits = Limits {
        batch_bytes_max: 1024 * 1024,
        established: false,
    };

    fn header(kind: Kind, body_len: u32) -> FrameHeader {
        FrameHeader {
            body_len,
            kind,
            flags: Flags::CRITICAL,
            version: 1,
        }
    }

    #[test]
    fn maximum_length_depends_on_kind_and_phase() {
        for (kind, limits, max) in [
            (Kind::HELLO, GREETING, 4096),
            (Kind::REPLY, GREETING, 4096),
            (Kind::GREASE, GREETING, 4096),
            (Kind::HELLO_ACK, GREETING, 65_536),
            (Kind::REQUEST, OPEN, 65_536),
            (Kind::GREASE, OPEN, 65_536),
            (Kind::REPLY, OPEN, 1_048_576),
            (Kind::PUBLISH, OPEN, 1_052_672),
            (Kind::RECORDS, OPEN, 1_052_672),
        ] {
            assert!(FrameHeader::parse(&header(kind, max).encode(), &limits).is_ok());
            let refused = FrameHeader::parse(&header(kind, max + 1).encode(), &limits);
            assert_eq!(refused.unwrap_err().code(), ErrorCode::FRAME_TOO_LARGE);
        }
    }

    #[test]
    fn length_below_that_of_the_header_is_refused() {
        let mut bytes = header(Kind::PING, 0).encode();
        bytes[0] = 3;
        assert!(matches!(
            FrameHeader::parse(&bytes, &OPEN),
            Err(FrameError::TooShort { len: 3, .. })
        ));
    }

    #[test]
    fn frame_with_trace_flag_must_contain_the_trace_context() {
        let mut traced = header(Kind::PING, 25);
        traced.flags = Flags::CRITICAL.union(Flags::TRACE);
        assert!(FrameHeader::parse(&traced.encode(), &OPEN).is_err());
        traced.body_len = 26;
        assert_eq!(
            FrameHeader::parse(&traced.encode(), &OPEN)
                .unwrap()
                .trace_len(),
            26
        );
    }

    proptest! {
        #[test]
        fn parsed_header_encodes_to_the_same_bytes(bytes: [u8; 8], established: bool) {
            let limits = Limits { batch_bytes_max: 8 << 20, established };
            if let Ok(header) = FrameHeader::parse(&bytes, &limits) {
                prop_assert_eq!(header.encode(), bytes);
                prop_assert!(header.body_len <= header.kind.body_len_max(&limits));
            }
        }
    }
}
