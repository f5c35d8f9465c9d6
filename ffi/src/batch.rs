//! Batches of records in the layout that C reads. The library owns all memory until the batch is
//! freed.

use std::ffi::{CString, c_char, c_void};
use std::ptr::null;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate::{Position, Record, TopicId};

use crate::abi::{
    QUORATE_RECORD_LATE, quorate_batch_t, quorate_header_t, quorate_record_t, quorate_status_t,
};
use crate::boundary::guard;
use crate::failure::Failure;
use crate::handle::{Kind, Table};
use crate::pending_notice::PendingNotice;
use crate::pending_records::{PendingRecords, no_record};
use crate::{boundary, strings};

pub(crate) static BATCHES: Table<quorate_batch_t, Batch> = Table::new(Kind::Batch);

/// Records, and the C structures that point into them.
pub(crate) struct Batch {
    views: Box<[quorate_record_t]>,
    records: Vec<Record>,
    _ids: Vec<[u8; 16]>,
    _headers: Vec<quorate_header_t>,
    _texts: Vec<CString>,
    /// None if the records are not from a consumer group.
    pending_records: Option<Arc<PendingRecords>>,
    /// Empty if the records are not from a consumer group.
    topic_ids: Vec<TopicId>,
    notice: Option<Box<PendingNotice>>,
}

// SAFETY: the views point into the other fields, which never change and are dropped together with
// them. They do not point into `pending_records`, which threads may share: a `Consumer` has the
// same.
unsafe impl Send for Batch {}
// SAFETY: as above.
unsafe impl Sync for Batch {}

impl Batch {
    pub(crate) fn new(records: Vec<Record>) -> Self {
        let mut texts = CStringStore::default();
        let ids: Vec<[u8; 16]> = records
            .iter()
            .filter_map(|record| Some(record.id?.get().to_be_bytes()))
            .collect();
        let headers: Vec<quorate_header_t> = records
            .iter()
            .flat_map(|record| record.headers.iter())
            .map(|(name, value)| {
                let (value, value_len) = part(value.map(AsRef::as_ref));
                quorate_header_t {
                    name: texts.keep(name),
                    value,
                    value_len,
                }
            })
            .collect();
        let mut id = ids.iter();
        let mut rest = headers.as_slice();
        let views = records.iter().map(|record| {
            let own;
            (own, rest) = rest.split_at(record.headers.len());
            let id = record.id.and_then(|_| id.next());
            view(record, id, own, &mut texts)
        });
        Self {
            views: views.collect(),
            records,
            _ids: ids,
            _headers: headers,
            _texts: texts.texts,
            pending_records: None,
            topic_ids: Vec::new(),
            notice: None,
        }
    }

    /// A batch of a consumer group, whose records the program has to answer.
    pub(crate) fn to_answer(pending_records: Arc<PendingRecords>) -> Self {
        let (records, attempts): (Vec<_>, Vec<_>) = pending_records.copies().into_iter().unzip();
        let mut batch = Self::new(records);
        for (view, attempt) in batch.views.iter_mut().zip(attempts) {
            view.attempt = attempt;
        }
        batch.topic_ids = pending_records.topic_ids();
        batch.pending_records = Some(pending_records);
        batch
    }

    /// A batch of a consumer group that has a notice and no records.
    pub(crate) fn with_notice(self, notice: PendingNotice) -> Self {
        let notice = Some(Box::new(notice));
        Self { notice, ..self }
    }

    pub(crate) fn notice(&self) -> Option<&PendingNotice> {
        self.notice.as_deref()
    }

