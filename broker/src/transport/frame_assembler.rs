//! Assembles frames from the pieces a stream delivers. No I/O, no clock.
//!
//! A body is copied once, from the received pieces into the frame's own buffer. A frame header
//! alone reserves little memory: a buffer is at most a few times as large as what has arrived, or
//! as large as the largest frame the stream has delivered.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use quorate_protocol::{FRAME_HEADER_LEN, FrameError, FrameHeader, Kind, Limits};
use thiserror::Error;

/// The capacity that a buffer may have regardless of how many bytes have arrived.
const UNPROVEN_BYTES: usize = 64 * 1024;
/// The capacity a buffer grows to, as a multiple of what has arrived.
const GROWTH: usize = 4;
/// What is kept of a frame that is cut: enough for the headers of a batch.
pub(crate) const CUT_BYTES: usize = 256;

/// One complete frame.
#[derive(Debug)]
pub struct ReceivedFrame {
    /// Its header.
    pub header: FrameHeader,
    /// Its body, without the trace context.
    pub body: BytesMut,
}

/// Why the bytes of a stream are not a valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum FrameAssemblyError {
    #[error(transparent)]
    Header(#[from] FrameError),
    #[error("critical frame of unknown kind {0:?}")]
    UnknownKind(Kind),
}

/// A frame that has not arrived completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartialFrame {
    /// Its number on the stream, with skipped frames counted.
    pub(crate) frame: u64,
    /// Bytes that have arrived, with the header counted.
    pub(crate) received: u64,
}

#[derive(Debug)]
enum Phase {
    Header {
        bytes: [u8; FRAME_HEADER_LEN],
        filled: usize,
    },
    Body {
        header: FrameHeader,
        body: BytesMut,
        /// How many bytes of the body are kept.
        len: usize,
    },
    Skip {
        remaining: usize,
    },
}

const BETWEEN_FRAMES: Phase = Phase::Header {
    bytes: [0; FRAME_HEADER_LEN],
    filled: 0,
};

/// The incomplete frame of a stream, and received bytes that follow it.
#[derive(Debug)]
pub(crate) struct FrameAssembler {
    limits: Limits,
    pieces: VecDeque<Bytes>,
    /// Bytes in `pieces`.
    waiting: usize,
    phase: Phase,
    /// Bytes of the current frame that were taken from `pieces`.
    taken: u64,
    /// Completed and skipped frames.
    frames: u64,
    /// Length of the largest body this stream has delivered.
    proven: usize,
}

impl FrameAssembler {
    pub(crate) const fn new(limits: Limits) -> Self {
        Self {
            limits,
            pieces: VecDeque::new(),
            waiting: 0,
            phase: BETWEEN_FRAMES,
            taken: 0,
            frames: 0,
            proven: 0,
        }
    }

    /// Changes the limits of later frames.
    pub(crate) const fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Adds the stream's next piece.
    pub(crate) fn push(&mut self, piece: Bytes) {
        self.waiting += piece.len();
        if !piece.is_empty() {
            self.pieces.push_back(piece);
        }
    }

    /// The incomplete frame; `None` between frames.
    ///
    /// Correct only after [`poll_frame`](Self::poll_frame) has returned `None`.
    pub(crate) const fn partial(&self) -> Option<PartialFrame> {
        match self.taken {
            0 => None,
            received => Some(PartialFrame {
                frame: self.frames,
                received,
            }),
        }
    }

    /// The header of the next frame, once it has arrived. Allocates nothing for its body. Skips
    /// frames of unknown kinds unless they are critical.
    ///
    /// # Errors
    /// The bytes are not a valid frame. The assembler must not be used afterwards.
    pub(crate) fn poll_header(&mut self) -> Result<Option<FrameHeader>, FrameAssemblyError> {
        loop {
            let complete = match &self.phase {
                Phase::Header { .. } => self.fill_header()?,
                Phase::Body { header, .. } => return Ok(Some(*header)),
                Phase::Skip { .. } => self.skip(),
            };
            if !complete {
                return Ok(None);
            }
        }
    }

