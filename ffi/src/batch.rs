//! Batches of records in the layout that C reads. The library owns all memory until the batch is
//! freed.

use std::collections::BTreeMap;
use std::ffi::{CString, c_char, c_void};
use std::ptr::null;
use std::sync::{Arc, Weak};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use quorate::{Position, Record, TopicId};

use crate::abi::{
    QUORATE_RECORD_LATE, quorate_batch_t, quorate_header_t, quorate_origin_t, quorate_record_t,
    quorate_status_t,
};
use crate::boundary::guard;
use crate::failure::Failure;
use crate::group_reader::GroupReader;
use crate::handle::{Kind, Table};
use crate::pending_notice::PendingNotice;
use crate::pending_records::{PendingRecords, no_record};
use crate::{boundary, strings};

pub(crate) static BATCHES: Table<quorate_batch_t, Batch> = Table::new(Kind::Batch);

/// The records that one call has returned, or a notice.
pub(crate) struct Batch {
    contents: Mutex<BatchContents>,
    /// None if the records are not from a consumer group, or were released.
    pending_records: Mutex<Option<Arc<PendingRecords>>>,
    /// The name of that group.
    group: Option<Arc<str>>,
    /// Where `quorate_batch_advance` takes the next record from, if it may.
    source: Weak<GroupReader>,
    notice: Option<Box<PendingNotice>>,
}

/// Records, and the C structures that point into them.
#[derive(Default)]
struct BatchContents {
    /// The index of the first record. Those before it were replaced.
    first: usize,
    views: Vec<quorate_record_t>,
    /// The Python package relies on their address staying the same when the batch advances.
    origins: Vec<quorate_origin_t>,
    records: Vec<Record>,
    /// The id of the topic and the attempt of each record; empty if they are not from a group.
    deliveries: Vec<(TopicId, u32)>,
    ids: Vec<[u8; 16]>,
    headers: Vec<quorate_header_t>,
    texts: CStringStore,
}

// SAFETY: the views point into the other fields, which change only together with them.
unsafe impl Send for BatchContents {}
// SAFETY: threads share the contents through their lock, and `pending_records` and the notice as a
// `Consumer` does.
unsafe impl Send for Batch {}
// SAFETY: as above.
unsafe impl Sync for Batch {}

impl BatchContents {
    fn add_views(&mut self) {
        let Self { records, texts, .. } = self;
        let ids = records.iter().filter_map(|record| record.id);
        self.ids.extend(ids.map(|id| id.get().to_be_bytes()));
        for (name, value) in records.iter().flat_map(|record| record.headers.iter()) {
            let (value, value_len) = part(value.map(AsRef::as_ref));
            self.headers.push(quorate_header_t {
                name: texts.keep(name),
                value,
                value_len,
            });
        }
        let mut id = self.ids.iter();
        let mut rest = self.headers.as_slice();
        self.views.extend(records.iter().map(|record| {
            let own;
            (own, rest) = rest.split_at(record.headers.len());
            let id = record.id.and_then(|_| id.next());
            view(record, id, own, texts)
        }));
        self.origins
            .extend(records.iter().map(|record| quorate_origin_t {
                producer_timestamp_us: micros(record.producer_timestamp),
                publisher: texts.publisher_of(record),
            }));
        for (view, (_, attempt)) in self.views.iter_mut().zip(&self.deliveries) {
            view.attempt = *attempt;
        }
    }

    /// Replaces the records by the unanswered ones of a group, and keeps the memory.
    fn replace(&mut self, pending_records: &PendingRecords) {
        self.first += self.views.len();
        self.views.clear();
        self.origins.clear();
        self.records.clear();
        self.deliveries.clear();
        self.ids.clear();
        self.headers.clear();
        self.texts.header_names.clear();
        pending_records.visit(|record| {
            self.records.push(Record::clone(record));
            self.deliveries
                .push((record.place().topic_id, record.attempt()));
        });
        self.add_views();
    }

    fn len(&self) -> usize {
        self.first + self.views.len()
    }

    /// The element of one of the lists for the record at `index`.
    fn at<'a, T>(&self, list: &'a [T], index: usize) -> Result<&'a T, Failure> {
        let freed =
            || Failure::invalid(format!("quorate_batch_advance() has freed record {index}"));
        let at = index.checked_sub(self.first).ok_or_else(freed)?;
        list.get(at).ok_or_else(|| no_record(index, self.len()))
    }
}

