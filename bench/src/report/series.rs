//! Adds up the rows of all load generator processes.

use std::time::Duration;

use crate::error::BenchError;
use crate::histogram::Latencies;
use crate::meter::Row;
use crate::schema::Second;

/// The counts of all processes per second.
#[derive(Debug)]
pub(crate) struct Totals {
    processes: usize,
    row: Duration,
    rows: Vec<Sum>,
    /// Complete rows that were returned or skipped by [`newest_complete`](Self::newest_complete).
    seen: usize,
}

/// One second, over all processes.
#[derive(Debug, Default)]
struct Sum {
    parts: usize,
    counts: Row,
    acks: Vec<String>,
    deliveries: Vec<String>,
}

/// The totals of a run.
#[derive(Debug)]
pub(crate) struct Total {
    pub(crate) counts: Row,
    pub(crate) acks: Latencies,
    pub(crate) deliveries: Latencies,
    pub(crate) series: Vec<Second>,
    pub(crate) intervals: Vec<Interval>,
}

/// The encoded latency distributions of one second.
#[derive(Clone, Debug)]
pub(crate) struct Interval {
    pub(crate) start: Duration,
    pub(crate) length: Duration,
    pub(crate) acks: String,
    pub(crate) deliveries: String,
}

impl Totals {
    /// `row` is the length of a row.
    pub(crate) const fn new(processes: usize, row: Duration) -> Self {
        Self {
            processes,
            row,
            rows: Vec::new(),
            seen: 0,
        }
    }

    /// Adds one process's row.
    pub(crate) fn add(&mut self, row: Row) {
        let index = usize::try_from(row.index).unwrap_or(usize::MAX);
        if index >= self.rows.len() {
            self.rows.resize_with(index + 1, Sum::default);
        }
        let Some(sum) = self.rows.get_mut(index) else {
            return;
        };
        sum.parts += 1;
        sum.counts.add(&row);
        sum.acks.push(row.acks);
        sum.deliveries.push(row.deliveries);
    }

    /// The newest second that all processes have reported; each second is returned once at most.
    pub(crate) fn newest_complete(&mut self) -> Result<Option<Second>, BenchError> {
        let whole = self
            .rows
            .iter()
            .take_while(|sum| sum.parts >= self.processes)
            .count();
        if whole <= self.seen {
            return Ok(None);
        }
        self.seen = whole;
        let Some(newest) = self.rows.get(whole - 1) else {
            return Ok(None);
        };
        let (acks, deliveries) = newest.distributions()?;
        Ok(Some(self.second(
            whole - 1,
            &newest.counts,
            [&acks, &deliveries],
        )))
    }

    /// The totals, once all processes have finished.
    pub(crate) fn finish(&self) -> Result<Total, BenchError> {
        let mut total = Total {
            counts: Row::default(),
            acks: Latencies::new()?,
            deliveries: Latencies::new()?,
            series: Vec::new(),
            intervals: Vec::new(),
        };
        for (index, sum) in self.rows.iter().enumerate() {
            let (acks, deliveries) = sum.distributions()?;
            let second = self.second(index, &sum.counts, [&acks, &deliveries]);
            total.counts.add(&sum.counts);
            total.acks.add(&acks)?;
            total.deliveries.add(&deliveries)?;
            total.intervals.push(Interval {
                start: Duration::from_secs(second.t_s),
                length: self.row,
                acks: acks.encode()?,
                deliveries: deliveries.encode()?,
            });
            total.series.push(second);
        }
        Ok(total)
    }

    fn second(&self, index: usize, counts: &Row, [acks, deliveries]: [&Latencies; 2]) -> Second {
        let index = u64::try_from(index).unwrap_or(u64::MAX);
        Second {
            t_s: index * self.row.as_secs().max(1),
            sent: counts.sent,
            acked: counts.acked,
            received: counts.received,
            ack_p50_us: acks.quantile_us(0.5),
            ack_p99_us: acks.quantile_us(0.99),
            ack_max_us: acks.max_us(),
            e2e_p50_us: deliveries.quantile_us(0.5),
            e2e_p99_us: deliveries.quantile_us(0.99),
            e2e_max_us: deliveries.max_us(),
            read_back: counts.read_back,
        }
    }
}

impl Sum {
    /// The distributions of latency to the ack and to the delivery.
    fn distributions(&self) -> Result<(Latencies, Latencies), BenchError> {
        Ok((merge(&self.acks)?, merge(&self.deliveries)?))
    }
}

impl Row {
    fn add(&mut self, other: &Self) {
        self.sent += other.sent;
        self.acked += other.acked;
        self.received += other.received;
        self.errors += other.errors;
        self.read_back += other.read_back;
    }
}

fn merge(parts: &[String]) -> Result<Latencies, BenchError> {
    let mut all = Latencies::new()?;
    for part in parts {
        all.add_encoded(part)?;
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(index: u32, acked: u64, micros: u64) -> Row {
        let mut acks = Latencies::new().unwrap();
        acks.record(micros, acked);
        Row {
            index,
            acked,
            acks: acks.encode().unwrap(),
            ..Row::default()
        }
    }

    #[test]
    fn second_is_returned_once_when_all_processes_reported_it() {
        let mut totals = Totals::new(2, Duration::from_secs(1));
        totals.add(row(0, 90, 100));
        totals.add(row(1, 1, 100));
        assert!(totals.newest_complete().unwrap().is_none());
        totals.add(row(0, 10, 5000));
        let second = totals.newest_complete().unwrap().unwrap();
        assert_eq!((second.t_s, second.acked, second.ack_p50_us), (0, 100, 100));
        assert!(second.ack_p99_us >= 5000);
        assert!(totals.newest_complete().unwrap().is_none());
        let total = totals.finish().unwrap();
        assert_eq!(
            (total.counts.acked, total.acks.histogram().len()),
            (101, 101)
        );
        assert_eq!(total.series.len(), total.intervals.len());
    }
}
