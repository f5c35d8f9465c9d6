//! Handles administrators' requests about the balancer: its report, its settings, cordons, pins and
//! cancelled moves.

use std::ops::RangeInclusive;

use quorate_protocol::{
    BalanceReport, BalanceSettings, ChangeBalancing, ClusterChange, ClusterChangeKind,
    ClusterChanged, ShowBalance, Text,
};

use crate::metadata::balancer::command::BalanceCommand;
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::reconciler::change::partition_named;
use crate::metadata::state::command::Command;
use crate::metadata::state::topology::Topology;

/// From a second to 30 days. A broker that is down for less than a second has not even been
/// noticed.
const TIMES_MS: RangeInclusive<u64> = 1_000..=30 * 24 * 3_600_000;
/// At lower rates a snapshot would time out between two chunks.
const RATE_MIN: u64 = 1 << 20;

impl Metadata {
    /// What the balancer sees and does.
    ///
    /// # Errors
    /// The feature level is too low, or the metadata has no leader.
    pub async fn balance(&self, request: ShowBalance) -> Result<BalanceReport, MetadataError> {
        self.shared.balancer.report(request).await
    }

    /// Changes settings of the balancer, and returns all of them.
    ///
    /// # Errors
    /// A value is not valid, the feature level is too low, or the change was not committed.
    pub async fn change_balancing(
        &self,
        change: &ChangeBalancing,
    ) -> Result<BalanceSettings, MetadataError> {
        check_settings(change, &self.topology()).map_err(MetadataError::invalid)?;
        self.propose_and_apply(Command::Balance(BalanceCommand::Set(change.clone())))
            .await?;
        Ok(self.topology().balancing.settings.clone())
    }

    /// Makes a change that concerns the balancer. `None` for the other kinds.
    pub(in crate::metadata) async fn steer_balancer(
        &self,
        change: &ClusterChange,
    ) -> Result<Option<ClusterChanged>, MetadataError> {
        let Some((command, effect, otherwise)) = command_of(change, &self.topology())? else {
            return Ok(None);
        };
        // The answer depends on the state, which an earlier command through another broker may have
        // changed.
        self.shared.proposer.catch_up().await?;
        let command = Command::Balance(command);
        let (before, after) = self.shared.context.simulate(command.clone())?;
        let changed = before.epoch != after.epoch;
        if changed && !change.dry_run {
            self.propose_and_apply(command).await?;
        }
        let detail = Text::clipped(if changed { &effect } else { &otherwise });
        Ok(Some(ClusterChanged { changed, detail }))
    }
}

/// The command, the text for its effect, and that for the case that it has none.
fn command_of(
    change: &ClusterChange,
    topology: &Topology,
) -> Result<Option<(BalanceCommand, String, String)>, MetadataError> {
    let id = change.broker;
    let label = format!("{}/{}", change.topic, change.partition);
    Ok(Some(match change.kind {
        ClusterChangeKind::CORDON => (
            BalanceCommand::Cordon { id, cordoned: true },
            format!("broker {id} keeps its replicas and gets no new ones"),
            format!("broker {id} is cordoned"),
        ),
        ClusterChangeKind::UNCORDON => (
            BalanceCommand::Cordon {
                id,
                cordoned: false,
            },
            format!("broker {id} may get new replicas again"),
            format!("broker {id} is not cordoned"),
        ),
        ClusterChangeKind::CANCEL_MOVE => (
            BalanceCommand::Cancel(partition_named(change, topology)?),
            format!(
                "{label} keeps its present replicas, and is pinned until `quorate cluster move --unpin`"
            ),
            format!("{label} has no move to cancel"),
        ),
        ClusterChangeKind::UNPIN => (
            BalanceCommand::Unpin(partition_named(change, topology)?),
            format!("the balancer may move {label} again"),
            format!("{label} is not pinned"),
        ),
        _ => return Ok(None),
    }))
}

fn check_settings(change: &ChangeBalancing, topology: &Topology) -> Result<(), String> {
    let times = [
        (
            "replace_after",
            change.replace_after_ms.filter(|ms| *ms > 0),
        ),
        ("settle", change.settle_ms),
    ];
    for (name, ms) in times {
        if ms.is_some_and(|ms| !TIMES_MS.contains(&ms)) {
            return Err(format!(
                "{name} is out of range: choose a time from 1s to 30d"
            ));
        }
    }
    if change
        .rate
        .is_some_and(|rate| (1..RATE_MIN).contains(&rate))
    {
        return Err(
            "the lowest rate is 1MiB: name a unit, as in rate=50MiB, or use rate=none".to_owned(),
        );
    }
    let is_known = |zone: &str| {
        !zone.is_empty()
            && topology
                .brokers
                .keys()
                .any(|id| topology.zone_of(*id) == zone)
    };
    match change
        .leader_zones
        .iter()
        .flatten()
        .find(|zone| !is_known(zone.as_str()))
    {
        Some(zone) => Err(format!(
            "no broker is in the zone {zone:?}: `quorate cluster balance` shows their zones"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::Bounded;

    use super::*;

    #[test]
    fn settings_beyond_their_limits_are_refused() {
        let is_valid = |edit: &dyn Fn(&mut ChangeBalancing)| {
            let mut change = ChangeBalancing::default();
            edit(&mut change);
            check_settings(&change, &Topology::default()).is_ok()
        };
        let longest = *TIMES_MS.end();
        for (ms, valid) in [
            (999, false),
            (1_000, true),
            (longest, true),
            (longest + 1, false),
        ] {
            assert_eq!(is_valid(&|change| change.settle_ms = Some(ms)), valid);
            assert_eq!(
                is_valid(&|change| change.replace_after_ms = Some(ms)),
                valid
            );
        }
        assert!(is_valid(&|change| change.replace_after_ms = Some(0)));
        assert!(!is_valid(&|change| change.settle_ms = Some(0)));
        for (rate, valid) in [(0, true), (RATE_MIN - 1, false), (RATE_MIN, true)] {
            assert_eq!(is_valid(&|change| change.rate = Some(rate)), valid);
        }
        assert!(!is_valid(
            &|change| change.leader_zones = Some(Bounded::clipped([Text::clipped("a")]))
        ));
    }
}
