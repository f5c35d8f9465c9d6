//! The deadline and the measured time of a test with the attribute [`test`](crate::test).
//!
//! The test runs in a thread of its own, and the thread of the test runner measures real time. So
//! the deadline also holds for a test that blocks or pauses tokio's clock, and fails that test
//! only.

use std::fs::OpenOptions;
use std::io::Write;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, panic, thread};

use parking_lot::Mutex;
use quorate_broker::clock::{Clock, SystemClock};
use tokio::runtime::Builder;
use tokio::sync::oneshot;

/// Far longer than any test takes on a busy machine, because its only purpose is to end a test that
/// hangs.
const DEADLINE: Duration = Duration::from_secs(600);
/// Changes the deadline: higher for the long versions of tests, lower to find a hang sooner.
const DEADLINE_VARIABLE: &str = "TEST_DEADLINE_SECONDS";
/// The time that a cancelled test gets to kill its brokers and print their logs.
const CLEANUP_TIME: Duration = Duration::from_secs(20);
/// Names a file to which each test appends its seconds and its name.
const TIMES_VARIABLE: &str = "TEST_TIMES_FILE";

/// Held by a test that takes all the CPU time it can get. Several of them at once would starve the
/// brokers of the other tests. The wait does not count towards the deadline.
pub static FULL_LOAD: Mutex<()> = Mutex::new(());

/// Runs a test that is no future. If it hangs, its thread stays until the process ends.
pub fn run_blocking(test: fn()) {
    supervise(deadline(), Duration::ZERO, move |_| test());
}

/// Runs a test on a runtime with one thread. If it hangs, its future is dropped.
pub fn run_async<F: Future<Output = ()> + 'static>(
    test: fn() -> F,
    configure: fn(&mut Builder) -> &mut Builder,
) {
    supervise(deadline(), CLEANUP_TIME, move |expired| {
        let runtime = configure(Builder::new_current_thread().enable_all()).build();
        runtime
            .unwrap()
            .block_on(cancel_at(expired, Box::pin(test())));
    });
}

/// Panics before it drops the test, because the test's values report their state only during a
/// panic.
async fn cancel_at(expired: oneshot::Receiver<()>, mut test: impl Future<Output = ()> + Unpin) {
    tokio::select! {
        biased;
        _ = expired => panic!("the test is cancelled at its deadline"),
        () = &mut test => {}
    }
}

fn deadline() -> Duration {
    env::var(DEADLINE_VARIABLE).map_or(DEADLINE, |seconds| {
        Duration::from_secs(seconds.parse().expect(DEADLINE_VARIABLE))
    })
}

/// The receiver that `test` gets is closed at the deadline.
fn supervise(
    deadline: Duration,
    cleanup_time: Duration,
    test: impl FnOnce(oneshot::Receiver<()>) + Send + 'static,
) {
    // The 1,024 of a login shell are too few for all brokers in the process of a test target.
    quorate_net::platform::raise_open_files().expect("the limit of open files");
    // The test runner names each thread after its test.
    let name = thread::current().name().unwrap_or("a test").to_owned();
    let clock = SystemClock::new();
    let (in_time, expired) = oneshot::channel();
    let (running, ended) = mpsc::sync_channel::<()>(0);
    let worker = thread::Builder::new().name(name.clone()).spawn(move || {
        let _running = running;
        test(expired);
    });
    let worker = worker.expect("a thread for the test");
    if ended.recv_timeout(deadline) == Err(RecvTimeoutError::Timeout) {
        drop(in_time);
        let state = match ended.recv_timeout(cleanup_time) {
            Err(RecvTimeoutError::Timeout) => "its thread is blocked",
            _ => "it was cancelled",
        };
        panic!("{name} did not end within {deadline:?}; {state}");
    }
    record_time(&name, clock.monotonic());
    if let Err(failure) = worker.join() {
        panic::resume_unwind(failure);
    }
}

/// Appends the time of a test to the file that `TEST_TIMES_FILE` names, if it is set.
pub fn record_time(name: &str, time: Duration) {
    let Some(path) = env::var_os(TIMES_VARIABLE) else {
        return;
    };
    // One write, so that the lines of parallel tests do not mix.
    let line = format!("{:.1}\t{name}\n", time.as_secs_f64());
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .and_then(|mut file| file.write_all(line.as_bytes()))
        .expect(TIMES_VARIABLE);
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(10);

    #[test]
    #[should_panic(expected = "blocked_test_fails_with_its_name did not end within 10ms")]
    fn blocked_test_fails_with_its_name() {
        let (_kept, never) = mpsc::sync_channel::<()>(0);
        supervise(SHORT, Duration::ZERO, move |_| {
            assert!(never.recv().is_err())
        });
    }

    #[test]
    #[should_panic(expected = "it was cancelled")]
    fn test_with_a_paused_clock_is_cancelled() {
        supervise(SHORT, DEADLINE, |expired| {
            let mut runtime = Builder::new_current_thread();
            let runtime = runtime.enable_time().start_paused(true).build().unwrap();
            let endless = async {
                loop {
                    tokio::time::sleep(DEADLINE).await;
                }
            };
            runtime.block_on(cancel_at(expired, Box::pin(endless)));
        });
    }

    #[test]
    #[should_panic(expected = "the reason of the test")]
    fn failure_of_a_test_is_passed_on() {
        async fn failing() {
            tokio::task::yield_now().await;
            panic!("the reason of the test");
        }
        run_async(failing, |runtime| runtime);
    }
}
