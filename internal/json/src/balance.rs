//! The balancer's report and settings.

use quorate::admin::{BalanceReport, BalanceSettings, BalanceStep, BrokerBalance, MoveProgress};
use serde::Serialize;

/// The settings of the balancer. `null` means never, or no limit.
#[derive(Debug, Serialize)]
pub struct BalanceSettingsView {
    paused: bool,
    replicas: bool,
    leaders: bool,
    replace_after_ms: Option<u128>,
    settle_ms: u128,
    rate: Option<u64>,
    leader_zones: Vec<String>,
}

/// What the balancer sees and does. Rates are in bytes per second. A list may be shorter than its
/// total.
#[derive(Debug, Serialize)]
pub struct BalanceView {
    settings: BalanceSettingsView,
    balanced: bool,
    brokers: Vec<BrokerBalance>,
    moves: Vec<MoveView>,
    moves_total: u32,
    steps: Vec<BalanceStep>,
    steps_total: u32,
    steps_bytes: u64,
    pinned: Vec<PinView>,
    pinned_total: u32,
    blocked: Vec<String>,
}

#[derive(Debug, Serialize)]
struct MoveView {
    #[serde(flatten)]
    step: BalanceStep,
    bytes_left: u64,
    seconds_left: Option<u64>,
    queued: bool,
    stalled: bool,
}

#[derive(Debug, Serialize)]
struct PinView {
    topic: String,
    partition: u32,
}

impl From<&BalanceSettings> for BalanceSettingsView {
    fn from(settings: &BalanceSettings) -> Self {
        Self {
            paused: settings.paused,
            replicas: settings.replicas,
            leaders: settings.leaders,
            replace_after_ms: settings.replace_after.map(|time| time.as_millis()),
            settle_ms: settings.settle.as_millis(),
            rate: settings.rate,
            leader_zones: settings.leader_zones.clone(),
        }
    }
}

impl From<&BalanceReport> for BalanceView {
    fn from(report: &BalanceReport) -> Self {
        let pinned = report.pinned.iter().map(|(topic, partition)| PinView {
            topic: topic.clone(),
            partition: partition.get(),
        });
        Self {
            settings: BalanceSettingsView::from(&report.settings),
            balanced: report.balanced,
            brokers: report.brokers.clone(),
            moves: report.moves.iter().map(progress).collect(),
            moves_total: report.moves_total,
            steps: report.steps.clone(),
            steps_total: report.steps_total,
            steps_bytes: report.steps_bytes,
            pinned: pinned.collect(),
            pinned_total: report.pinned_total,
            blocked: report.blocked.clone(),
        }
    }
}

fn progress(progress: &MoveProgress) -> MoveView {
    MoveView {
        step: progress.step.clone(),
        bytes_left: progress.bytes_left,
        seconds_left: progress.time_left.map(|time| time.as_secs()),
        queued: progress.queued,
        stalled: progress.stalled,
    }
}
