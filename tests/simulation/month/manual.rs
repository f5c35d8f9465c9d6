//! The numbers that the manual promises. The month takes its limits from here and never from the
//! product, whose mistakes would otherwise move the limits too.

use std::time::Duration;

/// `docs/guides/groups.md`, "Retries": "A failed record is delivered again after one second. That
/// pause, the backoff, doubles with each failure, up to a minute."
pub(super) const FIRST_BACKOFF: Duration = Duration::from_secs(1);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// `docs/guides/work-queues.md`, "Retries and new jobs": "Time without retries is saved, up to two
/// minutes. For so long, a burst of bad jobs can keep new ones waiting."
pub(super) const SAVED_TIME_MAX: Duration = Duration::from_secs(120);
/// G6, "Failing records": retries "take at most about half while others wait".
pub(super) const RETRY_PARTS: u32 = 2;
/// G6, "The share of retries": "The half is an average. In their turn, bad jobs can occupy all
/// handlers, or a whole batch, for one attempt each." A batch of 50 s at the end of a measurement
/// of 300 s, for which retries have not yielded yet, makes that 58 %.
pub(super) const RETRY_PERCENT_MAX: u64 = 60;
/// G6, "The share of retries": a first retry does not wait for the turn of bad jobs, "as long as
/// first retries take less than a quarter of the time".
pub(super) const FIRST_RETRY_PARTS: u32 = 4;
/// G6, "The share of retries": retries yield "for at most ten minutes".
pub(super) const YIELD_TIME_MAX: Duration = Duration::from_secs(600);

/// G6, "Outages": "work is back at its full rate at most two minutes after the outage".
pub(super) const OUTAGE_RECOVERY: Duration = Duration::from_secs(120);
/// F2, "Work queues after a failover": "When the broker of their gateway is killed, the backlog
/// continues within about 2 s."
pub(super) const GATEWAY_FAILOVER: Duration = Duration::from_secs(2);

/// `docs/guides/work-queues.md`, "How a work queue shares jobs": "A member prefetches about as many
/// jobs as it handles in 200 ms".
pub(super) const PREFETCHED_TIME: Duration = Duration::from_millis(200);
/// `docs/clients/node.md`, "Run a worker": "A fast worker receives jobs ahead, as many as it
/// handles in 50 ms, and gives back those that have not started after 250 ms." For other workers,
/// the gateway keeps as many (`docs/clients/websocket.md`).
pub(super) const AHEAD_TIME: Duration = Duration::from_millis(50);
pub(super) const AHEAD_WAIT_MAX: Duration = Duration::from_millis(250);

/// `gateway/openapi.json`: the defaults of `max` and `hold_ms` in `take`.
pub(super) const TAKEN_MAX: u32 = 10;
pub(super) const HOLD: Duration = Duration::from_secs(60);
/// `docs/reference/client-options.md`: `group.session_timeout_ms`. It is also the `lease_ms` of a
/// WebSocket's worker.
pub(super) const SESSION: Duration = Duration::from_secs(10);

/// The wait of a record that has failed so often.
pub(super) fn backoff(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    FIRST_BACKOFF.saturating_mul(factor).min(BACKOFF_MAX)
}
