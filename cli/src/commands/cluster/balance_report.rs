//! Prints the balancer's report.

use std::time::Duration;

use quorate::BrokerId;
use quorate::admin::{BalanceReport, BalanceSettings, BalanceStep, BrokerBalance, MoveProgress};
use quorate_json::BalanceView;
use quorate_protocol::internal::micros;
use quorate_protocol::quantity::{DURATIONS, SIZES, counted, rounded_size};

use crate::commands::cluster::status_report::state_text;
use crate::failure::Failure;
use crate::output::Output;

/// Rows of the table of moves. JSON has more.
const MOVES_SHOWN_MAX: usize = 40;

pub(super) fn show(report: &BalanceReport, dry_run: bool, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(&BalanceView::from(report));
    }
    output.line(settings_line(&report.settings))?;
    let head = [
        "BROKER", "NAME", "ZONE", "STATE", "REPLICAS", "LEADERS", "BYTES", "WRITTEN", "LED",
        "COPYING", "DISK",
    ];
    output.table(&head, report.brokers.iter().map(broker_row).collect())?;
    if report.moves_total > 0 {
        let rows: Vec<_> = report
            .moves
            .iter()
            .take(MOVES_SHOWN_MAX)
            .map(move_row)
            .collect();
        output.line(format_args!(
            "\n{}{}",
            counted(report.moves_total, "move"),
            first(rows.len(), report.moves_total)
        ))?;
        output.table(
            &[
                "PARTITION",
                "REASON",
                "FROM",
                "TO",
                "BYTES",
                "LEFT",
                "TIME LEFT",
            ],
            rows,
        )?;
    }
    if report.pinned_total > 0 {
        let names: Vec<_> = report
            .pinned
            .iter()
            .map(|(topic, number)| format!("{topic}/{number}"))
            .collect();
        output.line(format_args!(
            "pinned{}: {}",
            first(names.len(), report.pinned_total),
            names.join(", ")
        ))?;
    }
    for text in &report.blocked {
        output.line(format_args!("blocked: {text}"))?;
    }
    if dry_run && report.steps_total > 0 {
        output.line(format_args!(
            "\nthe balancer would take {} and copy {}{}",
            counted(report.steps_total, "step"),
            rounded_size(report.steps_bytes),
            first(report.steps.len(), report.steps_total)
        ))?;
        let rows = report.steps.iter().map(step_row).collect();
        output.table(&["PARTITION", "REASON", "FROM", "TO", "BYTES"], rows)?;
    } else if dry_run {
        output.line("the balancer would take no step")?;
    } else if report.balanced {
        output.line("nothing moves, and no step is due")?;
    }
    Ok(())
}

/// The settings, as `balance set` takes them.
pub(super) fn settings_line(settings: &BalanceSettings) -> String {
    let switch = |on| if on { "on" } else { "off" };
    let exact = |number: u64, units: &[(&str, u64)]| {
        let dividing = units
            .iter()
            .filter(|(_, factor)| number.is_multiple_of(*factor));
        let (unit, factor) = dividing
            .max_by_key(|(_, factor)| *factor)
            .unwrap_or(&("", 1));
        format!("{}{unit}", number / factor)
    };
    let time = |time: Duration| exact(micros(time), &DURATIONS);
    format!(
        "the balancer is {}: replicas={} leaders={} replace_after={} settle={} rate={} leader_zones={}",
        if settings.paused { "paused" } else { "running" },
        switch(settings.replicas),
        switch(settings.leaders),
        settings
            .replace_after
            .map_or_else(|| "never".to_owned(), time),
        time(settings.settle),
        settings
            .rate
            .map_or_else(|| "none".to_owned(), |rate| exact(rate, &SIZES)),
        if settings.leader_zones.is_empty() {
            "all".to_owned()
        } else {
            settings.leader_zones.join(",")
        },
    )
}

/// Says that a list is not complete, if so.
fn first(shown: usize, total: u32) -> String {
    if u32::try_from(shown) == Ok(total) {
        String::new()
    } else {
        format!(" (the first {shown} of {total})")
    }
}

fn broker_row(broker: &BrokerBalance) -> Vec<String> {
    let state = match (broker.up, broker.lost) {
        (true, _) => "up",
        (false, false) => "down",
        (false, true) => "lost",
    };
    let rate = |bytes| format!("{}/s", rounded_size(bytes));
    vec![
        broker.id.to_string(),
        broker.name.clone(),
        if broker.zone.is_empty() {
            "-".to_owned()
        } else {
            broker.zone.clone()
        },
        state_text(state, broker.leaving, broker.cordoned),
        broker.replicas.to_string(),
        broker.leaders.to_string(),
        rounded_size(broker.bytes),
        rate(broker.written),
        rate(broker.led),
        rate(broker.copying),
        broker
            .disk_percent
            .map_or_else(|| "-".to_owned(), |used| format!("{used} %")),
    ]
}

fn step_row(step: &BalanceStep) -> Vec<String> {
    let ids = |brokers: &[BrokerId]| match brokers {
        [] => "-".to_owned(),
        _ => brokers
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(","),
    };
    vec![
        format!("{}/{}", step.topic, step.partition),
        step.reason.to_string(),
        ids(&step.from),
        ids(&step.to),
        rounded_size(step.bytes),
    ]
}

fn move_row(progress: &MoveProgress) -> Vec<String> {
    let time = match progress.time_left {
        _ if progress.stalled => "stalled".to_owned(),
        _ if progress.queued => "queued".to_owned(),
        Some(time) => format!("{} s", time.as_secs()),
        None => "-".to_owned(),
    };
    let mut row = step_row(&progress.step);
    row.extend([rounded_size(progress.bytes_left), time]);
    row
}
