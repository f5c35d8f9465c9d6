//! What a feed queues for the frames that it receives.

use quorate_protocol::{
    BatchBuilder, BatchIdentity, Blob, GroupId, HybridTime, PartitionId, RecordDraft, Stamp, Term,
};

use super::*;
use crate::config::Options;
use crate::connection::Environment;
use crate::consumer::prefetch::Prefetch;
use crate::consumer::queue::SubscriptionSignals;
use crate::runtime::client_runtime::ClientRuntime;

const SHARE: usize = 1 << 16;
/// Records that take more than one step of credit, and less than the share.
const STEP_RECORDS: u64 = 4_000;

fn feed() -> Feed {
    let signals = Arc::new(SubscriptionSignals::default());
    let executor = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let _entered = executor.enter();
    let queue = PartitionQueue::new(PartitionId::new(0), &signals, &Prefetch::new(SHARE));
    queue.share.open(BrokerId::new(1), SHARE, false);
    Feed {
        core: Core::new(
            Options::default(),
            Environment::default(),
            ClientRuntime::current().unwrap(),
        ),
        topic: Arc::from("t"),
        topic_id: TopicId::new(1),
        queue: Arc::new(queue),
        start: StartPosition::from(WireStart::Offset(Offset::ZERO)),
        until: EndPosition::from(Until::Never),
        filter: None,
        on_truncated: OnTruncated::Error,
        when_slow: WhenSlow::Pause,
        counted_for: None,
        marks_within: Duration::ZERO,
        group: None,
        backlog: BacklogWatch::default(),
        tombstones: ExpiredTombstones::default(),
        progress: FeedProgress {
            next: Some(Offset::ZERO),
            ..FeedProgress::default()
        },
    }
}

fn batch(base: u64, count: u64, micros: u64) -> RecordBatch {
    let mut builder = BatchBuilder::new(0);
    for _ in 0..count {
        let draft = RecordDraft {
            key: None,
            value: Some(b"v"),
            headers: &[],
            timestamp_us: 1,
            id: None,
        };
        builder.push(&draft).unwrap();
    }
    builder.finish(BatchIdentity::default()).stamp(Stamp {
        base_offset: Offset::new(base),
        term: Term::new(1),
        append_time: HybridTime::from_parts(micros, 0),
        group: GroupId::new(1),
    })
}

fn take(feed: &mut Feed, batches: &[RecordBatch]) {
    let body: Vec<u8> = batches
        .iter()
        .flat_map(|batch| batch.bytes().to_vec())
        .collect();
    assert!(
        feed.take_records(Bytes::from(body), &Arc::from("b"))
            .is_ok()
    );
}

/// The queued items: `from..to` for batches, `!from..to` for gaps.
fn given(feed: &Feed) -> Vec<String> {
    let items = std::iter::from_fn(|| feed.queue.pop());
    items
        .map(|item| match item {
            QueueItem::Batch {
                batch, from, until, ..
            } => {
                let to = batch.next_offset().min(until);
                format!("{}..{to}", from.max(batch.base_offset()))
            }
            QueueItem::Skipped(next) => format!("..{next}"),
            QueueItem::Missing(gap) => format!("!{}..{}", gap.from, gap.to),
            QueueItem::Failed(error) => error.to_string(),
            QueueItem::Done => "done".to_owned(),
        })
        .collect()
}

#[test]
fn queued_offsets_increase_when_batches_overlap() {
    let mut feed = feed();
    take(&mut feed, &[batch(0, 3, 1), batch(3, 2, 1)]);
    // A repeated batch, an overlapping one, and one after a hole.
    take(&mut feed, &[batch(0, 3, 1), batch(4, 3, 1), batch(9, 1, 1)]);
    assert_eq!(given(&feed), ["0..3", "3..5", "5..7", "!7..9", "9..10"]);
}

#[test]
fn repeated_gap_is_queued_once() {
    let mut feed = feed();
    take(&mut feed, &[batch(0, 3, 1)]);
    let gap = GapFrame {
        from: Offset::new(2),
        to: Offset::new(8),
        reason: WireReason::RETENTION,
    };
    feed.take_gap(&gap);
    feed.take_gap(&gap);
    take(&mut feed, &[batch(8, 1, 1)]);
    assert_eq!(given(&feed), ["0..3", "!3..8", "8..9"]);
}

#[test]
fn feed_moves_past_records_that_do_not_match() {
    let mut feed = feed();
    feed.filter = Some(RecordFilter {
        key: Some(Blob::new("a").unwrap()),
        ..RecordFilter::default()
    });
    feed.progress.until = Offset::new(20);
    let gap = |from, to| GapFrame {
        from: Offset::new(from),
        to: Offset::new(to),
        reason: WireReason::FILTERED,
    };
    // A broker may send records that do not match. None of these has a key.
    take(&mut feed, &[batch(0, 3, 1), batch(3, 2, 1)]);
    feed.skip(&gap(5, 9));
    feed.skip(&gap(4, 7));
    assert_eq!(given(&feed), ["..9"]);
    // What no broker has accounted for is missing.
    feed.skip(&gap(10, 12));
    assert_eq!(given(&feed), ["!9..10", "..12"]);
    assert!(!feed.progress.is_done());
    feed.skip(&gap(12, 30));
    assert_eq!(given(&feed), ["..20"]);
    assert!(feed.progress.is_done());
    assert_eq!(feed.queue.high_watermark(), Some(Offset::new(30)));
}

#[test]
fn credit_grows_when_records_are_left_out() {
    let mut feed = feed();
    feed.filter = Some(RecordFilter {
        key: Some(Blob::new("a").unwrap()),
        ..RecordFilter::default()
    });
    let batch = batch(0, STEP_RECORDS, 1);
    take(&mut feed, std::slice::from_ref(&batch));
    let grant = feed.grant().unwrap();
    assert_eq!(
        grant.bytes.get(),
        u64::try_from(SHARE + batch.len()).unwrap()
    );
}

