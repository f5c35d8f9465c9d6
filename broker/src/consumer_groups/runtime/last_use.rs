//! When each consumer group was last used.
//!
//! Every member talks to every broker, so each broker knows the time while it runs. The metadata
//! has it for after a restart, with a lower resolution.

use std::time::Duration;

use quorate_protocol::{Bounded, ConsumerGroupId, GroupList, GroupUses};

use crate::consumer_groups::runtime::service::ConsumerGroups;

/// How often new uses are looked for.
const INTERVAL: Duration = Duration::from_secs(10);
/// How far the stored time of a group may be behind.
const RESOLUTION_US: u64 = 3_600 * 1_000_000;

impl ConsumerGroups {
    pub(super) fn note_use(&self, group: ConsumerGroupId) {
        let now_us = self.shared.parts.clock.now_micros();
        self.shared.last_uses.lock().insert(group, now_us);
    }

    /// When the groups of a list were last used.
    pub(crate) fn last_uses(&self, list: &GroupList) -> GroupUses {
        let metadata = &self.shared.parts.metadata;
        let topology = metadata.topology();
        let times = list.groups.iter().map(|listed| {
            let group = topology.consumer_group(listed.name.as_str())?.id;
            let seen = self.shared.last_uses.lock().get(&group).copied();
            seen.max(metadata.last_use_of(group))
        });
        GroupUses {
            last_us: Bounded::clipped(times),
        }
    }

    /// Stores new uses in the metadata, and forgets deleted groups. Never returns.
    pub(in crate::consumer_groups) async fn store_uses(self) {
        let parts = &self.shared.parts;
        loop {
            tokio::time::sleep(parts.clock.interval(INTERVAL)).await;
            let topology = parts.metadata.topology();
            let now_us = parts.clock.now_micros();
            let mut uses = {
                let mut seen = self.shared.last_uses.lock();
                seen.retain(|group, _| topology.has_consumer_group(*group));
                Vec::from_iter(seen.iter().map(|(group, used_us)| (*group, *used_us)))
            };
            uses.retain(|(group, used_us)| {
                is_news(*used_us, parts.metadata.last_use_of(*group), now_us)
            });
            if let Err(error) = parts.metadata.store_group_uses(&uses).await {
                tracing::debug!(%error, "could not store the last use of consumer groups; will retry");
            }
        }
    }
}

/// Whether a use has to be stored. A time far in the future came from a wrong clock.
fn is_news(used_us: u64, stored_us: Option<u64>, now_us: u64) -> bool {
    let is_past = |time_us: u64| time_us.saturating_sub(now_us) <= RESOLUTION_US;
    let stored_us = stored_us.filter(|stored_us| is_past(*stored_us));
    is_past(used_us)
        && stored_us.is_none_or(|stored_us| used_us.saturating_sub(stored_us) > RESOLUTION_US)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn use_is_stored_once_an_hour_and_replaces_a_wrong_time() {
        const HOUR: u64 = RESOLUTION_US;
        let now = 9 * HOUR;
        assert!(is_news(HOUR, None, now));
        assert!(!is_news(now, Some(now - HOUR), now));
        assert!(is_news(now, Some(now - HOUR - 1), now));
        assert!(!is_news(HOUR, Some(now + HOUR), now));
        assert!(is_news(HOUR, Some(now + HOUR + 1), now));
        assert!(!is_news(now + HOUR + 1, None, now));
    }
}
