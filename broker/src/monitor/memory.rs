//! Watches the account of memory: raises the alarm `memory_full` for lasting refusals.

mod stored;

use std::sync::Arc;
use std::time::Duration;

use quorate_net::memory::{MemoryAccount, Purpose, REVIEW_INTERVAL};

use crate::alarms::{AlarmKind, OwnState};
use crate::session::Service;

/// Refusals raise the alarm when they go on for more samples than this. So many samples without one
/// end it.
const SAMPLES: u32 = 10;
/// A request that has waited for this long raises the alarm too.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The refusals of one purpose.
#[derive(Clone, Copy, Debug, Default)]
struct RefusalSeries {
    count: u64,
    /// The samples since the first refusal of the series and since its last one.
    ages: Option<(u32, u32)>,
}

impl RefusalSeries {
    /// Takes a sample of the counter, and returns whether the refusals last.
    fn sample(&mut self, count: u64) -> bool {
        let has_refused = std::mem::replace(&mut self.count, count) < count;
        self.ages = match self.ages {
            None => has_refused.then_some((0, 0)),
            Some((first, _)) if has_refused => Some((first.saturating_add(1), 0)),
            Some((first, last)) => Some((first.saturating_add(1), last + 1)),
        };
        self.ages = self.ages.filter(|(_, last)| *last < SAMPLES);
        self.ages
            .is_some_and(|(first, last)| first - last >= SAMPLES)
    }
}

/// Never returns.
pub(crate) async fn watch_memory(service: Arc<Service>, own_state: Arc<OwnState>) {
    let account = service.memory();
    let mut series = Purpose::ALL.map(|purpose| (purpose, RefusalSeries::default()));
    loop {
        tokio::time::sleep(REVIEW_INTERVAL).await;
        account.review();

        let mut lasting = Vec::new();
        for (purpose, series) in &mut series {
            if series.sample(account.refusals(*purpose))
                || account.longest_wait(*purpose) >= WAIT_MAX
            {
                lasting.push(purpose.name());
            }
        }

        let text = (!lasting.is_empty()).then(|| alarm_text(account, &lasting));
        if !lasting.is_empty() && !own_state.has_alarm(AlarmKind::MemoryFull) {
            tracing::warn!(pools = ?lasting, "clients wait or are refused for lack of memory");
        }
        let text = text.or_else(|| stored::stored_alarm(account));
        own_state.set_alarm(AlarmKind::MemoryFull, text);
    }
}

fn alarm_text(account: &MemoryAccount, purposes: &[&str]) -> String {
    format!(
        "clients wait or are refused for lack of memory for {}, in an account of {} MiB: give the broker more memory, add brokers, or lower the load",
        purposes.join(", "),
        account.total() >> 20,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The samples with an alarm, if there are refusals at these.
    fn alarms(refusals: &[u32]) -> Vec<u32> {
        let mut series = RefusalSeries::default();
        let count = |now| refusals.iter().filter(|at| **at <= now).count() as u64;
        (0..40).filter(|now| series.sample(count(*now))).collect()
    }

    #[test]
    fn alarm_needs_refusals_that_last() {
        assert_eq!(alarms(&[0, 1, 5, 9]), [0; 0]);
        assert_eq!(alarms(&[0, 11, 22]), [0; 0]);
        assert_eq!(alarms(&[0, 5, 10]), Vec::from_iter(10..20));
    }
}
