//! The counters of one load generator process, in rows of one second. The coordinator adds up the
//! rows of all processes.
//!
//! Only messages whose intended send time is in the measurement window are counted, in the row of
//! the second in which they were answered. Answers after the window go to the last row, so that the
//! rows add up to the total.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::MonotonicTime;
use crate::error::BenchError;
use crate::histogram::Latencies;

/// The measurement window: messages with an intended send time in `[from, until)` are counted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Window {
    pub(crate) from: MonotonicTime,
    pub(crate) until: MonotonicTime,
    /// The length of a row.
    pub(crate) row: Duration,
}

impl Window {
    #[inline]
    pub(crate) fn holds(&self, intended: MonotonicTime) -> bool {
        self.from <= intended && intended < self.until
    }

    /// The number of rows.
    pub(crate) fn rows(&self) -> u32 {
        let length = self.until.since(self.from).as_nanos();
        let rows = length.div_ceil(self.row.as_nanos().max(1));
        u32::try_from(rows).unwrap_or(u32::MAX).max(1)
    }
}

/// The counts of one process in one second.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Row {
    /// The number of the row; 0 is the first of the measured time.
    pub(crate) index: u32,
    pub(crate) sent: u64,
    pub(crate) acked: u64,
    pub(crate) received: u64,
    pub(crate) errors: u64,
    /// Records of any run that catching-up consumers have read.
    pub(crate) read_back: u64,
    /// Encoded distribution of latencies to the ack, in microseconds.
    pub(crate) acks: String,
    pub(crate) deliveries: String,
}

/// The longest time between two answers.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LongestGap {
    last: MonotonicTime,
    pub(crate) since: MonotonicTime,
    pub(crate) longest: Duration,
}

impl LongestGap {
    fn note(&mut self, now: MonotonicTime) {
        let gap = now.since(self.last);
        if self.last != MonotonicTime::default() && gap > self.longest {
            self.since = self.last;
            self.longest = gap;
        }
        self.last = now;
    }

    /// The time of the last answer.
    pub(crate) const fn last(&self) -> MonotonicTime {
        self.last
    }
}

/// The answers that arrived during the window, whenever their messages were sent.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Arrivals {
    pub(crate) acks: u64,
    pub(crate) deliveries: u64,
}

/// Counts messages and latencies of one process.
#[derive(Debug)]
pub(crate) struct Meter {
    window: Window,
    row: Row,
    row_ends: MonotonicTime,
    acks: Latencies,
    deliveries: Latencies,
    full: Vec<Row>,
    pub(crate) arrivals: Arrivals,
    pub(crate) ack_gap: LongestGap,
    pub(crate) delivery_gap: LongestGap,
    pub(crate) last_read_back: MonotonicTime,
    pub(crate) first_error: Option<String>,
    problem: Option<BenchError>,
}

impl Meter {
    /// Nothing is counted before [`begin`](Self::begin).
    pub(crate) fn new() -> Result<Self, BenchError> {
        Ok(Self {
            window: Window::default(),
            row: Row::default(),
            row_ends: MonotonicTime::default(),
            acks: Latencies::new()?,
            deliveries: Latencies::new()?,
            full: Vec::new(),
            arrivals: Arrivals::default(),
            ack_gap: LongestGap::default(),
            delivery_gap: LongestGap::default(),
            last_read_back: MonotonicTime::default(),
            first_error: None,
            problem: None,
        })
    }

    pub(crate) fn begin(&mut self, window: Window) {
        self.window = window;
        self.row_ends = window.from.after(window.row);
    }

    /// Whether a message with this intended send time is counted.
    pub(crate) fn counts(&self, intended: MonotonicTime) -> bool {
        self.window.holds(intended)
    }

    pub(crate) fn sent(&mut self, intended: MonotonicTime, count: u64) {
        if self.window.holds(intended) {
            self.row.sent += count;
        }
    }

    /// Counts `count` acks, at `now`, of messages with the same intended send time.
    #[inline]
    pub(crate) fn acked(&mut self, intended: MonotonicTime, now: MonotonicTime, count: u64) {
        if self.window.holds(now) {
            self.arrivals.acks += count;
        }
        if self.window.holds(intended) {
            self.row.acked += count;
            self.acks.record(now.micros_since(intended), count);
        }
    }

    /// Notes that an ack arrived, for any messages.
    pub(crate) fn note_ack(&mut self, now: MonotonicTime) {
        self.roll(now);
        self.ack_gap.note(now);
    }

