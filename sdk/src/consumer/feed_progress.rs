//! The position of one partition's feed, and where it ends.

use quorate_protocol::Offset;

/// No end by offset.
pub(super) const NEVER: Offset = Offset::new(u64::MAX);

#[derive(Debug)]
pub(super) struct FeedProgress {
    /// The next offset. None until the start is known.
    pub(super) next: Option<Offset>,
    /// Whether a broker has accepted the subscription once. Then the end is known.
    pub(super) accepted: bool,
    /// The end by offset, exclusive.
    pub(super) until: Offset,
    /// The end by time, in microseconds since the Unix epoch, exclusive.
    pub(super) until_us: u64,
    /// Bytes received on the current stream.
    pub(super) received: u64,
    /// Credit granted on the current stream.
    pub(super) granted: u64,
    /// Whether the broker holds the current stream at a boundary.
    pub(super) is_held: bool,
}

impl Default for FeedProgress {
    fn default() -> Self {
        Self {
            next: None,
            accepted: false,
            until: NEVER,
            until_us: u64::MAX,
            received: 0,
            granted: 0,
            is_held: false,
        }
    }
}

impl FeedProgress {
    /// Whether the end is a time, and its offset is not known yet.
    pub(super) fn ends_at_a_time(&self) -> bool {
        self.until_us < u64::MAX && self.until == NEVER
    }

    /// Whether the end is reached.
    pub(super) fn is_done(&self) -> bool {
        self.next.is_some_and(|next| next >= self.until)
    }
}
