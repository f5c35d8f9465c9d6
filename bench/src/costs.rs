//! What a message costs the brokers: flushes, datagrams, disk writes and CPU time.

use serde::Serialize;

use crate::schema::Spread;

/// What the brokers did during the measured time. A figure that could not be read is `None`.
#[derive(Clone, Debug, Serialize)]
pub struct Costs {
    /// Flushes per second of all brokers together.
    pub flushes_per_s: Option<f64>,
    /// The same per acked message.
    pub flushes_per_message: Option<f64>,
    /// UDP datagrams that this machine sent per acked message.
    pub datagrams_per_message: Option<f64>,
    /// Bytes written to the device of the brokers' data, per acked payload byte and replica.
    pub disk_bytes_per_byte: Option<f64>,
    /// CPU time of the brokers per acked message, summed over the threads that exist at the end of
    /// the measured time; null if a broker runs on another machine.
    pub cpu_us_per_message: Option<f64>,
    /// CPU time of the busiest thread of any broker per acked message; null in the same case.
    pub busiest_thread_us_per_message: Option<f64>,
    /// Running time of the busiest task in a pool of threads of any broker per acked message. It
    /// includes waits for a core, and is 0 for brokers without pools.
    pub busiest_task_us_per_message: Option<f64>,
    /// The threads of the brokers that used CPU time, the busiest first.
    pub threads: Vec<ThreadUsage>,
}

/// The CPU time of one thread of a broker.
#[derive(Clone, Debug, Serialize)]
pub struct ThreadUsage {
    /// The name of the broker.
    pub process: String,
    /// The name of the thread.
    pub name: String,
    /// CPU seconds per second; 1 is a whole core.
    pub cores: f64,
}

/// The same per second, before the number of messages is known.
#[derive(Debug)]
pub(crate) struct Activity {
    pub(crate) flushes_per_s: Option<f64>,
    pub(crate) datagrams_per_s: Option<f64>,
    /// Written bytes, divided by the replicas and the size of a payload.
    pub(crate) disk_payloads_per_s: Option<f64>,
    pub(crate) busiest_task_us_per_s: Option<f64>,
    pub(crate) threads: Vec<ThreadUsage>,
    /// Whether `threads` covers every broker.
    pub(crate) has_all_threads: bool,
}

impl Activity {
    pub(crate) fn costs(mut self, msgs_per_s: f64) -> Costs {
        let each = |per_s: Option<f64>| Some(per_s? / msgs_per_s).filter(|cost| cost.is_finite());
        self.threads
            .sort_by(|left, right| right.cores.total_cmp(&left.cores));
        let threads = self.threads.iter().filter(|_| self.has_all_threads);
        let micros = || threads.clone().map(|thread| thread.cores * 1e6);
        Costs {
            flushes_per_s: self.flushes_per_s,
            flushes_per_message: each(self.flushes_per_s),
            datagrams_per_message: each(self.datagrams_per_s),
            disk_bytes_per_byte: each(self.disk_payloads_per_s),
            cpu_us_per_message: each(micros().reduce(|sum, time| sum + time)),
            busiest_thread_us_per_message: each(micros().next()),
            busiest_task_us_per_message: each(self.busiest_task_us_per_s),
            threads: self.threads,
        }
    }
}

/// The range of each figure that all runs have.
pub(crate) fn spreads(runs: &[Option<&Costs>]) -> Vec<Spread> {
    let spread = |name, figure: fn(&Costs) -> Option<f64>| {
        let values: Option<_> = runs.iter().map(|costs| figure((*costs)?)).collect();
        Spread::of(name, values?)
    };
    let spreads = [
        spread("costs.flushes_per_s", |costs| costs.flushes_per_s),
        spread("costs.flushes_per_message", |costs| {
            costs.flushes_per_message
        }),
        spread("costs.datagrams_per_message", |costs| {
            costs.datagrams_per_message
        }),
        spread("costs.disk_bytes_per_byte", |costs| {
            costs.disk_bytes_per_byte
        }),
        spread("costs.cpu_us_per_message", |costs| costs.cpu_us_per_message),
        spread("costs.busiest_thread_us_per_message", |costs| {
            costs.busiest_thread_us_per_message
        }),
        spread("costs.busiest_task_us_per_message", |costs| {
            costs.busiest_task_us_per_message.filter(|time| *time > 0.0)
        }),
    ];
    spreads.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn activity() -> Activity {
        let thread = |cores| ThreadUsage {
            process: "broker-1".to_owned(),
            name: "net".to_owned(),
            cores,
        };
        Activity {
            flushes_per_s: Some(500.0),
            datagrams_per_s: None,
            disk_payloads_per_s: Some(1_500.0),
            busiest_task_us_per_s: Some(600_000.0),
            threads: vec![thread(0.25), thread(0.5)],
            has_all_threads: true,
        }
    }

    #[test]
    fn costs_are_divided_by_the_rate_of_messages() {
        let costs = activity().costs(1_000.0);
        assert_eq!(costs.flushes_per_message, Some(0.5));
        assert_eq!(costs.datagrams_per_message, None);
        assert_eq!(costs.disk_bytes_per_byte, Some(1.5));
        assert_eq!(costs.cpu_us_per_message, Some(750.0));
        assert_eq!(costs.busiest_thread_us_per_message, Some(500.0));
        assert_eq!(costs.busiest_task_us_per_message, Some(600.0));
        assert_eq!(activity().costs(0.0).flushes_per_message, None);
    }

    #[test]
    fn cpu_time_is_unknown_when_a_broker_runs_elsewhere() {
        let activity = Activity {
            has_all_threads: false,
            ..activity()
        };

        let costs = activity.costs(1_000.0);

        assert_eq!(costs.cpu_us_per_message, None);
        assert_eq!(costs.busiest_thread_us_per_message, None);
        assert_eq!(costs.threads.len(), 2);
    }
}
