//! Reports when the CPU limits the broker: the thread with sessions and Raft, the threads of the
//! gateway, or one task in a pool of threads.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::sync::watch;

use crate::clock::Clock;
use crate::metadata::LocalStatus;
use crate::metrics::{BusiestTask, Metrics};

/// Time between two samples.
const INTERVAL: Duration = Duration::from_secs(5);
/// The share of a core above which a thread or a task counts as busy.
const BUSY_SHARE: f64 = 0.85;
/// So many busy samples in a row raise the alarm.
const BUSY_SAMPLES: u32 = 6;

/// Runs on the thread that it measures. Ends at once if the clock does not measure CPU time.
pub(crate) async fn watch_thread_load(
    clock: Arc<dyn Clock>,
    local_status: Arc<watch::Sender<LocalStatus>>,
    metrics: Arc<Metrics>,
) {
    let sample = || {
        Some((
            thread::current().id(),
            clock.monotonic(),
            clock.thread_cpu()?,
        ))
    };
    let pools =
        ["client", "peer", "gateway"].map(|pool| metrics.busiest_task_seconds.of("pool", pool));

    let mut busy_samples = 0_u32;
    while let Some((thread, began, cpu_before)) = sample() {
        tokio::time::sleep(INTERVAL).await;
        let tasks = pools.iter().map(BusiestTask::end_period);
        let task_time = tasks.fold(Duration::ZERO, Duration::max);
        // A runtime with several threads may have moved this task.
        let Some((_, ended, cpu)) = sample().filter(|(now, ..)| *now == thread) else {
            continue;
        };

        let elapsed = ended.saturating_sub(began).max(INTERVAL);
        let main_share = cpu.saturating_sub(cpu_before).div_duration_f64(elapsed);
        metrics.main_thread_busy_ratio.set(main_share);
        let share = main_share
            .max(task_time.div_duration_f64(elapsed))
            .max(metrics.gateway_busy_ratio.get());

        busy_samples = if share > BUSY_SHARE {
            busy_samples.saturating_add(1)
        } else {
            0
        };
        let busy = busy_samples >= BUSY_SAMPLES;
        local_status
            .send_if_modified(|status| std::mem::replace(&mut status.thread_busy, busy) != busy);
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::metrics::busiest_task::TaskTime;

    /// A thread that has used so much CPU time.
    #[derive(Debug, Default)]
    struct Used(Mutex<Duration>);

    impl Clock for Used {
        fn now_micros(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }

        fn thread_cpu(&self) -> Option<Duration> {
            Some(*self.0.lock())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn alarm_needs_a_thread_that_stays_busy() {
        assert_alarm_follows(|clock, _, busy| *clock.0.lock() += busy).await;
    }

    #[tokio::test(start_paused = true)]
    async fn busy_task_in_any_pool_raises_the_alarm() {
        for pool in ["client", "peer", "gateway"] {
            assert_alarm_follows(|_, metrics, busy| {
                let busiest = metrics.busiest_task_seconds.of("pool", pool);
                busiest.add(&mut TaskTime::default(), busy);
            })
            .await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn busy_gateway_raises_the_alarm() {
        assert_alarm_follows(|_, metrics, busy| {
            metrics
                .gateway_busy_ratio
                .set(busy.div_duration_f64(INTERVAL));
        })
        .await;
    }

    /// `work` gets the busy time of each interval.
    async fn assert_alarm_follows(work: impl Fn(&Used, &Metrics, Duration)) {
        let metrics = Arc::<Metrics>::default();
        let clock = Arc::new(Used::default());
        let status = Arc::new(watch::Sender::default());
        let watching = watch_thread_load(clock.clone(), Arc::clone(&status), Arc::clone(&metrics));
        let load = async {
            tokio::time::sleep(INTERVAL / 2).await;
            let mut alarms = Vec::new();
            for percent in [86, 86, 86, 86, 86, 84, 86, 86, 86, 86, 86, 86, 84] {
                work(&clock, &metrics, INTERVAL * percent / 100);
                tokio::time::sleep(INTERVAL).await;
                alarms.push(status.borrow().thread_busy);
            }
            alarms
        };
        let alarms = tokio::select! {
            () = watching => unreachable!(),
            alarms = load => alarms,
        };
        assert_eq!(alarms, [[false; 11].as_slice(), &[true, false]].concat());
    }
}