#[test]
fn feed_stops_exactly_at_the_end() {
    let mut by_offset = feed();
    by_offset.progress.until = Offset::new(4);
    take(
        &mut by_offset,
        &[batch(0, 3, 1), batch(3, 3, 1), batch(6, 1, 1)],
    );
    assert_eq!(given(&by_offset), ["0..3", "3..4"]);
    assert!(by_offset.progress.is_done());

    let mut by_time = feed();
    by_time.progress.until_us = 50;
    take(&mut by_time, &[batch(0, 3, 49), batch(3, 3, 50)]);
    assert_eq!(given(&by_time), ["0..3"]);
    assert!(by_time.progress.is_done());
}

#[test]
fn truncated_start_follows_the_option() {
    let error = || {
        let range = (Offset::new(10), Offset::new(90));
        Error::new(ErrorCode::OFFSET_OUT_OF_RANGE, "gone").with_range(Some(range))
    };
    let cases = [
        (OnTruncated::Earliest, "!0..10", 10),
        (OnTruncated::SkipRemoved, "!0..10", 10),
        (OnTruncated::Latest, "!0..90", 90),
    ];
    for (choice, gap, next) in cases {
        let mut feed = feed();
        feed.on_truncated = choice;
        feed.handle_truncation(&error()).unwrap();
        // The position stays before the gap until the gap is returned.
        assert_eq!(feed.queue.start(), Some(Offset::ZERO));
        assert_eq!(given(&feed), [gap]);
        assert_eq!(feed.progress.next, Some(Offset::new(next)));
    }
    assert!(feed().handle_truncation(&error()).is_err());
}

#[test]
fn end_is_kept_when_the_start_is_truncated() {
    let mut feed = feed();
    feed.progress.next = None;
    feed.until = EndPosition::from(Until::Tail);
    feed.on_truncated = OnTruncated::Earliest;
    let range = (Offset::new(10), Offset::new(12));
    let error = Error::new(ErrorCode::OFFSET_OUT_OF_RANGE, "gone").with_range(Some(range));
    feed.handle_truncation(&error).unwrap();
    let accept = StreamAccept {
        start: Offset::new(10),
        log_start: Offset::new(10),
        high_watermark: Offset::new(12),
        credit: Credit::new(1000),
    };
    feed.accepted(&accept, 1000);
    take(&mut feed, &[batch(10, 3, 1)]);
    assert_eq!(given(&feed), ["!0..10", "10..12"]);
    assert!(feed.progress.is_done());
}

#[test]
fn confirmed_end_outranks_an_older_high_watermark() {
    let mut feed = feed();
    feed.until = EndPosition::from(Until::Tail);
    feed.start = StartPosition::from(WireStart::Last(3));
    assert!(!feed.ends_at_unconfirmed_tail());
    feed.start = StartPosition::from(WireStart::Earliest);
    assert!(feed.ends_at_unconfirmed_tail());
    feed.progress.until = Offset::new(12);
    assert!(!feed.ends_at_unconfirmed_tail());
    let accept = StreamAccept {
        start: Offset::new(10),
        log_start: Offset::ZERO,
        high_watermark: Offset::new(11),
        credit: Credit::new(1000),
    };
    feed.accepted(&accept, 1000);
    assert_eq!(feed.progress.until, Offset::new(12));
}

#[test]
fn credit_grows_when_records_are_read() {
    let mut feed = feed();
    feed.progress.granted = SHARE as u64;
    let batch = batch(0, STEP_RECORDS, 1);
    let len = batch.len();
    take(&mut feed, std::slice::from_ref(&batch));
    assert!(feed.grant().is_none());
    feed.queue.share.release(len);
    let grant = feed.grant().unwrap();
    assert_eq!(grant.bytes.get(), u64::try_from(SHARE + len).unwrap());
    assert_eq!(grant.records.get(), u64::MAX);
    assert!(feed.grant().is_none());
}

#[test]
fn damaged_batch_is_not_queued() {
    let mut feed = feed();
    let mut bytes = batch(0, 3, 1).bytes().to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    assert!(
        feed.take_records(Bytes::from(bytes), &Arc::from("b"))
            .is_err()
    );
    assert!(given(&feed).is_empty());
}

#[test]
fn final_refusal_ends_the_feed() {
    let mut feed = feed();
    let mut survives = |code| feed.check_resumable(&Error::new(code, "x").into()).is_ok();
    assert!(survives(ErrorCode::NOT_LEADER));
    assert!(survives(ErrorCode::CONNECT));
    assert!(survives(ErrorCode::SLOW_CONSUMER));
    // Another broker may accept the client, and this one later.
    assert!(survives(ErrorCode::IDENTITY_REJECTED));
    assert!(survives(ErrorCode::IDENTITY_FILES));
    assert!(!survives(ErrorCode::AUTHORIZATION_FAILED));
    assert!(!survives(ErrorCode::UNKNOWN_TOPIC));
}

#[test]
fn feed_that_skips_to_the_latest_queues_a_gap() {
    let mut feed = feed();
    feed.backlog.is_skipping = true;
    let accept = StreamAccept {
        start: Offset::new(12),
        log_start: Offset::ZERO,
        high_watermark: Offset::new(12),
        credit: Credit::new(0),
    };
    feed.accepted(&accept, 0);
    take(&mut feed, &[batch(12, 1, 1)]);
    assert_eq!(given(&feed), ["!0..12", "12..13"]);
    assert!(!feed.backlog.is_skipping);
}
