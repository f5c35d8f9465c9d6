//! Parameters of a run.

use std::time::Duration;

use quorate::AckLevel;
use serde::Serialize;

use crate::error::BenchError;
use crate::payload::STAMP_BYTES;

/// The workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Publish messages and wait for their receipts.
    Pub,
    /// Publish and receive; measures latency from the intended send time to the receipt and to the
    /// delivery.
    E2e,
    /// Fill a topic, then read it from its beginning while publishing continues.
    Sub,
    /// Fill a topic, then share its messages between the members of a work queue, which acknowledge
    /// each one.
    Queue,
    /// Like `Queue`, with a consumer group that keeps partition order.
    Group,
    /// Publish to a compacted topic with many keys, then look keys up.
    Keys,
    /// One publisher, many subscribers.
    Fanout,
    /// Kill the leader during steady publishing.
    Failover,
    /// Many idle and many slow clients.
    Connections,
    /// Publish, with four subscribers to new messages for each subscriber that reads the topic from
    /// its beginning again and again.
    Mixed,
    /// Steady load for a long time; reports whether memory, files, disk space or latency grow.
    Soak,
    /// Latency and memory of the members of consumer groups.
    Members,
    /// Steady publishing while a follower catches up.
    Recovery,
    /// Latency of a low-rate publisher while producers of another identity run at full speed.
    Fairness,
    /// The rates that publishers and subscribers at full speed get under a quota.
    Quota,
}

impl Mode {
    /// Whether the workload fills its topic before it measures.
    const fn fills(self) -> bool {
        matches!(
            self,
            Self::Sub | Self::Queue | Self::Group | Self::Members | Self::Recovery
        )
    }

    const fn needs_new_topic(self) -> bool {
        matches!(self, Self::Keys | Self::Members | Self::Recovery) || self.needs_neighbor()
    }

    /// Whether the workload needs a second identity: see [`crate::run`].
    #[must_use]
    pub const fn needs_neighbor(self) -> bool {
        matches!(self, Self::Fairness | Self::Quota)
    }

    /// The name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pub => "pub",
            Self::E2e => "e2e",
            Self::Sub => "sub",
            Self::Queue => "queue",
            Self::Group => "group",
            Self::Keys => "keys",
            Self::Fanout => "fanout",
            Self::Failover => "failover",
            Self::Connections => "connections",
            Self::Mixed => "mixed",
            Self::Soak => "soak",
            Self::Members => "members",
            Self::Recovery => "recovery",
            Self::Fairness => "fairness",
            Self::Quota => "quota",
        }
    }
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Params {
    /// The workload.
    pub mode: Mode,
    /// An existing topic; `None` creates a topic and deletes it afterwards.
    pub topic: Option<String>,
    /// Partitions of a created topic.
    pub partitions: u32,
    /// Replicas of a created topic; 0 = the broker's default.
    pub replicas: u32,
    /// Producers; each is a client with its own connection.
    pub producers: u32,
    /// Consumers; each is a client with its own connection. For `connections`: the number of idle
    /// and of slow clients.
    pub consumers: u32,
    /// Load generator processes; they share the producers and consumers.
    pub processes: u32,
    /// Payload bytes of one message, at least 24: the payload contains the message number and the
    /// intended send time.
    pub size_bytes: usize,
    /// Messages per second of all producers together; 0 = closed loop. For `sub`: during reading.
    /// For `fairness`: of the modest publisher. For `quota`: the quota, in messages of
    /// `size_bytes`.
    pub rate: f64,
    /// Measured time.
    pub duration: Duration,
    /// Warm-up time before the measurement.
    pub warmup: Duration,
    /// For workloads that fill the topic: fill it with this many messages, rounded up to a multiple
    /// of the producers; 0 = as many as are published in `duration`.
    pub messages: u64,
    /// Ack level; `None` = the topic's setting.
    pub ack: Option<AckLevel>,
    /// Closed loop: the most unacknowledged messages per producer. For `fanout`: messages that the
    /// slowest subscriber has not received.
    pub in_flight: u64,
    /// How many keys the messages have. The key chooses the partition, and `queue` keeps the
    /// messages of each key in order; 0 = no keys.
    pub keys: u32,
    /// The command line, for the report.
    pub command: String,
}

impl Params {
    /// The defaults of a workload.
    #[must_use]
    pub fn new(mode: Mode) -> Self {
        let (producers, consumers, rate) = match mode {
            Mode::Pub => (1, 0, 0.0),
            Mode::E2e | Mode::Sub | Mode::Soak => (1, 1, 10_000.0),
            Mode::Queue | Mode::Group => (1, 1, 0.0),
            Mode::Keys => (1, 0, 10_000.0),
            Mode::Members => (1, 1_000, 0.0),
            Mode::Recovery => (1, 0, 5_000.0),
            Mode::Fairness => (4, 0, 100.0),
            Mode::Quota => (4, 1, 20_480.0),
            Mode::Fanout => (1, 100, 0.0),
            Mode::Failover => (1, 1, 1_000.0),
            Mode::Connections => (0, 1_000, 0.0),
            Mode::Mixed => (1, 5, 10_000.0),
        };
        Self {
            mode,
            topic: None,
            partitions: 1,
            replicas: 0,
            producers,
            consumers,
            processes: 1,
            size_bytes: 1024,
            rate,
            duration: match mode {
                Mode::Soak => Duration::from_secs(30 * 60),
                _ => Duration::from_secs(30),
            },
            warmup: Duration::from_secs(5),
            messages: 0,
            ack: None,
            in_flight: match mode {
                Mode::Fanout => 4_096,
                _ => 65_536,
            },
            keys: match mode {
                Mode::Keys => 100_000,
                _ => 0,
            },
            command: String::new(),
        }
    }

