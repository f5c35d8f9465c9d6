//! The filter of a subscription, and which records match it.
//!
//! The broker leaves out records that do not match. The client compares again what it receives,
//! because a broker that does not know filters sends every record.

use serde::{Deserialize, Serialize};

use crate::batch::{RecordBatch, RecordView, records};
use crate::bounded::{Blob, Bounded, Text};
use crate::ids::Offset;
use crate::message::messages;

/// Which records a subscriber wants: those with this key and all of these headers. It is sent
/// without the CRITICAL flag, so that a broker that does not know it skips it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordFilter {
    /// The key; none if it does not matter.
    pub key: Option<Blob<4096>>,
    /// Names and values of headers. A header without a value has an empty one.
    pub headers: Bounded<(Text<256>, Blob<1024>), 16>,
}

messages! {
    RecordFilter: FILTER v 1,
}

/// The records of a batch that match a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MatchingRecords {
    /// Their offsets, as ascending ranges `[from, to)`.
    pub ranges: Vec<(Offset, Offset)>,
    /// The first record that cannot be decoded. It and the later ones were not compared.
    pub damaged: Option<Offset>,
}

impl RecordFilter {
    /// Whether every record matches.
    pub fn is_empty(&self) -> bool {
        self.key.is_none() && self.headers.is_empty()
    }

    /// Whether a record matches. Of several headers with the same name, one with the value is
    /// enough.
    pub fn matches(&self, record: &RecordView<'_>) -> bool {
        let has_key = |key: &Blob<4096>| record.key == Some(key.as_bytes());
        let has_header = |(name, value): &(Text<256>, Blob<1024>)| {
            let wanted = (name.as_str(), value.as_bytes());
            let mut headers = record.headers();
            headers.any(|(name, value)| (name, value.unwrap_or_default()) == wanted)
        };
        self.key.as_ref().is_none_or(has_key) && self.headers.iter().all(has_header)
    }

    /// The records from `from` on that match. The batch must not be compressed.
    ///
    /// Two ranges with less than `joined_below` bytes of records between them become one, with the
    /// records between them. 0 joins none.
    pub fn select(
        &self,
        batch: &RecordBatch,
        from: Offset,
        joined_below: usize,
    ) -> MatchingRecords {
        self.select_and_count(batch, from, joined_below).0
    }