    #[inline]
    pub(crate) fn received(&mut self, intended: MonotonicTime, now: MonotonicTime, count: u64) {
        if self.window.holds(now) {
            self.arrivals.deliveries += count;
        }
        if self.window.holds(intended) {
            self.row.received += count;
            self.deliveries.record(now.micros_since(intended), count);
        }
    }

    /// Notes that records arrived, of any run.
    pub(crate) fn note_delivery(&mut self, now: MonotonicTime) {
        self.roll(now);
        self.delivery_gap.note(now);
    }

    pub(crate) fn read_back(&mut self, now: MonotonicTime, count: u64) {
        self.roll(now);
        self.row.read_back += count;
        if count > 0 {
            self.last_read_back = now;
        }
    }

    pub(crate) fn failed(&mut self, intended: MonotonicTime, error: impl FnOnce() -> String) {
        if self.window.holds(intended) {
            self.row.errors += 1;
            self.first_error.get_or_insert_with(error);
        }
    }

    /// Closes all rows that ended before `now`, except the last one of the run.
    pub(crate) fn roll(&mut self, now: MonotonicTime) {
        while now >= self.row_ends && self.row.index + 1 < self.window.rows() {
            self.close_row();
        }
    }

    /// Returns the rows that were closed since the last call.
    pub(crate) fn take_rows(&mut self) -> Result<Vec<Row>, BenchError> {
        match self.problem.take() {
            Some(problem) => Err(problem),
            None => Ok(std::mem::take(&mut self.full)),
        }
    }

    /// Closes the last row and returns the remaining rows. Call it when no answer is outstanding.
    pub(crate) fn finish(&mut self) -> Result<Vec<Row>, BenchError> {
        self.close_row();
        self.take_rows()
    }

    fn close_row(&mut self) {
        let encoded = self
            .acks
            .encode()
            .and_then(|acks| Ok((acks, self.deliveries.encode()?)));
        let (acks, deliveries) = encoded.unwrap_or_else(|problem| {
            self.problem = Some(problem);
            Default::default()
        });
        let next = Row {
            index: self.row.index + 1,
            ..Row::default()
        };
        let row = std::mem::replace(&mut self.row, next);
        self.full.push(Row {
            acks,
            deliveries,
            ..row
        });
        self.acks.clear();
        self.deliveries.clear();
        self.row_ends = self.row_ends.after(self.window.row);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn window(start: MonotonicTime) -> Window {
        Window {
            from: start.after(SECOND),
            until: start.after(3 * SECOND),
            row: SECOND,
        }
    }

    #[test]
    fn rows_add_up_to_the_total_without_the_warm_up() {
        let start = MonotonicTime::now();
        let mut meter = Meter::new().unwrap();
        meter.begin(window(start));
        for ms in 0..3000 {
            let at = start.after(Duration::from_millis(ms));
            let answered = at.after(Duration::from_millis(2));
            meter.sent(at, 1);
            meter.note_ack(answered);
            meter.acked(at, answered, 1);
        }
        let rows = meter.finish().unwrap();
        let counts: Vec<_> = rows.iter().map(|row| (row.sent, row.acked)).collect();
        assert_eq!(counts.len(), 2);
        let total = counts.iter().fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
        assert_eq!(total, (2000, 2000));
    }

    #[test]
    fn late_answer_is_counted_in_the_last_row() {
        let start = MonotonicTime::now();
        let mut meter = Meter::new().unwrap();
        meter.begin(window(start));
        let intended = start.after(SECOND);
        meter.note_ack(start.after(20 * SECOND));
        meter.acked(intended, start.after(20 * SECOND), 5);
        let rows = meter.finish().unwrap();
        let acked: Vec<_> = rows.iter().map(|row| (row.index, row.acked)).collect();
        assert_eq!(acked, [(0, 0), (1, 5)]);
        let mut latencies = Latencies::new().unwrap();
        latencies.add_encoded(&rows[1].acks).unwrap();
        assert!(latencies.max_us() >= 19_000_000);
    }

    #[test]
    fn longest_gap_is_kept_with_its_start() {
        let start = MonotonicTime::now();
        let mut gap = LongestGap::default();
        for ms in [0, 10, 710, 720] {
            gap.note(start.after(Duration::from_millis(ms)));
        }
        assert_eq!(gap.longest, Duration::from_millis(700));
        assert_eq!(gap.since, start.after(Duration::from_millis(10)));
    }
}
