//! Rate-limits refusals in a log, so that one client neither fills the disk nor hides the
//! refusals of others.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::audit::AuditedAction;

/// Maximum distinct refusals per principal and period.
const OF_PRINCIPAL_MAX: usize = 10;
/// Maximum refusals per period, over all principals.
const ALL_MAX: usize = 100;

/// Chooses the refusals that are written. No clock: time is an argument.
#[derive(Debug)]
pub(super) struct RefusalSampler {
    period: Duration,
    began: Duration,
    /// By principal, in the period since `began`.
    written: BTreeMap<String, Vec<AuditedAction>>,
    suppressed: u64,
}

impl RefusalSampler {
    pub(super) const fn new(period: Duration) -> Self {
        Self {
            period,
            began: Duration::ZERO,
            written: BTreeMap::new(),
            suppressed: 0,
        }
    }

    /// Whether to write a refusal. If so, returns how many were left out since the last one.
    pub(super) fn sample(
        &mut self,
        now: Duration,
        principal: &str,
        action: &AuditedAction,
    ) -> Option<u64> {
        if now.saturating_sub(self.began) >= self.period {
            self.began = now;
            self.written.clear();
        }
        let own = self.written.get(principal).map_or(&[][..], Vec::as_slice);
        let all: usize = self.written.values().map(Vec::len).sum();
        if own.contains(action) || own.len() >= OF_PRINCIPAL_MAX || all >= ALL_MAX {
            self.suppressed += 1;
            return None;
        }
        self.written
            .entry(principal.to_owned())
            .or_default()
            .push(action.clone());
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{Access, Permission};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn publish(topic: usize) -> AuditedAction {
        let topic = topic.to_string();
        AuditedAction::new("publish", Access::to(Permission::Publish).on(&topic))
    }

    #[test]
    fn one_principal_hides_no_refusal_of_another() {
        let mut sampler = RefusalSampler::new(SECOND);
        let mut sample =
            |principal, topic| sampler.sample(Duration::ZERO, principal, &publish(topic));
        assert_eq!(sample("client/a", 0), Some(0));
        assert_eq!(sample("client/a", 0), None);
        let written = (1..=OF_PRINCIPAL_MAX).filter_map(|topic| sample("client/a", topic));
        assert_eq!(written.count(), OF_PRINCIPAL_MAX - 1);
        assert_eq!(sample("client/b", 0), Some(1));
    }

    #[test]
    fn refusals_beyond_the_limit_are_counted_in_the_next_line() {
        let mut sampler = RefusalSampler::new(SECOND);
        let principals = (0..=ALL_MAX).map(|number| format!("client/{number}"));
        let written =
            principals.filter_map(|name| sampler.sample(Duration::ZERO, &name, &publish(0)));
        assert_eq!(written.count(), ALL_MAX);
        assert_eq!(sampler.sample(SECOND, "client/0", &publish(0)), Some(1));
    }
}