    /// As [`select`](Self::select), with the number of records that match.
    pub fn select_and_count(
        &self,
        batch: &RecordBatch,
        from: Offset,
        joined_below: usize,
    ) -> (MatchingRecords, u64) {
        let mut matches = 0;
        let payload = batch.payload();
        let mut records = records(&payload, batch.record_count(), batch.base_timestamp_us());
        let mut found = MatchingRecords::default();
        let mut offset = batch.base_offset();
        // How many bytes follow the last record that matches.
        let mut after_match = payload.len();
        loop {
            let before = records.rest().len();
            let record = match records.next() {
                Some(Ok(record)) => record,
                Some(Err(_)) => {
                    found.damaged = Some(offset);
                    return (found, matches);
                }
                None => return (found, matches),
            };
            if offset >= from && self.matches(&record) {
                matches += 1;
                let between = after_match - before;
                match found.ranges.last_mut() {
                    Some((_, to)) if between == 0 || between < joined_below => *to = offset.next(),
                    _ => found.ranges.push((offset, offset.next())),
                }
                after_match = records.rest().len();
            }
            offset = offset.next();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchBuilder, BatchIdentity, RecordDraft, Stamp};
    use crate::ids::{GroupId, HybridTime, Term};

    type Header<'a> = (&'a str, Option<&'a [u8]>);

    /// A batch from offset 100 on, with a record for each key and its headers.
    fn batch(contents: &[(Option<&str>, &[Header<'_>])]) -> RecordBatch {
        let mut builder = BatchBuilder::new(0);
        for (key, headers) in contents {
            let draft = RecordDraft {
                key: key.map(str::as_bytes),
                value: Some(&[7; 100]),
                headers,
                timestamp_us: 1,
                id: None,
            };
            builder.push(&draft).unwrap();
        }
        builder.finish(BatchIdentity::default()).stamp(Stamp {
            base_offset: Offset::new(100),
            term: Term::new(1),
            append_time: HybridTime::from_parts(1, 0),
            group: GroupId::new(1),
        })
    }

    fn filter(key: Option<&str>, headers: &[(&str, &str)]) -> RecordFilter {
        let headers = headers.iter().map(|(name, value)| {
            let value = Blob::new(value.as_bytes().to_vec()).unwrap();
            (Text::clipped(name), value)
        });
        RecordFilter {
            key: key.map(|key| Blob::new(key.as_bytes().to_vec()).unwrap()),
            headers: Bounded::clipped(headers),
        }
    }

    fn ranges(found: &MatchingRecords) -> Vec<(u64, u64)> {
        let ranges = found.ranges.iter();
        ranges.map(|(from, to)| (from.get(), to.get())).collect()
    }

    #[test]
    fn record_matches_with_its_key_and_all_headers() {
        let refund: &[Header<'_>] = &[("type", Some(b"order")), ("type", Some(b"refund"))];
        let flagged: &[Header<'_>] = &[("type", Some(b"refund")), ("flag", None)];
        let batch = batch(&[
            (Some("a"), refund),
            (Some("a"), &[]),
            (None, flagged),
            (Some(""), flagged),
        ]);
        let cases: [(RecordFilter, &[(u64, u64)]); 8] = [
            (filter(None, &[]), &[(100, 104)]),
            (filter(Some("a"), &[]), &[(100, 102)]),
            (filter(Some(""), &[]), &[(103, 104)]),
            (filter(Some("b"), &[]), &[]),
            (
                filter(None, &[("type", "refund")]),
                &[(100, 101), (102, 104)],
            ),
            (
                filter(None, &[("type", "refund"), ("flag", "")]),
                &[(102, 104)],
            ),
            (filter(Some("a"), &[("type", "order")]), &[(100, 101)]),
            (filter(None, &[("type", "")]), &[]),
        ];
        for (filter, expected) in cases {
            let found = filter.select(&batch, Offset::ZERO, 0);
            assert_eq!(ranges(&found), expected, "{filter:?}");
            assert_eq!(found.damaged, None);
        }
    }

    #[test]
    fn near_ranges_are_joined_and_early_records_left_out() {
        let keys = ["a", "b", "a", "b", "b", "a"].map(|key| (Some(key), &[] as &[Header<'_>]));
        let batch = batch(&keys);
        let filter = filter(Some("a"), &[]);
        let select =
            |from, joined_below| ranges(&filter.select(&batch, Offset::new(from), joined_below));
        assert_eq!(select(0, 0), [(100, 101), (102, 103), (105, 106)]);
        // One record has between 100 and 120 bytes.
        assert_eq!(select(0, 150), [(100, 103), (105, 106)]);
        assert_eq!(select(0, 1000), [(100, 106)]);
        assert_eq!(select(101, 150), [(102, 103), (105, 106)]);
        assert_eq!(select(106, 0), []);
    }

    #[test]
    fn damaged_record_is_reported_after_the_matching_ones() {
        let keys = ["a", "b", "a"].map(|key| (Some(key), &[] as &[Header<'_>]));
        let mut bytes = batch(&keys).into_bytes().to_vec();
        // The attributes of the last record, after its length.
        let last = bytes.len() - (bytes.len() - 96) / 3;
        bytes[last + 1] = 1;
        let damaged = RecordBatch::stamped(bytes.into());
        let found = filter(Some("a"), &[]).select(&damaged, Offset::ZERO, 0);
        assert_eq!(ranges(&found), [(100, 101)]);
        assert_eq!(found.damaged, Some(Offset::new(102)));
    }
}