    pub(crate) fn record(&self, index: usize) -> Result<&Record, Failure> {
        let record = self.records.get(index);
        record.ok_or_else(|| no_record(index, self.records.len()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.views.is_empty() && self.notice.is_none()
    }

    pub(crate) fn pending_records(&self) -> Option<Arc<PendingRecords>> {
        self.pending_records.clone()
    }
}

fn view(
    record: &Record,
    id: Option<&[u8; 16]>,
    headers: &[quorate_header_t],
    texts: &mut CStringStore,
) -> quorate_record_t {
    let (payload, payload_len) = part(record.value.as_deref());
    let (key, key_len) = part(record.key.as_deref());
    quorate_record_t {
        topic: texts.topic(&record.topic),
        broker: texts.broker(&record.broker),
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

/// NUL-terminated copies of strings. Consecutive records share the copies of their topic and
/// broker.
#[derive(Default)]
struct CStringStore {
    texts: Vec<CString>,
    topic: Option<(Arc<str>, *const c_char)>,
    broker: Option<(Arc<str>, *const c_char)>,
}

impl CStringStore {
    fn keep(&mut self, text: &str) -> *const c_char {
        let until_nul = text.split('\0').next().unwrap_or_default();
        let text = CString::new(until_nul).unwrap_or_default();
        // Moving the `CString` does not move its text.
        let pointer = text.as_ptr();
        self.texts.push(text);
        pointer
    }

    fn topic(&mut self, name: &Arc<str>) -> *const c_char {
        match &self.topic {
            Some((known, pointer)) if Arc::ptr_eq(known, name) => *pointer,
            _ => {
                let pointer = self.keep(name);
                self.topic = Some((Arc::clone(name), pointer));
                pointer
            }
        }
    }

    fn broker(&mut self, name: &Arc<str>) -> *const c_char {
        match &self.broker {
            Some((known, pointer)) if Arc::ptr_eq(known, name) => *pointer,
            _ => {
                let pointer = self.keep(name);
                self.broker = Some((Arc::clone(name), pointer));
                pointer
            }
        }
    }
}

/// Returns the number of records, or 0 if the handle is invalid.
/// Does not block. Use a batch from one thread at a time.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_len(batch: *const quorate_batch_t) -> usize {
    guard(|| Ok(BATCHES.get(batch)?.views.len())).unwrap_or(0)
}

/// Writes an id made from the record at `index`, counted from 0, and `number` to the 16 bytes at
/// `id`. It is the same whenever and wherever the record is delivered, and no other record has it.
///
/// A program that publishes messages about a record gives them this id, and one that writes to a
/// database stores it there as a unique key: then a record that is delivered again changes nothing.
/// `number` distinguishes the messages about one record.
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
        if batch.pending_records.is_none() {
            return Err(Failure::invalid("the batch is not of a consumer group"));
        }
        let topic = batch
            .topic_ids
            .get(index)
            .ok_or_else(|| no_record(index, batch.records.len()))?;
        // SAFETY: guaranteed by the caller.
        unsafe { write_id(id, topic.get()) }
    })
}

/// # Safety
/// `id` is NULL or points to 16 bytes.
unsafe fn write_id(id: *mut u8, value: u128) -> Result<(), Failure> {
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
        position.advance(batch.record(index)?);
        out.set(strings::export(position.to_string())?);
        Ok(())
    })
}

/// Returns the record at `index`, counted from 0, or NULL if there is none. The record and
/// everything it points to stay valid until `quorate_batch_free`.
/// Does not block. Use a batch from one thread at a time.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_at(
    batch: *const quorate_batch_t,
    index: usize,
) -> *const quorate_record_t {
    let found = guard(|| {
        let batch = BATCHES.get(batch)?;
        let view = batch
            .views
            .get(index)
            .ok_or_else(|| no_record(index, batch.views.len()))?;
        Ok(&raw const *view)
    });
    found.unwrap_or(null())
}

/// Frees a batch and everything its records point to. A consumer group delivers the records that
/// have no answer again, as after `quorate_batch_nack_at`, unless "group.commit" is "on_next". Does
/// nothing if `batch` is NULL or was freed before.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_free(batch: *mut quorate_batch_t) {
    if !batch.is_null() {
        // The function returns nothing, and an invalid handle leaves nothing to free.
        let _freed = guard(|| BATCHES.remove(batch)).is_ok();
    }
}