    /// The next frame, if all of its bytes have arrived.
    ///
    /// # Errors
    /// As for [`Self::poll_header`].
    pub(crate) fn poll_frame(&mut self) -> Result<Option<ReceivedFrame>, FrameAssemblyError> {
        Ok(self.poll_header()?.and_then(|_| self.fill_body()))
    }

    /// Keeps only the first bytes of the frame whose header has arrived, and skips the others.
    pub(crate) fn cut(&mut self) {
        let Phase::Body { body, len, .. } = &mut self.phase else {
            unreachable!("a frame is cut between its header and its end");
        };
        *len = CUT_BYTES.min(*len);
        body.truncate(*len);
        *body = BytesMut::from(body.as_ref());
    }

    /// Reads the header. Returns whether it is complete; if so, the next phase has begun.
    fn fill_header(&mut self) -> Result<bool, FrameAssemblyError> {
        let Phase::Header { bytes, filled } = &mut self.phase else {
            return Ok(false);
        };
        while let Some(empty) = bytes.get_mut(*filled..).filter(|empty| !empty.is_empty()) {
            let Some(piece) = self.pieces.front_mut() else {
                return Ok(false);
            };
            let count = piece.len().min(empty.len());
            if let Some(slots) = empty.get_mut(..count) {
                piece.copy_to_slice(slots);
            }
            *filled += count;
            self.waiting -= count;
            self.taken += count as u64;
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
        let header = FrameHeader::parse(bytes, &self.limits)?;
        self.phase = match header.kind.name() {
            Some(_) => Phase::Body {
                header,
                body: BytesMut::new(),
                len: header.body_len_usize(),
            },
            None if header.is_critical() => {
                return Err(FrameAssemblyError::UnknownKind(header.kind));
            }
            None => Phase::Skip {
                remaining: header.body_len_usize(),
            },
        };
        Ok(true)
    }

    fn fill_body(&mut self) -> Option<ReceivedFrame> {
        let Phase::Body { header, body, len } = &mut self.phase else {
            return None;
        };
        let len = *len;
        grow(body, len, self.waiting, self.proven);
        while body.len() < len {
            let piece = self.pieces.front_mut()?;
            let count = piece.len().min(len - body.len());
            body.extend_from_slice(piece.split_at(count).0);
            piece.advance(count);
            self.waiting -= count;
            self.taken += count as u64;
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
        let header = *header;
        let mut body = std::mem::take(body);
        body.advance(header.trace_len());
        self.proven = self.proven.max(len);
        let whole = (FRAME_HEADER_LEN + header.body_len_usize()) as u64;
        match usize::try_from(whole - self.taken) {
            Ok(0) => self.restart(),
            Ok(remaining) => self.phase = Phase::Skip { remaining },
            Err(_) => unreachable!("the rest of a body is shorter than the body"),
        }
        Some(ReceivedFrame { header, body })
    }

    /// Drops bytes of a skipped frame. Returns whether all of them were dropped.
    fn skip(&mut self) -> bool {
        let Phase::Skip { remaining } = &mut self.phase else {
            return false;
        };
        while *remaining > 0 {
            let Some(piece) = self.pieces.front_mut() else {
                return false;
            };
            let count = piece.len().min(*remaining);
            piece.advance(count);
            *remaining -= count;
            self.waiting -= count;
            self.taken += count as u64;
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
        self.restart();
        true
    }

    fn restart(&mut self) {
        self.phase = BETWEEN_FRAMES;
        self.taken = 0;
        self.frames += 1;
    }
}

/// Reserves capacity for the bytes that have arrived of a body of `len` bytes, and for more of it
/// within the limits above.
fn grow(body: &mut BytesMut, len: usize, waiting: usize, proven: usize) {
    let arrived = body.len() + waiting;
    if body.capacity() >= arrived.min(len) {
        return;
    }
    let target = arrived
        .saturating_mul(GROWTH)
        .max(UNPROVEN_BYTES)
        .max(proven)
        .min(len);
    body.reserve(target - body.len());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_protocol::{ErrorCode, Flags};

    use super::*;

    const LIMITS: Limits = Limits {
        batch_bytes_max: 1 << 20,
        established: true,
    };

    fn header(kind: Kind, flags: Flags, body_len: u32) -> FrameHeader {
        FrameHeader {
            body_len,
            kind,
            flags,
            version: 1,
        }
    }

    fn frame(kind: Kind, flags: Flags, body: &[u8]) -> Vec<u8> {
        let len = u32::try_from(body.len()).unwrap();
        [&header(kind, flags, len).encode()[..], body].concat()
    }

    fn bodies(assembler: &mut FrameAssembler) -> Result<Vec<(Kind, Vec<u8>)>, FrameAssemblyError> {
        let mut found = Vec::new();
        while let Some(frame) = assembler.poll_frame()? {
            found.push((frame.header.kind, frame.body.to_vec()));
        }
        Ok(found)
    }

    fn assemble(bytes: &[u8]) -> Result<Vec<(Kind, Vec<u8>)>, FrameAssemblyError> {
        let mut assembler = FrameAssembler::new(LIMITS);
        assembler.push(Bytes::copy_from_slice(bytes));
        bodies(&mut assembler)
    }

    #[test]
    fn frame_can_be_cut_at_any_byte() {
        let body: Vec<u8> = (0..=255).chain(0..40).collect();
        let next = frame(Kind::PING, Flags::CRITICAL, b"next");
        let bytes = Bytes::from([frame(Kind::PUBLISH, Flags::CRITICAL, &body), next].concat());
        for at in FRAME_HEADER_LEN..FRAME_HEADER_LEN + body.len() {
            let mut assembler = FrameAssembler::new(LIMITS);
            assembler.push(bytes.slice(..at));
            assert!(assembler.poll_frame().unwrap().is_none());
            assembler.cut();
            assert!(capacity(&assembler) <= CUT_BYTES);
            assembler.push(bytes.slice(at..));
            let kept = (Kind::PUBLISH, body[..CUT_BYTES].to_vec());
            let expected = [kept, (Kind::PING, b"next".to_vec())];
            assert_eq!(bodies(&mut assembler).unwrap(), expected);
        }
    }

    #[test]
    fn header_alone_allocates_no_body() {
        let mut assembler = FrameAssembler::new(LIMITS);
        let announced = header(Kind::PUBLISH, Flags::CRITICAL, 1 << 20);
        assembler.push(Bytes::copy_from_slice(&announced.encode()));
        assert!(assembler.poll_frame().unwrap().is_none());
        assert_eq!(capacity(&assembler), 0);
        for _ in 0..16 {
            assembler.push(Bytes::from(vec![0; 50_000]));
            assert!(assembler.poll_frame().unwrap().is_none());
            let arrived = usize::try_from(assembler.taken).unwrap();
            assert!(capacity(&assembler) <= arrived * GROWTH * 2);
        }
    }

    fn capacity(assembler: &FrameAssembler) -> usize {
        match &assembler.phase {
            Phase::Body { body, .. } => body.capacity(),
            Phase::Header { .. } | Phase::Skip { .. } => 0,
        }
    }

    #[test]
    fn buffer_has_the_size_of_the_largest_frame_so_far() {
        let large = frame(Kind::PUBLISH, Flags::CRITICAL, &[1; 300_000]);
        let mut assembler = FrameAssembler::new(LIMITS);
        assembler.push(Bytes::from(large.clone()));
        assert_eq!(bodies(&mut assembler).unwrap().len(), 1);
        assembler.push(Bytes::from(large).slice(..100));
        assert!(assembler.poll_frame().unwrap().is_none());
        assert_eq!(capacity(&assembler), 300_000);
    }

    #[test]
    fn invalid_lengths_are_refused_by_the_header() {
        for (len, code) in [
            (0, ErrorCode::MALFORMED),
            (3, ErrorCode::MALFORMED),
            (u32::MAX, ErrorCode::FRAME_TOO_LARGE),
            ((1 << 20) + 4_097 + 4, ErrorCode::FRAME_TOO_LARGE),
        ] {
            let mut bytes = header(Kind::PUBLISH, Flags::CRITICAL, 0).encode();
            bytes[..4].copy_from_slice(&u32::to_le_bytes(len));
            let error = assemble(&bytes).unwrap_err();
            let FrameAssemblyError::Header(error) = error else {
                panic!("{error:?}");
            };
            assert_eq!(error.code(), code, "{len}");
        }
    }

    #[test]
    fn unknown_kinds_are_skipped_unless_critical() {
        let ping = frame(Kind::PING, Flags::CRITICAL, b"ping");
        let grease = frame(Kind::GREASE, Flags::NONE, &[9; 60_000]);
        let bytes = [&grease[..], &ping, &grease, &ping].concat();
        let expected = vec![(Kind::PING, b"ping".to_vec()); 2];
        assert_eq!(assemble(&bytes).unwrap(), expected);
        let critical = frame(Kind::GREASE, Flags::CRITICAL, &[]);
        assert_eq!(
            assemble(&critical).unwrap_err(),
            FrameAssemblyError::UnknownKind(Kind::GREASE)
        );
    }

    #[test]
    fn trace_context_is_not_part_of_the_body() {
        let body = [&[7; 26][..], b"body"].concat();
        let traced = frame(Kind::PING, Flags::CRITICAL.union(Flags::TRACE), &body);
        assert_eq!(assemble(&traced).unwrap(), [(Kind::PING, b"body".to_vec())]);
    }

    #[test]
    fn partial_reports_an_incomplete_frame_only() {
        let mut assembler = FrameAssembler::new(LIMITS);
        let bytes = Bytes::from(frame(Kind::PING, Flags::CRITICAL, b"12345"));
        assert_eq!(assembler.partial(), None);
        for split in 1..bytes.len() {
            assembler.push(bytes.slice(split - 1..split));
            assert!(assembler.poll_frame().unwrap().is_none());
            let received = split as u64;
            assert_eq!(
                assembler.partial(),
                Some(PartialFrame { frame: 0, received })
            );
        }
        assembler.push(bytes.slice(bytes.len() - 1..));
        assert!(assembler.poll_frame().unwrap().is_some());
        assert_eq!(assembler.partial(), None);
    }

    proptest! {
        #[test]
        fn frames_are_the_same_however_the_stream_is_cut(
            sizes in prop::collection::vec((0..3_usize, 0..9_000_usize), 1..12),
            cuts in prop::collection::vec(1..4_000_usize, 1..40),
        ) {
            let kinds = [Kind::PING, Kind::PUBLISH, Kind::GREASE];
            let mut stream = Vec::new();
            let mut expected = Vec::new();
            for (number, (kind, size)) in (0_u8..).zip(sizes) {
                let body = vec![number; size];
                stream.extend(frame(kinds[kind], Flags::NONE, &body));
                if kinds[kind] != Kind::GREASE {
                    expected.push((kinds[kind], body));
                }
            }
            let mut assembler = FrameAssembler::new(LIMITS);
            let mut found = Vec::new();
            let mut rest = Bytes::from(stream);
            for cut in cuts.iter().cycle() {
                if rest.is_empty() {
                    break;
                }
                assembler.push(rest.split_to((*cut).min(rest.len())));
                found.extend(bodies(&mut assembler).unwrap());
            }
            prop_assert_eq!(found, expected);
            prop_assert_eq!(assembler.partial(), None);
            prop_assert_eq!(assembler.waiting, 0);
        }

        #[test]
        fn arbitrary_bytes_give_frames_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Ok(found) = assemble(&bytes) {
                let kept: usize = found.iter().map(|(_, body)| body.len()).sum();
                prop_assert!(kept <= bytes.len());
            }
        }
    }
}