impl Batch {
    pub(crate) fn new(records: Vec<Record>) -> Self {
        let mut contents = BatchContents {
            records,
            ..BatchContents::default()
        };
        contents.add_views();
        Self {
            contents: Mutex::new(contents),
            pending_records: Mutex::new(None),
            group: None,
            source: Weak::new(),
            notice: None,
        }
    }

    /// A batch of a consumer group, whose records the program has to answer.
    pub(crate) fn to_answer(
        group: &Arc<str>,
        pending_records: Arc<PendingRecords>,
        source: Weak<GroupReader>,
    ) -> Self {
        let mut contents = BatchContents::default();
        contents.replace(&pending_records);
        Self {
            contents: Mutex::new(contents),
            pending_records: Mutex::new(Some(pending_records)),
            group: Some(Arc::clone(group)),
            source,
            notice: None,
        }
    }

    /// A batch of a consumer group that has a notice and no records.
    pub(crate) fn with_notice(self, notice: PendingNotice) -> Self {
        let notice = Some(Box::new(notice));
        Self { notice, ..self }
    }

    pub(crate) fn notice(&self) -> Option<&PendingNotice> {
        self.notice.as_deref()
    }

    pub(crate) fn record(&self, index: usize) -> Result<Record, Failure> {
        let contents = self.contents.lock();
        contents.at(&contents.records, index).cloned()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.contents.lock().views.is_empty() && self.notice.is_none()
    }

    pub(crate) fn pending_records(&self) -> Option<Arc<PendingRecords>> {
        self.pending_records.lock().clone()
    }

    fn advance(&self) -> Result<*const quorate_record_t, Failure> {
        let pending_records = self.pending_records().ok_or_else(not_of_a_group)?;
        let mut contents = self.contents.lock();
        pending_records.advance(|| {
            self.source
                .upgrade()?
                .try_record(pending_records.is_independent())
        })?;
        contents.replace(&pending_records);
        Ok(contents.at(&contents.views, contents.first)?)
    }
}

fn not_of_a_group() -> Failure {
    Failure::invalid("the batch is not of a consumer group")
}

fn view(
    record: &Record,
    id: Option<&[u8; 16]>,
    headers: &[quorate_header_t],
    texts: &mut CStringStore,
) -> quorate_record_t {
    let (payload, payload_len) = part(record.value.as_deref());
    let (key, key_len) = part(record.key.as_deref());
    let topic = texts.name(Name::Topic, &record.topic);
    let broker = texts.name(Name::Broker, &record.broker);
    quorate_record_t {
        topic,
        broker,
        payload,
        payload_len,
        key,
        key_len,
        id: id.map_or(null(), |id| id.as_ptr()),
        headers: match headers {
            [] => null(),
            headers => headers.as_ptr(),
        },
        headers_len: headers.len(),
        offset: record.offset.get(),
        term: record.term.get(),
        hlc: record.hlc.get(),
        timestamp_us: micros(record.timestamp),
        partition: record.partition.get(),
        attempt: 1,
        flags: if record.late { QUORATE_RECORD_LATE } else { 0 },
        reserved: 0,
    }
}

/// Microseconds since the Unix epoch.
pub(crate) fn micros(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

/// The pointer is NULL if there is no value, but not if the value is empty.
fn part(bytes: Option<&[u8]>) -> (*const c_void, usize) {
    bytes.map_or((null(), 0), |bytes| (bytes.as_ptr().cast(), bytes.len()))
}

#[derive(Clone, Copy)]
enum Name {
    Topic,
    Broker,
    Publisher,
}

/// NUL-terminated copies of strings. Moving a `CString` does not move its text.
#[derive(Default)]
struct CStringStore {
    /// Each name is kept once, so a binding can decode it once for all records of a batch.
    header_names: BTreeMap<Box<str>, CString>,
    /// Those of topics, brokers and publishers stay until the batch is freed, so an address always
    /// has the same name.
    names: BTreeMap<Arc<str>, CString>,
    /// Those of the last record, which the next one usually has too.
    last: [Option<(Arc<str>, *const c_char)>; 3],
}

impl CStringStore {
    fn keep(&mut self, header_name: &str) -> *const c_char {
        if let Some(kept) = self.header_names.get(header_name) {
            return kept.as_ptr();
        }

        let kept = self.header_names.entry(header_name.into());
        kept.or_insert_with(|| c_string(header_name)).as_ptr()
    }

    fn name(&mut self, kind: Name, name: &Arc<str>) -> *const c_char {
        let [topic, broker, publisher] = &mut self.last;
        let last = match kind {
            Name::Topic => topic,
            Name::Broker => broker,
            Name::Publisher => publisher,
        };
        if let Some((known, pointer)) = last
            && Arc::ptr_eq(known, name)
        {
            return *pointer;
        }

        let kept = self.names.entry(Arc::clone(name));
        let pointer = kept.or_insert_with(|| c_string(name)).as_ptr();
        *last = Some((Arc::clone(name), pointer));
        pointer
    }

    fn publisher_of(&mut self, record: &Record) -> *const c_char {
        let publisher = record.publisher.as_ref();
        publisher.map_or(null(), |name| self.name(Name::Publisher, name))
    }
}

/// Cut at a NUL, the text could pass for another name.
fn c_string(text: &str) -> CString {
    CString::new(text.replace('\0', "\u{fffd}")).unwrap_or_default()
}

/// Returns the number of records, or 0 if the handle is invalid.
/// Does not block. Use a batch from one thread at a time.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_len(batch: *const quorate_batch_t) -> usize {
    guard(|| Ok(BATCHES.get(batch)?.contents.lock().len())).unwrap_or(0)
}

