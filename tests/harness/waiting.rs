//! Waits for conditions, so that tests need no sleeps. Only the deadline of the test ends a wait.

use std::time::Duration;

/// The timeout for a call that must not time out: longer than the deadline of a test.
pub const PATIENCE: Duration = Duration::from_secs(3_600);
/// Short, because most conditions hold almost at once.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Limits how late a test notices a condition.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Calls `check` repeatedly until it returns a value. `what` names the condition, and is printed if
/// the test fails meanwhile.
///
/// A pause follows each check, however long that took. It grows from 10 to 200 ms, so a state that
/// lasts less can be missed.
pub async fn eventually<T>(what: &str, check: impl AsyncFnMut() -> Option<T>) -> T {
    repeat(PAUSE_MIN, longer, what, check).await
}

/// As [`eventually`] with a fixed pause: a short one for a state that soon ends, or a long one for
/// a check that disturbs what it waits for.
pub async fn eventually_every<T>(
    pause: Duration,
    what: &str,
    check: impl AsyncFnMut() -> Option<T>,
) -> T {
    repeat(pause, std::convert::identity, what, check).await
}

async fn repeat<T>(
    mut pause: Duration,
    next_pause: fn(Duration) -> Duration,
    what: &str,
    mut check: impl AsyncFnMut() -> Option<T>,
) -> T {
    let _condition = Condition(what);
    loop {
        if let Some(answer) = check().await {
            return answer;
        }
        tokio::time::sleep(pause).await;
        pause = next_pause(pause);
    }
}

/// As [`eventually`], for a test that is not `async`. Blocks the thread.
#[expect(clippy::disallowed_methods, reason = "the pause between two checks")]
pub fn eventually_blocking<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let _condition = Condition(what);
    let mut pause = PAUSE_MIN;
    loop {
        if let Some(answer) = check() {
            return answer;
        }
        std::thread::sleep(pause);
        pause = longer(pause);
    }
}

fn longer(pause: Duration) -> Duration {
    (pause * 2).min(PAUSE_MAX)
}

struct Condition<'a>(&'a str);

impl Drop for Condition<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("The test was waiting for: {}", self.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    #[expect(clippy::disallowed_methods, reason = "the clock is paused")]
    async fn growing_pause_follows_each_slow_check() {
        let mut pauses_ms = Vec::new();
        let mut checked = tokio::time::Instant::now();
        eventually("eight checks", async || {
            pauses_ms.push(checked.elapsed().as_millis());
            tokio::time::sleep(Duration::from_secs(1)).await;
            checked = tokio::time::Instant::now();
            (pauses_ms.len() == 8).then_some(())
        })
        .await;
        assert_eq!(pauses_ms, [0, 10, 20, 40, 80, 160, 200, 200]);
    }
}