    /// Checks all ranges.
    ///
    /// # Errors
    /// A parameter is out of range; the error names it and the allowed values.
    pub fn validate(&self) -> Result<(), BenchError> {
        let refuse = |name, problem| Err(BenchError::Parameter { name, problem });
        let publishes = self.mode != Mode::Connections;
        let consumes = !matches!(
            self.mode,
            Mode::Pub | Mode::Keys | Mode::Recovery | Mode::Fairness
        );
        match self {
            p if p.size_bytes < STAMP_BYTES || p.size_bytes > 8 << 20 => {
                refuse("--size", "must be 24B to 8MiB")
            }
            p if publishes && !(1..=1024).contains(&p.producers) => {
                refuse("--producers", "must be 1 to 1,024")
            }
            p if consumes && !(1..=50_000).contains(&p.consumers) => {
                refuse("--consumers", "must be 1 to 50,000")
            }
            p if !(1..=256).contains(&p.processes) => refuse("--processes", "must be 1 to 256"),
            p if p.processes > p.producers.max(p.consumers) => refuse(
                "--processes",
                "must not exceed the number of producers or consumers",
            ),
            p if !(0.0..=50e6).contains(&p.rate) => {
                refuse("--rate", "must be 0 to 50,000,000 messages per second")
            }
            p if matches!(p.mode, Mode::Queue | Mode::Group | Mode::Members) && p.rate > 0.0 => {
                refuse("--rate", "must be 0 for `queue`, `group` and `members`")
            }
            p if p.messages > 0 && !p.mode.fills() => refuse(
                "--messages",
                "needs `sub`, `queue`, `group`, `members` or `recovery`",
            ),
            p if p.messages > 0 && p.topic.is_some() => refuse(
                "--messages",
                "cannot be used with --topic, which is read as it is",
            ),
            p if p.keys > 0
                && !matches!(p.mode, Mode::Pub | Mode::E2e | Mode::Queue | Mode::Keys) =>
            {
                refuse("--keys", "needs `pub`, `e2e`, `queue` or `keys`")
            }
            p if p.keys == 0 && p.mode == Mode::Keys => refuse("--keys", "must be above 0"),
            p if p.mode.needs_new_topic() && p.topic.is_some() => refuse(
                "--topic",
                "cannot be used with `keys`, `members`, `recovery`, `fairness` and `quota`, which need a new topic",
            ),
            p if matches!(p.mode, Mode::Soak | Mode::Recovery) && p.rate == 0.0 => {
                refuse("--rate", "must be above 0 for `soak` and `recovery`")
            }
            p if p.mode.needs_neighbor() && p.rate == 0.0 => {
                refuse("--rate", "must be above 0 for `fairness` and `quota`")
            }
            p if !(1..=10_000_000).contains(&p.in_flight) => {
                refuse("--in-flight", "must be 1 to 10,000,000")
            }
            p if p.duration.is_zero() || p.duration > Duration::from_secs(7 * 86_400) => {
                refuse("--duration", "must be above 0 and at most 7d")
            }
            p if p.warmup > Duration::from_secs(86_400) => refuse("--warmup", "must be at most 1d"),
            _ => Ok(()),
        }
    }

    /// The length of a row of the series: one second, or more in a run of more than two hours.
    pub(crate) fn row(&self) -> Duration {
        const ROWS_MAX: u64 = 7200;
        Duration::from_secs(self.duration.as_secs().div_ceil(ROWS_MAX).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_of_every_workload_are_valid() {
        let modes = [
            Mode::Pub,
            Mode::E2e,
            Mode::Sub,
            Mode::Queue,
            Mode::Group,
            Mode::Keys,
            Mode::Members,
            Mode::Recovery,
            Mode::Fanout,
            Mode::Failover,
            Mode::Connections,
            Mode::Mixed,
            Mode::Soak,
            Mode::Fairness,
            Mode::Quota,
        ];
        for mode in modes {
            Params::new(mode).validate().unwrap();
        }
    }

    #[test]
    fn validation_error_names_the_flag() {
        let params = Params {
            processes: 2,
            ..Params::new(Mode::Pub)
        };
        let refused = params.validate().unwrap_err().to_string();
        assert!(refused.starts_with("--processes: "), "{refused}");
    }

    #[test]
    fn rows_are_longer_in_long_runs() {
        let row = |seconds| {
            let duration = Duration::from_secs(seconds);
            let params = Params {
                duration,
                ..Params::new(Mode::Soak)
            };
            params.row().as_secs()
        };
        assert_eq!((row(1), row(7200), row(86_400)), (1, 1, 12));
    }
}
