//! Limits of one replica, in bytes.

use std::time::Duration;

use quorate_protocol::ByteSize;

use crate::replication::config::ReplicationConfig;

/// So many small appends are as large as a page: 64 KiB each, by default.
const SMALL_APPENDS_PER_PAGE: usize = 16;
/// One page is in flight while the follower flushes the other.
const PAGES_IN_FLIGHT_MIN: usize = 2;
/// One more page is in flight for each such time of the round trip: 100 MiB/s with pages of 1 MiB.
const PAGE_INTERVAL: Duration = Duration::from_millis(10);
/// The most pages that a long round trip adds.
const PAGES_ON_THE_WAY_MAX: usize = 12;

/// Limits in bytes. `append` bounds one proposal to the engine, `page` one read from disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) append: usize,
    pub(super) uncommitted: usize,
    pub(super) tail: usize,
    pub(super) page: usize,
}

impl Limits {
    pub(super) fn new(config: &ReplicationConfig) -> Self {
        let bytes = |size: ByteSize| usize::try_from(size.get()).unwrap_or(usize::MAX);
        Self {
            append: bytes(config.append_bytes_max),
            uncommitted: bytes(config.uncommitted_bytes_max),
            tail: bytes(config.tail_bytes_max),
            page: bytes(config.page_bytes_max),
        }
    }

    /// The largest append that goes ahead of those for followers which are behind.
    pub(super) const fn small_append(&self) -> usize {
        self.page.div_ceil(SMALL_APPENDS_PER_PAGE)
    }

    /// What may be in flight to a follower whose entries come from the disk. More would saturate
    /// the leader's network thread, and publishers would wait. It exceeds what these have
    /// uncommitted, and grows with the round trip, so that a distant follower catches up with them.
    pub(super) fn catch_up_bytes(&self, uncommitted: usize, round_trip: Duration) -> usize {
        let on_the_way = usize::try_from(round_trip.as_micros() / PAGE_INTERVAL.as_micros());
        let on_the_way = on_the_way.unwrap_or(usize::MAX).min(PAGES_ON_THE_WAY_MAX);
        (PAGES_IN_FLIGHT_MIN + on_the_way) * self.page + 2 * uncommitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catching_up_grows_with_distance_and_publishers() {
        let limits = Limits::new(&ReplicationConfig::default());
        let pages = |uncommitted, ms| {
            limits.catch_up_bytes(uncommitted, Duration::from_millis(ms)) / limits.page
        };
        assert_eq!([9, 80, 120, 130].map(|ms| pages(0, ms)), [2, 10, 14, 14]);
        assert_eq!(pages(3 * limits.page, 0), 8);
    }
}
