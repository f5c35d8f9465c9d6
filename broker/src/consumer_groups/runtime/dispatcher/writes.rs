//! Writes changes of a group's position to the log, and logs parked records and reached limits.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::ErrorCode;
use tokio::task::JoinError;

use crate::consumer_groups::log::positions;
use crate::consumer_groups::log::settled_records::SettledRecords;
use crate::consumer_groups::runtime::dispatcher::{Dispatcher, Written};
use crate::consumer_groups::strategy::events::{Ownership, PartitionKey};
use crate::partition::Partition;
use crate::partition::cursors::CursorChange;

/// Minimum time between two identical warnings about a group.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Backoff after a partition has refused a position because of a limit or a fence.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

impl Dispatcher {
    pub(super) fn write(&mut self, key: PartitionKey, mut changes: Vec<CursorChange>) {
        // The partition may have left this broker. The next refresh then answers its requests.
        let Some((partition, term)) = self.partition(key).zip(self.strategy.term(key)) else {
            return;
        };

        let log_start = *partition.log_start().borrow();
        // This write may erase the last trace of removed records.
        self.groups.count_removed(&partition, &self.group);
        self.strategy.forget_parked(key, log_start);
        self.drop_late_failures(&partition, &mut changes);
        self.log_failures(&partition, &changes);
        self.groups.note_sessions(&partition, term, &changes);

        let group = Arc::clone(&self.group);
        let parts = &self.groups.shared.parts;
        let settled = SettledRecords::before(&parts.metrics, &partition, &group, &changes);
        let failed = changes
            .iter()
            .filter(|change| matches!(change, CursorChange::Fail { attempts: 1.., .. }));
        let failed = failed.count() as u64;
        let topic = partition.spec().name.as_str();
        let failures = (failed > 0).then(|| parts.metrics.group_failures(&group.name, topic));
        let now_us = parts.clock.now_micros();

        self.writes.spawn(async move {
            let result = positions::write(&partition, &group, changes, log_start, now_us).await;
            if let (Ok(()), Some(failures)) = (result, failures) {
                failures.attempts.add(failed);
            }
            match (result, settled) {
                (Ok(()), Some(settled)) => settled.count(&partition, &group),
                (Err(ErrorCode::QUOTA_EXCEEDED | ErrorCode::READ_ONLY_TOPIC), _) => {
                    tokio::time::sleep(REFUSED_PAUSE).await
                }
                _ => {}
            }
            Written {
                partition: key,
                term,
                result,
                ownership: Ownership::of(partition.cursors().read().get(group.id)),
            }
        });
    }

    fn log_failures(&mut self, partition: &Partition, changes: &[CursorChange]) {
        let spec = partition.spec();
        let mut has_failures = false;
        for change in changes {
            match change {
                CursorChange::Fail {
                    offset,
                    attempts,
                    parked: true,
                    ..
                } => {
                    // The reason is not logged, because it may quote the record.
                    if let Some(suppressed) = self.parked_lines.sample(self.now()) {
                        let group = &self.group.name;
                        let partition = spec.label();
                        let suppressed = (suppressed > 0).then_some(suppressed);
                        tracing::warn!(group, partition, %offset, attempts, suppressed, "record parked");
                    }
                }
                CursorChange::Fail { .. }
                | CursorChange::Lease { .. }
                | CursorChange::Deliver { .. }
                | CursorChange::Retry { .. } => has_failures = true,
                _ => {}
            }
        }
        let cursors = has_failures.then(|| partition.cursors().read());
        if cursors.is_some_and(|all| all.is_full_of_failures(self.group.id)) {
            let what = "too many failed or leased records; the next leader will not know the attempts and times of further ones";
            self.warn((spec.topic, spec.partition), what);
        }
    }

    /// Logs that a limit was reached.
    pub(super) fn warn(&mut self, key: PartitionKey, what: &'static str) {
        let now = self.now();
        let next = self.warnings.entry(what).or_default();
        if now >= *next {
            *next = now + WARNING_INTERVAL;
            let partition = self.partition(key).map(|known| known.spec().label());
            tracing::warn!(group = self.group.name, partition, "{what}");
        }
    }

    /// Handles all writes that have ended. A refresh visits all partitions of the group, so they
    /// share one.
    pub(super) fn handle_written(&mut self, first: Result<Written, JoinError>) {
        let mut is_outdated = false;
        let ended = std::iter::from_fn(|| self.writes.try_join_next());
        let ended: Vec<_> = [first].into_iter().chain(ended).collect();
        for written in ended {
            let Written {
                partition,
                term,
                result,
                ownership,
            } = match written {
                Ok(written) => written,
                // The partition would wait for this write forever. Instead, the members lose their
                // streams and join a new dispatcher.
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down.
                Err(_) => continue,
            };
            let now = self.now();
            if let Err(code) = result {
                let group = &self.group.name;
                let code = code.name();
                let partition = self.partition(partition).map(|known| known.spec().label());
                tracing::debug!(
                    group,
                    partition,
                    code,
                    "could not store the position of a consumer group; will retry"
                );
            }
            is_outdated |= self
                .strategy
                .written(now, partition, term, result, ownership);
        }
        if is_outdated {
            self.refresh();
        }
    }
}