/// Writes an id made from the record at `index`, counted from 0, its consumer group and `number` to
/// the 16 bytes at `id`. It is the same in every delivery, and no other record or group has it.
///
/// A program that publishes messages about a record gives them this id, and one that writes to a
/// database stores it there as a unique key: then a record that is delivered again changes nothing.
/// `number` distinguishes the messages about one record.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: there is no such record, the batch is not from a consumer
/// group, or `id` is NULL.
///
/// # Safety
/// `id` is NULL or points to 16 bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_batch_result_id_at(
    batch: *const quorate_batch_t,
    index: usize,
    number: u32,
    id: *mut u8,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let batch = BATCHES.get(batch)?;
        let group = batch.group.as_deref().ok_or_else(not_of_a_group)?;
        let record = batch.record(index)?;
        // SAFETY: guaranteed by the caller.
        unsafe { write_id(id, record.derived_id_for(group, number).get()) }
    })
}

/// As `quorate_batch_result_id_at`, for any batch: `author` names the service in place of a group.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: there is no such record, or `author` or `id` is NULL.
///
/// # Safety
/// `author` is NULL or NUL-terminated. `id` is NULL or points to 16 bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_batch_derived_id_for_at(
    batch: *const quorate_batch_t,
    index: usize,
    author: *const c_char,
    number: u32,
    id: *mut u8,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let record = BATCHES.get(batch)?.record(index)?;
        // SAFETY: guaranteed by the caller.
        let author = unsafe { boundary::text(author, "author") }?;
        // SAFETY: guaranteed by the caller.
        unsafe { write_id(id, record.derived_id_for(author, number).get()) }
    })
}

/// As `quorate_batch_derived_id_for_at`, without an author: all readers of the record get the same
/// id. If two services publish to one topic with it, the messages of one are dropped as duplicates.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: there is no such record, or `id` is NULL.
///
/// # Safety
/// `id` is NULL or points to 16 bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_batch_derived_id_at(
    batch: *const quorate_batch_t,
    index: usize,
    number: u32,
    id: *mut u8,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let batch = BATCHES.get(batch)?;
        let record = batch.record(index)?;
        // SAFETY: guaranteed by the caller.
        unsafe { write_id(id, record.derived_id(number).get()) }
    })
}

/// Writes the id of the topic of the record at `index`, counted from 0, to the 16 bytes at `id`.
/// With partition and offset it identifies a consumer group's record: a topic that is deleted and
/// created again has another id.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: there is no such record, the batch is not from a consumer
/// group, or `id` is NULL.
///
/// # Safety
/// `id` is NULL or points to 16 bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_batch_topic_id_at(
    batch: *const quorate_batch_t,
    index: usize,
    id: *mut u8,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let batch = BATCHES.get(batch)?;
        if batch.group.is_none() {
            return Err(not_of_a_group());
        }
        let contents = batch.contents.lock();
        let (topic, _) = contents.at(&contents.deliveries, index)?;
        // SAFETY: guaranteed by the caller.
        unsafe { write_id(id, topic.get()) }
    })
}

/// # Safety
/// `id` is NULL or points to 16 bytes.
pub(crate) unsafe fn write_id(id: *mut u8, value: u128) -> Result<(), Failure> {
    if id.is_null() {
        return Err(Failure::invalid("id is NULL; it must point to 16 bytes"));
    }
    // SAFETY: guaranteed by the caller.
    unsafe { id.cast::<[u8; 16]>().write_unaligned(value.to_be_bytes()) };
    Ok(())
}

