//! Shows and steers the balancer, which moves replicas and preferred leaders between brokers.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use quorate_protocol as wire;
use quorate_protocol::internal::millis;
use quorate_protocol::{Bounded, BrokerId, ChangeBalancing, PartitionId, ShowBalance, Text, rpc};

use crate::admin::{Admin, LostAnswer, Repeat, malformed};
use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;

/// The settings of the balancer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BalanceSettings {
    /// It starts nothing; running moves finish.
    pub paused: bool,
    /// It may move replicas.
    pub replicas: bool,
    /// It may choose preferred leaders.
    pub leaders: bool,
    /// How long a broker is down before its replicas are replaced; `None`: never.
    pub replace_after: Option<Duration>,
    /// How long all brokers are up before load is evened out.
    pub settle: Duration,
    /// Bytes per second that a broker copies to new replicas; `None`: no limit.
    pub rate: Option<u64>,
    /// The zones in which leaders should be; empty: all.
    pub leader_zones: Vec<String>,
}

/// What the balancer sees and does.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BalanceReport {
    /// The settings.
    pub settings: BalanceSettings,
    /// Nothing moves, every replica is in sync, and the settings and pins allow no further step,
    /// not even a blocked one.
    pub balanced: bool,
    /// The load of each broker.
    pub brokers: Vec<BrokerBalance>,
    /// The first 1,024 moves that are not complete, the running ones first.
    pub moves: Vec<MoveProgress>,
    /// The number of all such moves.
    pub moves_total: u32,
    /// From [`Admin::balance_dry_run`]: the first 2,048 steps.
    pub steps: Vec<BalanceStep>,
    /// The number of all steps.
    pub steps_total: u32,
    /// The bytes that all steps copy.
    pub steps_bytes: u64,
    /// The first 256 pinned partitions, each with its topic.
    pub pinned: Vec<(String, PartitionId)>,
    /// The number of all pinned partitions.
    pub pinned_total: u32,
    /// What keeps the balancer from acting, as human-readable text.
    pub blocked: Vec<String>,
}

/// The load of one broker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "json", derive(serde::Serialize))]
#[non_exhaustive]
pub struct BrokerBalance {
    /// The id.
    pub id: BrokerId,
    /// The name.
    pub name: String,
    /// The zone; empty if it has none.
    pub zone: String,
    /// Whether it is connected.
    pub up: bool,
    /// Whether it has been down for `replace_after`.
    pub lost: bool,
    /// Whether it is cordoned.
    pub cordoned: bool,
    /// Whether it is being removed.
    pub leaving: bool,
    /// How many replicas it has.
    pub replicas: u32,
    /// Of how many partitions it is the preferred leader.
    pub leaders: u32,
    /// Bytes of its replicas.
    pub bytes: u64,
    /// Bytes per second that are written to its replicas.
    pub written: u64,
    /// Bytes per second that are written to and read from the partitions of which it is the
    /// preferred leader.
    pub led: u64,
    /// Bytes per second that it copies to new replicas.
    pub copying: u64,
    /// The used part of its disk, in percent, if known.
    pub disk_percent: Option<u8>,
}

/// Why a partition moves, or gets another preferred leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "json",
    derive(serde::Serialize),
    serde(rename_all = "lowercase")
)]
#[non_exhaustive]
pub enum MoveReason {
    /// An administrator has asked for it, or a damaged replica is rebuilt.
    Requested,
    /// A broker is lost.
    Repair,
    /// One zone has too many of the partition's replicas.
    Zones,
    /// A disk is nearly full.
    Disk,
    /// One broker has more replicas, bytes or writes than another.
    Replicas,
    /// One broker leads more than another, or is outside the zones for leaders.
    Leaders,
    /// A move was cancelled, and the partition returns to its earlier replicas.
    Cancelled,
}

impl fmt::Display for MoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_ascii_lowercase())
    }
}

