//! Searches a topic: reads it in steps as the caller, and responds with the records that match.
//!
//! Brokers see ordinary reads. Batches are decompressed and compared on the gateway's thread, which
//! serves other requests while a step waits for its records.

use std::sync::Arc;
use std::time::Duration;

use quorate::{Cursor, ErrorCode, Page, QuotaLimit, Read, Record};
use quorate_json::{PageView, RecordView};
use quorate_protocol::TopicId;

use crate::app::App;
use crate::host::Caller;
use crate::memory::record_bytes;
use crate::problem::Problem;
use crate::request::read_range::ReadRange;
use crate::request::search_cursor::{SearchCursor, SearchPosition};
use crate::request::search_filter::SearchFilter;
use crate::response::json_response::JsonResponse;
use crate::response::page;

/// A request begins no further step after this many decompressed bytes, or after this time.
const BUDGET_BYTES: u64 = 64 << 20;
const BUDGET_TIME: Duration = Duration::from_secs(1);
/// Bounds each of three things in memory: the batches of a step, its decoded records, and the
/// matches.
const SHARE_BYTES_MAX: u32 = 4 << 20;
/// The memory of a decoded record, without its contents.
const RECORD_OVERHEAD: u32 = 256;
const _: () = assert!(size_of::<Record>() <= RECORD_OVERHEAD as usize);
/// The default number of records, as for a read.
const LIMIT_DEFAULT: u32 = 1_000;

/// Answers one request of a search. It reads at least one step, so every request advances.
pub(super) async fn search(
    app: &App,
    caller: &Caller,
    topic: &str,
    mut range: ReadRange,
    filter: SearchFilter,
) -> Result<JsonResponse<PageView<'static>>, Problem> {
    let (cursor, partition) = (range.cursor.take(), range.partition);
    let limit = range.limit.unwrap_or(LIMIT_DEFAULT);
    let read = range.apply(app.client_for(caller).read(topic))?;
    let (mut topic_id, mut position) = match cursor {
        Some(text) => {
            let cursor = cursor_in(partition, &text)?;
            (Some(cursor.topic), cursor.position)
        }
        None => (None, first_position(app, topic, partition).await?),
    };
    let (permit, share) = page::reserve_up_to(&app.memory_for(caller), SHARE_BYTES_MAX).await?;
    // The other half is for the batch or the record that crosses the limit.
    let bytes_max = share / 2;
    let read = read
        .bytes_max(bytes_max)
        .limit(share / RECORD_OVERHEAD)
        .filter_batches(Arc::new(filter.clone()));
    let mut matches = Matches::new(filter, limit, bytes_max);
    let (host, began) = (app.host(), app.clock().monotonic());
    let mut bytes_read = 0;
    let (next, tail) = loop {
        let step = read_step(&read, topic_id, position).await?;
        let bytes =
            step.skipped.bytes + step.records.iter().map(record_bytes).sum::<usize>() as u64;
        host.charge_quota(caller, QuotaLimit::Deliver, bytes);
        bytes_read += bytes;
        let unread = matches.add_from(&step.records);
        matches.searched += skipped_before(&step, unread);
        let unread = unread.or_else(|| step.next.as_ref().map(Cursor::offset));
        let Some(rest) = position.advanced(unread) else {
            break (None, step.tail);
        };
        position = rest;
        topic_id = Some(step.topic_id);
        if matches.is_full()
            || is_budget_spent(bytes_read, app.clock().monotonic().saturating_sub(began))
            || host.check_quota(caller, QuotaLimit::Deliver).is_err()
        {
            let topic = step.topic_id;
            let cursor = SearchCursor { topic, position };
            break (Some(cursor.to_string()), step.tail);
        }
    };

    let empty = PageView::of_search(next, tail.get(), matches.searched);
    let views = matches.records.iter().map(RecordView).collect();
    app.pages().respond(permit, empty, views).await
}

/// The next request reads the batches after `unread` again, and counts them.
fn skipped_before(step: &Page, unread: Option<u64>) -> u64 {
    step.skipped
        .offsets
        .iter()
        .filter(|offsets| unread.is_none_or(|unread| offsets.start < unread))
        .map(|offsets| offsets.end - offsets.start)
        .sum()
}

fn is_budget_spent(bytes_read: u64, elapsed: Duration) -> bool {
    bytes_read >= BUDGET_BYTES || elapsed >= BUDGET_TIME
}

fn cursor_in(partition: Option<u32>, text: &str) -> Result<SearchCursor, Problem> {
    let cursor = SearchCursor::parse(text)?;
    let covered = [cursor.position.partition, cursor.position.last_partition];
    if partition.is_some_and(|partition| covered != [partition; 2]) {
        return Err(Problem::invalid(
            "the `cursor` belongs to a search of other partitions: leave out `partition`",
        ));
    }
    Ok(cursor)
}

/// Without a partition, all are searched, even for a key: a producer may have chosen the partition,
/// or the topic may have had fewer.
async fn first_position(
    app: &App,
    topic: &str,
    partition: Option<u32>,
) -> Result<SearchPosition, Problem> {
    let (partition, last_partition) = match partition {
        Some(partition) => (partition, partition),
        None => {
            let described = app.unrestricted_client().admin().topic(topic).await?;
            (0, described.summary.partitions.saturating_sub(1))
        }
    };
    Ok(SearchPosition {
        partition,
        last_partition,
        offset: None,
    })
}

async fn read_step(
    read: &Read,
    topic: Option<TopicId>,
    position: SearchPosition,
) -> Result<Page, Problem> {
    let mut read = read.clone().partition(position.partition);
    if let Some(offset) = position.offset {
        read = read.after(Cursor::new(topic, position.partition, offset));
    }
    let step = read.await?;
    if topic.is_some_and(|topic| topic != step.topic_id) {
        return Err(Problem::of(
            ErrorCode::TOPIC_MISMATCH,
            "the topic was deleted and created again during the search: begin without `cursor`",
        ));
    }
    Ok(step)
}

/// The records of one response.
struct Matches {
    filter: SearchFilter,
    records: Vec<Record>,
    records_left: u32,
    bytes_left: u64,
    /// How many records were compared.
    searched: u64,
}

impl Matches {
    fn new(filter: SearchFilter, limit: u32, bytes_max: u32) -> Self {
        Self {
            filter,
            records: Vec::new(),
            records_left: limit,
            bytes_left: bytes_max.into(),
            searched: 0,
        }
    }

    const fn is_full(&self) -> bool {
        self.records_left == 0 || self.bytes_left == 0
    }

    /// Returns the offset of the first record that was not compared, because the response is full.
    fn add_from(&mut self, records: &[Record]) -> Option<u64> {
        for record in records {
            if self.is_full() {
                return Some(record.offset.get());
            }
            self.searched += 1;
            if self.filter.matches(record) {
                let bytes = u64::from(RECORD_OVERHEAD) + record_bytes(record) as u64;
                self.bytes_left = self.bytes_left.saturating_sub(bytes);
                self.records_left -= 1;
                // A clone would keep its whole batch in memory.
                self.records.push(record.detached());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_ends_by_bytes_or_by_time() {
        let almost = BUDGET_TIME - Duration::from_micros(1);
        assert!(!is_budget_spent(BUDGET_BYTES - 1, almost));
        assert!(is_budget_spent(BUDGET_BYTES, Duration::ZERO));
        assert!(is_budget_spent(0, BUDGET_TIME));
    }
}