/// Moves a position past the record at `index`, counted from 0, and returns the new text in
/// `*advanced`. Free it with `quorate_string_free`. `position` is a result of this function, or of
/// `quorate_consumer_position` before the batch was taken from that consumer. So a program that has
/// handled a part of a batch can store its progress. Only the record's partition moves: call it for
/// each record that was handled, in order.
/// Does not block. Use a batch from one thread at a time.
///
/// Errors, with `*advanced` NULL: `QUORATE_E_INVALID_ARGUMENT`: `position` is not a valid position,
/// or there is no such record.
///
/// # Safety
/// `position` is NULL or NUL-terminated. `advanced` is NULL or points to memory for a pointer.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_position_advance(
    position: *const c_char,
    batch: *const quorate_batch_t,
    index: usize,
    advanced: *mut *mut c_char,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(advanced, "advanced") }?;
        // SAFETY: guaranteed by the caller.
        let position = unsafe { boundary::text(position, "position") }?;
        let mut position = position.parse::<Position>().map_err(|_| {
            Failure::invalid(format!(
                "`{position:.64}` is no position; pass a text of quorate_consumer_position()"
            ))
        })?;
        let batch = BATCHES.get(batch)?;
        position.advance(&batch.record(index)?);
        out.set(strings::export(position.to_string())?);
        Ok(())
    })
}

/// Returns the record at `index`, counted from 0, or NULL if there is none. The record and
/// everything it points to stay valid until `quorate_batch_free` or `quorate_batch_advance`.
/// Does not block. Use a batch from one thread at a time.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_at(
    batch: *const quorate_batch_t,
    index: usize,
) -> *const quorate_record_t {
    let found = guard(|| {
        let batch = BATCHES.get(batch)?;
        let contents = batch.contents.lock();
        let view = contents.at(&contents.views, index)?;
        Ok(&raw const *view)
    });
    found.unwrap_or(null())
}

/// Returns the producer's timestamp and the publisher of the record at `index`, or NULL if there is
/// no such record. The result is valid as long as that of `quorate_batch_at`.
/// Does not block. Use a batch from one thread at a time.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_origin_at(
    batch: *const quorate_batch_t,
    index: usize,
) -> *const quorate_origin_t {
    let found = guard(|| {
        let batch = BATCHES.get(batch)?;
        let contents = batch.contents.lock();
        let origin = contents.at(&contents.origins, index)?;
        Ok(&raw const *origin)
    });
    found.unwrap_or(null())
}

/// A faster way to take a group's records one at a time: once all records of a batch of
/// `quorate_consumer_next` have an answer, adds the member's next record to it and returns that.
/// The record has the next index, and is answered like any other. The earlier records are freed,
/// except for their `topic` and `broker`. Does not block. Use a batch from one thread at a time.
/// A batch of `quorate_consumer_next_independent` gets the record that such a call would return.
///
/// Returns NULL and changes nothing if a record has no answer, if no further one has arrived, and
/// always with notices or "group.commit" = "on_next". Continue with `quorate_consumer_next` then,
/// which also returns the member's errors.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_advance(batch: *mut quorate_batch_t) -> *const quorate_record_t {
    guard(|| BATCHES.get(batch)?.advance()).unwrap_or(null())
}

/// Does for the records of a consumer group what `quorate_batch_free` does, but keeps their
/// contents until that is called. They cannot be answered any more. Does nothing for another batch.
/// Does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_CLOSED`: the batch was freed.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_release(batch: *mut quorate_batch_t) -> quorate_status_t {
    boundary::guard_status(|| {
        let pending_records = BATCHES.get(batch)?.pending_records.lock().take();
        // Outside the lock, because a record without an answer calls the program's log function.
        drop(pending_records);
        Ok(())
    })
}

/// Frees a batch and everything its records point to. A consumer group delivers the records that
/// have no answer again, as after `quorate_batch_nack_at`, unless "group.commit" is "on_next". Does
/// nothing if `batch` is NULL or was freed before.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_free(batch: *mut quorate_batch_t) {
    if !batch.is_null() {
        // The function returns nothing, and an invalid handle leaves nothing to free.
        let _ = guard(|| BATCHES.remove(batch));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_with_a_nul_is_not_taken_for_its_beginning() {
        assert_eq!(c_string("tenant\0x").to_str(), Ok("tenant\u{fffd}x"));
    }
}