/// A change of a partition's replicas, or of its preferred leader.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "json", derive(serde::Serialize))]
#[non_exhaustive]
pub struct BalanceStep {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: PartitionId,
    /// Why.
    pub reason: MoveReason,
    /// The brokers that lose a replica, or the leadership.
    pub from: Vec<BrokerId>,
    /// The brokers that get one.
    pub to: Vec<BrokerId>,
    /// The bytes to copy.
    pub bytes: u64,
}

/// A move that is not complete.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MoveProgress {
    /// The move.
    pub step: BalanceStep,
    /// An estimate of the bytes that remain.
    pub bytes_left: u64,
    /// An estimate of the time that remains, if there is one.
    pub time_left: Option<Duration>,
    /// It waits until other moves to the same broker are complete.
    pub queued: bool,
    /// It has made no progress for a long time.
    pub stalled: bool,
}

impl Admin {
    /// Returns the load of the brokers, the running moves, and what is blocked.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// The metadata has no leader, or this client lacks the right `monitor`.
    pub async fn balance(&self) -> Result<BalanceReport> {
        self.show_balance(ShowBalance { dry_run: false }).await
    }

    /// As [`Self::balance`], with the steps that the balancer would take if it were switched on and
    /// not paused.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// As for [`Self::balance`].
    pub async fn balance_dry_run(&self) -> Result<BalanceReport> {
        self.show_balance(ShowBalance { dry_run: true }).await
    }

    async fn show_balance(&self, request: ShowBalance) -> Result<BalanceReport> {
        let asked = self.ask_with_fields(rpc::SHOW_BALANCE, &request);
        let (report, fields) = asked.await?;
        let notes: wire::StatusNotes = fields.get().map_err(malformed)?.unwrap_or_default();
        let mut report = BalanceReport::from(&report);
        for broker in &mut report.brokers {
            broker.leaving = notes.leaving.contains(&broker.id);
        }
        Ok(report)
    }

    /// Changes settings of the balancer; those that are not set on the builder stay. Await the
    /// returned builder.
    pub fn set_balancing(&self) -> SetBalancing {
        SetBalancing {
            admin: self.clone(),
            change: ChangeBalancing::default(),
            mistake: None,
        }
    }
}

/// Changes settings of the balancer when awaited, and returns all of them.
///
/// Fails if a value is not valid, or if this client is not an administrator. If no answer comes
/// within `client.request_timeout_ms`, the outcome of the error is `Unknown`.
///
/// If this future is dropped, the change may or may not be made.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct SetBalancing {
    admin: Admin,
    change: ChangeBalancing,
    mistake: Option<&'static str>,
}

impl SetBalancing {
    /// Pauses or resumes the balancer. Running moves finish.
    pub const fn paused(mut self, paused: bool) -> Self {
        self.change.paused = Some(paused);
        self
    }

    /// Whether the balancer may move replicas, also those of lost brokers.
    pub const fn replicas(mut self, on: bool) -> Self {
        self.change.replicas = Some(on);
        self
    }

    /// Whether it may choose preferred leaders.
    pub const fn leaders(mut self, on: bool) -> Self {
        self.change.leaders = Some(on);
        self
    }

    /// How long a broker is down before its replicas are replaced, from a second to 30 days;
    /// `None`: never.
    pub fn replace_after(mut self, time: impl Into<Option<Duration>>) -> Self {
        // 0 would mean never.
        self.change.replace_after_ms = Some(time.into().map_or(0, |time| millis(time).max(1)));
        self
    }

    /// How long all brokers are up before load is evened out, from a second to 30 days.
    pub fn settle(mut self, time: Duration) -> Self {
        self.change.settle_ms = Some(millis(time));
        self
    }

    /// Bytes per second that a broker copies to new replicas, at least 1 MiB; `None`: no limit.
    pub fn rate(mut self, bytes_per_second: impl Into<Option<u64>>) -> Self {
        self.change.rate = Some(bytes_per_second.into().map_or(0, |rate| rate.max(1)));
        self
    }

