//! Checks the timestamps of records while the clock of one broker is hours ahead.

use std::time::{Duration, SystemTime};

use quorate::Record;

use crate::broker::BrokerHost;
use crate::clock;
use crate::random::Random;
use crate::workload::Shared;

const HOUR_MILLIS: u64 = 3_600_000;
/// Clocks that are ahead by less may determine timestamps, as long as no majority of clocks agrees.
const AHEAD_MAX: Duration = Duration::from_secs(1_505);

/// Sets a broker's clock ahead by more than the hour for which message ids are remembered.
pub(crate) fn shift_by_hours(random: &mut Random, broker: &BrokerHost) -> String {
    let ahead = Duration::from_millis(random.within(2 * HOUR_MILLIS..48 * HOUR_MILLIS));
    broker
        .clock
        .shift(i64::try_from(ahead.as_micros()).unwrap());
    format!("{}'s clock is {ahead:?} ahead", broker.host.name)
}

/// I10: the timestamps of a partition's records never decrease, and none is in the future.
pub(crate) struct Dates<'a> {
    shared: &'a Shared,
    last: SystemTime,
    /// Only the first wrong timestamp is reported.
    reported: bool,
}

impl<'a> Dates<'a> {
    /// For the records of one partition, from the first one.
    pub(crate) fn new(shared: &'a Shared) -> Self {
        Self {
            shared,
            last: SystemTime::UNIX_EPOCH,
            reported: false,
        }
    }

    pub(crate) fn check(&mut self, record: &Record) {
        let now = SystemTime::UNIX_EPOCH + Duration::from_micros(clock::wall_micros());
        let wrong = if record.timestamp < self.last {
            "has an earlier timestamp than the previous record"
        } else if record.timestamp > now + AHEAD_MAX {
            "has a timestamp in the future"
        } else {
            ""
        };
        self.last = record.timestamp;
        if !wrong.is_empty() && !std::mem::replace(&mut self.reported, true) {
            let place = format!("{}@{}", record.partition, record.offset);
            let time = distance(record.timestamp, now);
            self.shared.violated(format!("I10 {place} {wrong}: {time}"));
        }
    }
}

/// The difference to the current time.
fn distance(time: SystemTime, now: SystemTime) -> String {
    match time.duration_since(now) {
        Ok(ahead) => format!("{ahead:?} from now"),
        Err(past) => format!("{:?} ago", past.duration()),
    }
}
