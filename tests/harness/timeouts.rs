//! Waits for futures and conditions with a timeout, so that tests need no sleeps.

use std::future::IntoFuture;
use std::time::Duration;

/// Far longer than any wait in a passing test.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Interval between checks of a condition.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Awaits a future, and panics after 40 seconds.
pub async fn within<F: IntoFuture>(future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future.into_future())
        .await
        .expect("the future resolves in time")
}

/// Calls `check` repeatedly until it returns a value, and panics after 40 seconds. `what` names the
/// condition.
pub async fn eventually<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    let checking = async {
        loop {
            ticks.tick().await;
            if let Some(answer) = check().await {
                return answer;
            }
        }
    };
    match tokio::time::timeout(TIMEOUT, checking).await {
        Ok(answer) => answer,
        Err(_) => panic!("not within {TIMEOUT:?}: {what}"),
    }
}