    /// The zones in which leaders should be; none: all.
    pub fn leader_zones<Z: AsRef<str>>(mut self, zones: impl IntoIterator<Item = Z>) -> Self {
        let zones = zones
            .into_iter()
            .map(|zone| Text::try_from(zone.as_ref()).ok());
        self.change.leader_zones = zones
            .collect::<Option<_>>()
            .and_then(|all| Bounded::new(all).ok());
        if self.change.leader_zones.is_none() {
            self.mistake = Some("leader_zones has at most 16 names of at most 64 bytes");
        }
        self
    }

    async fn send(self) -> Result<BalanceSettings> {
        if let Some(mistake) = self.mistake {
            return Err(Error::invalid(mistake));
        }
        let lost_answer = LostAnswer {
            maybe_done: "the balancer's settings may have been changed".to_owned(),
            check_with: "quorate cluster balance".to_owned(),
        };
        let changing = self.admin.change(
            rpc::CHANGE_BALANCING,
            &self.change,
            Repeat::Allowed,
            &lost_answer,
        );
        Ok(BalanceSettings::from(&changing.await?))
    }
}

impl IntoFuture for SetBalancing {
    type Output = Result<BalanceSettings>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(self.send()))
    }
}

impl From<&wire::BalanceSettings> for BalanceSettings {
    fn from(settings: &wire::BalanceSettings) -> Self {
        let replace_after = Duration::from_millis(settings.replace_after_ms);
        Self {
            paused: settings.paused,
            replicas: settings.replicas,
            leaders: settings.leaders,
            replace_after: Some(replace_after).filter(|time| !time.is_zero()),
            settle: Duration::from_millis(settings.settle_ms),
            rate: Some(settings.rate).filter(|rate| *rate > 0),
            leader_zones: settings
                .leader_zones
                .iter()
                .map(ToString::to_string)
                .collect(),
        }
    }
}

impl From<&wire::BalanceReport> for BalanceReport {
    fn from(report: &wire::BalanceReport) -> Self {
        let moves = report.moves.iter().map(|progress| MoveProgress {
            step: BalanceStep::from(&progress.step),
            bytes_left: progress.bytes_left,
            time_left: progress.seconds_left.map(Duration::from_secs),
            queued: progress.queued,
            stalled: progress.stalled,
        });
        let brokers = report.brokers.iter().map(|broker| BrokerBalance {
            id: broker.id,
            name: broker.name.to_string(),
            zone: broker.zone.to_string(),
            up: broker.up,
            lost: broker.lost,
            cordoned: broker.cordoned,
            leaving: false,
            replicas: broker.replicas,
            leaders: broker.leaders,
            bytes: broker.bytes,
            written: broker.written,
            led: broker.led,
            copying: broker.copying,
            disk_percent: broker.disk_percent,
        });
        Self {
            settings: BalanceSettings::from(&report.settings),
            balanced: report.balanced,
            brokers: brokers.collect(),
            moves: moves.collect(),
            moves_total: report.moves_total,
            steps: report.steps.iter().map(BalanceStep::from).collect(),
            steps_total: report.steps_total,
            steps_bytes: report.steps_bytes,
            pinned: report
                .pinned
                .iter()
                .map(|pin| (pin.topic.to_string(), pin.partition))
                .collect(),
            pinned_total: report.pinned_total,
            blocked: report.blocked.iter().map(ToString::to_string).collect(),
        }
    }
}

impl From<&wire::BalanceStep> for BalanceStep {
    fn from(step: &wire::BalanceStep) -> Self {
        Self {
            topic: step.topic.to_string(),
            partition: step.partition,
            reason: match step.reason {
                wire::MoveReason::REPAIR => MoveReason::Repair,
                wire::MoveReason::ZONES => MoveReason::Zones,
                wire::MoveReason::DISK => MoveReason::Disk,
                wire::MoveReason::REPLICAS => MoveReason::Replicas,
                wire::MoveReason::LEADERS => MoveReason::Leaders,
                wire::MoveReason::CANCELLED => MoveReason::Cancelled,
                _ => MoveReason::Requested,
            },
            from: step.from.to_vec(),
            to: step.to.to_vec(),
            bytes: step.bytes,
        }
    }
}
