//! Delivery reports of a producer, passed from the library's thread to a callback or to
//! `quorate_producer_poll`.
//!
//! Invariant: each report is delivered once: to the callback if one was set when the batch ended,
//! else to one `poll` call. The queue has one entry per batch, whatever the batch's size.

use std::collections::VecDeque;
use std::ffi::c_void;
use std::sync::OnceLock;

use parking_lot::Mutex;
use quorate::{BatchReport, Error, ErrorCode, Outcome, Receipt, ReportSink};
use tokio::sync::Notify;

use crate::abi::{
    QUORATE_DUPLICATE, QUORATE_LEVEL_LEADER, QUORATE_LEVEL_NONE, QUORATE_LEVEL_QUORUM,
    QUORATE_LEVEL_QUORUM_MEMORY, QUORATE_NO_OFFSET, QUORATE_NO_TIMESTAMP, QUORATE_OK,
    quorate_delivery_t,
};
use crate::event_fd::EventFd;
use crate::failure::Failure;
use crate::{failure, status, threads};

/// The maximum number of reports that one invocation of a callback receives.
const CALLBACK_REPORTS_MAX: usize = 64;

/// The callback that C sets for reports.
pub(crate) type Function =
    unsafe extern "C" fn(reports: *const quorate_delivery_t, n: usize, ctx: *mut c_void);

/// The reports of one producer.
#[derive(Debug, Default)]
pub(crate) struct DeliveryReports {
    waiting: Mutex<Waiting>,
    /// Notified when a report arrives.
    pub(crate) arrived: Notify,
    callback: OnceLock<Callback>,
}

#[derive(Debug, Default)]
struct Waiting {
    batches: VecDeque<BatchReport>,
    /// How many messages of the first batch were already processed.
    taken: usize,
    event: Option<EventFd>,
}

#[derive(Debug, Clone, Copy)]
struct Callback {
    function: Function,
    context: *mut c_void,
}

// SAFETY: the header requires that the function may be called with this context from the library's
// thread. The library itself never dereferences the context.
unsafe impl Send for Callback {}
// SAFETY: as above.
unsafe impl Sync for Callback {}

impl DeliveryReports {
    /// Sends all further reports to a function. It can be set only once.
    pub(crate) fn set_callback(
        &self,
        function: Function,
        context: *mut c_void,
    ) -> Result<(), Failure> {
        let callback = Callback { function, context };
        let set = self.callback.set(callback);
        set.map_err(|_| {
            let text = "this producer already has a callback, which cannot be changed";
            Failure::new(ErrorCode::PRECONDITION_FAILED, text)
        })
    }

    /// The descriptor that is readable while reports are waiting.
    pub(crate) fn event_fd(&self) -> Result<i32, Failure> {
        let mut waiting = self.waiting.lock();
        if let Some(event) = &waiting.event {
            return Ok(event.number());
        }
        let event = EventFd::new()?;
        if !waiting.batches.is_empty() {
            event.set();
        }
        let number = event.number();
        waiting.event = Some(event);
        Ok(number)
    }

    /// Passes up to `max` waiting reports to `out`, with their indexes from 0 on; returns how many.
    pub(crate) fn take(&self, max: usize, mut out: impl FnMut(usize, quorate_delivery_t)) -> usize {
        let mut waiting = self.waiting.lock();
        let mut count = 0;
        while let Some(batch) = waiting.batches.front() {
            let mut at = waiting.taken;
            while count < max && at < batch.len() {
                if let Some(delivery) = delivery(batch, at) {
                    out(count, delivery);
                    count += 1;
                }
                at += 1;
            }
            if at < batch.len() {
                waiting.taken = at;
                return count;
            }
            waiting.batches.pop_front();
            waiting.taken = 0;
        }
        if let Some(event) = waiting.event.as_ref().filter(|_| count > 0) {
            event.clear();
        }
        count
    }
}

