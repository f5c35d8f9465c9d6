//! The balancer's report and settings.

use quorate::{BalanceReport, BalanceSettings, BalanceStep, BrokerBalance, BrokerId, MoveProgress};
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

/// What the balancer sees and does. Rates are in bytes per second. A list may be shorter than its total.
#[derive(Debug, Serialize)]
pub struct BalanceView {
    settings: BalanceSettingsView,
    balanced: bool,
    brokers: Vec<BrokerBalanceView>,
    moves: Vec<MoveView>,
    moves_total: u32,
    steps: Vec<StepView>,
    steps_total: u32,
    steps_bytes: u64,
    pinned: Vec<PinView>,
    pinned_total: u32,
    blocked: Vec<String>,
}

#[derive(Debug, Serialize)]
struct BrokerBalanceView {
    id: u16,
    name: String,
    zone: String,
    up: bool,
    lost: bool,
    cordoned: bool,
    replicas: u32,
    leaders: u32,
    bytes: u64,
    written: u64,
    led: u64,
    copying: u64,
    disk_percent: Option<u8>,
}

#[derive(Debug, Serialize)]
struct StepView {
    topic: String,
    partition: u32,
    reason: String,
    from: Vec<u16>,
    to: Vec<u16>,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct MoveView {
    #[serde(flatten)]
    step: StepView,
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
            brokers: report.brokers.iter().map(broker).collect(),
            moves: report.moves.iter().map(progress).collect(),
            moves_total: report.moves_total,
            steps: report.steps.iter().map(step).collect(),
            steps_total: report.steps_total,
            steps_bytes: report.steps_bytes,
            pinned: pinned.collect(),
            pinned_total: report.pinned_total,
            blocked: report.blocked.clone(),
        }
    }
}

fn broker(broker: &BrokerBalance) -> BrokerBalanceView {
    BrokerBalanceView {
        id: broker.id.get(),
        name: broker.name.clone(),
        zone: broker.zone.clone(),
        up: broker.up,
        lost: broker.lost,
        cordoned: broker.cordoned,
        replicas: broker.replicas,
        leaders: broker.leaders,
        bytes: broker.bytes,
        written: broker.written,
        led: broker.led,
        copying: broker.copying,
        disk_percent: broker.disk_percent,
    }
}

fn step(step: &BalanceStep) -> StepView {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.get()).collect();
    StepView {
        topic: step.topic.clone(),
        partition: step.partition.get(),
        reason: step.reason.to_string(),
        from: ids(&step.from),
        to: ids(&step.to),
        bytes: step.bytes,
    }
}

fn progress(progress: &MoveProgress) -> MoveView {
    MoveView {
        step: step(&progress.step),
        bytes_left: progress.bytes_left,
        seconds_left: progress.time_left.map(|time| time.as_secs()),
        queued: progress.queued,
        stalled: progress.stalled,
    }
}