impl ReportSink for DeliveryReports {
    fn batch_ended(&self, report: BatchReport) {
        if let Some(callback) = self.callback.get()
            && !threads::has_program_ended()
        {
            return callback.report(&report);
        }
        let mut waiting = self.waiting.lock();
        if let Some(event) = waiting
            .event
            .as_ref()
            .filter(|_| waiting.batches.is_empty())
        {
            event.set();
        }
        waiting.batches.push_back(report);
        drop(waiting);
        self.arrived.notify_waiters();
    }
}

impl Callback {
    fn report(&self, report: &BatchReport) {
        let mut deliveries = Vec::with_capacity(report.len().min(CALLBACK_REPORTS_MAX));
        for at in 0..report.len() {
            deliveries.extend(delivery(report, at));
            if deliveries.len() == CALLBACK_REPORTS_MAX {
                self.invoke(&deliveries);
                deliveries.clear();
            }
        }
        self.invoke(&deliveries);
    }

    fn invoke(&self, deliveries: &[quorate_delivery_t]) {
        if deliveries.is_empty() {
            return;
        }
        // SAFETY: the header requires a function that may be called with its context from the
        // library's thread until the producer is closed, and that accepts an array of reports.
        unsafe { (self.function)(deliveries.as_ptr(), deliveries.len(), self.context) }
    }
}

/// The report of one message; `None` if the message was sent without user data.
fn delivery(batch: &BatchReport, at: usize) -> Option<quorate_delivery_t> {
    let tag = usize::try_from(batch.tag(at)?.get()).ok()?;
    let ended = from_result(batch.receipt(at), batch.partition().get());
    Some(quorate_delivery_t {
        user_data: std::ptr::with_exposed_provenance_mut(tag),
        ..ended
    })
}

/// The report of a receipt or an error.
pub(crate) fn from_result(ended: Result<Receipt, Error>, partition: u32) -> quorate_delivery_t {
    match ended {
        Ok(receipt) => from_receipt(&receipt),
        Err(error) => from_error(error.code(), failure::outcome(error.outcome()), partition),
    }
}

/// The report of a message that has no receipt.
pub(crate) fn from_error(code: ErrorCode, outcome: u8, partition: u32) -> quorate_delivery_t {
    quorate_delivery_t {
        user_data: std::ptr::null_mut(),
        offset: 0,
        timestamp_us: 0,
        term: 0,
        status: status::of(code),
        partition,
        level: QUORATE_LEVEL_NONE,
        outcome,
        flags: QUORATE_NO_OFFSET | QUORATE_NO_TIMESTAMP,
        reserved: [0; 5],
    }
}

fn from_receipt(receipt: &Receipt) -> quorate_delivery_t {
    let level = level(receipt);
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    let micros = receipt.timestamp.map(crate::batch::micros);
    quorate_delivery_t {
        user_data: std::ptr::null_mut(),
        offset: receipt.offset.map_or(0, quorate::Offset::get),
        timestamp_us: micros.unwrap_or_default(),
        term: receipt.term.map_or(0, quorate::Term::get),
        status: QUORATE_OK,
        partition: receipt.partition.get(),
        level,
        // Without an ack it is unknown whether the message was stored.
        outcome: match level {
            QUORATE_LEVEL_NONE => failure::outcome(Outcome::Unknown),
            _ => failure::outcome(Outcome::Applied),
        },
        flags: flag(receipt.duplicate, QUORATE_DUPLICATE)
            | flag(receipt.offset.is_none(), QUORATE_NO_OFFSET)
            | flag(micros.is_none(), QUORATE_NO_TIMESTAMP),
        reserved: [0; 5],
    }
}

fn level(receipt: &Receipt) -> u8 {
    match receipt.level {
        quorate::AckLevel::Leader => QUORATE_LEVEL_LEADER,
        quorate::AckLevel::QuorumMemory => QUORATE_LEVEL_QUORUM_MEMORY,
        quorate::AckLevel::Quorum => QUORATE_LEVEL_QUORUM,
        _ => QUORATE_LEVEL_NONE,
    }
}
