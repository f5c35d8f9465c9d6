//! Prints the report of a benchmark as text.

use quorate_bench::{
    Comparison, Connections, Costs, Failover, Growth, IdCosts, Latency, MemberCosts, MetricChange,
    Results, RivalMetric, RivalReport, Run, SkeletonComparison, Spread, ThreadUsage, Tool, Usage,
};

use crate::failure::Failure;
use crate::output::delay_notes::rate_text;
use crate::output::{Output, encoding};

const MIB: f64 = 1024.0 * 1024.0;
/// The text leaves out threads that used less of a core.
const THREAD_CORES_MIN: f64 = 0.01;

/// Prints the most important results first.
pub(super) fn print(run: &Run, output: &Output) -> Result<(), Failure> {
    let report = &run.report;
    let results = &report.results;
    let rivals = report
        .rivals
        .iter()
        .map(|rival| (&*rival.name, &rival.results));
    for (name, results) in std::iter::once(("Quorate", results)).chain(rivals) {
        if results.is_too_short() {
            output.note(format!(
                "no rate for {name}: the run took {:.3} s, and a rate needs 1 s; raise --duration or --messages",
                results.duration_s
            ));
        }
    }
    if output.is_json() {
        return output.object(&run.document());
    }
    print_build(&report.tool, output)?;
    if let Some(payload) = report.params.get("payload").and_then(|name| name.as_str()) {
        output.line(format_args!("payload: {payload}"))?;
    }
    if let Some(connections) = &results.connections {
        print_connections(connections, output)?;
    } else if let Some(members) = &results.members {
        print_members(members, output)?;
    } else {
        print_rates(results, output)?;
        print_counts(results, output)?;
    }
    if let Some(failover) = &results.failover {
        print_failover(failover, output)?;
    }
    if let Some(recovery) = &results.recovery {
        let missed = recovery.missed_bytes as f64 / 1e6;
        let seconds = recovery.duration_s;
        let speed = missed / seconds;
        output.line(format_args!(
            "the follower caught up {missed:.0} MB in {seconds:.1} s: {speed:.0} MB/s"
        ))?;
    }
    print_fairness_and_quota(results, output)?;
    print_latencies(results, run.ids(), output)?;
    if let Some(ids) = run.ids() {
        print_ids(ids, results, output)?;
    }
    if let Some(lookups) = &results.lookups {
        output.line(format_args!(
            "{} keys; a replica stores {:.2} times the bytes of their newest messages",
            grouped(lookups.keys as f64),
            lookups.stored_per_newest
        ))?;
    }
    print_processes(&report.processes, output)?;
    if let Some(costs) = run.costs() {
        print_costs(costs, output)?;
    }
    print_repeats(&report.repeats, output)?;
    if let Some(skeleton) = &report.skeleton {
        print_skeleton(skeleton, output)?;
    }
    for rival_report in &report.rivals {
        print_rival_report(rival_report, output)?;
    }
    print_growth(&results.growth, output)?;
    print_comparison(&report.compare, output)
}

/// Prints the build, with a warning above all results if it is not optimized.
fn print_build(tool: &Tool, output: &Output) -> Result<(), Failure> {
    if !tool.is_optimized() {
        output.line("WARNING: unoptimized build; do not publish or compare these figures")?;
    }
    output.line(format_args!(
        "built with cargo profile {}, opt-level {}",
        tool.cargo_profile, tool.opt_level
    ))
}

fn print_rates(results: &Results, output: &Output) -> Result<(), Failure> {
    if results.is_too_short() {
        return Ok(());
    }
    let saturated = if results.saturated {
        "  SATURATED: the rate was not reached"
    } else {
        ""
    };
    output.line(format_args!(
        "{} messages/s  {:.1} MB/s  over {:.1} s{saturated}",
        grouped(results.msgs_per_s),
        results.mb_per_s,
        results.duration_s,
    ))?;
    if let Some(filled) = results.filled_msgs_per_s {
        output.line(format_args!(
            "{:.2} of the {} messages/s that publishers had acknowledged before",
            results.msgs_per_s / filled.max(1.0),
            grouped(filled),
        ))?;
    }
    if results.received > 0 {
        let deliveries = grouped(results.deliveries_per_s);
        output.line(format_args!("{deliveries} deliveries/s"))?;
    }
    Ok(())
}

fn print_counts(results: &Results, output: &Output) -> Result<(), Failure> {
    output.line(format_args!(
        "sent {}  acked {}  received {}  errors {}  lost {}  duplicates {}  reordered {}",
        results.sent,
        results.acked,
        results.received,
        results.errors,
        results.lost,
        results.duplicates,
        results.reordered,
    ))?;
    match &results.first_error {
        Some(error) => output.line(format_args!("the first error: {error}")),
        None => Ok(()),
    }
}

fn print_connections(found: &Connections, output: &Output) -> Result<(), Failure> {
    output.line(format_args!("{:.0} handshakes/s", found.handshakes_per_s))?;
    let memory = |bytes: Option<f64>| match bytes {
        Some(bytes) => format!("{:.1} KiB", bytes / 1024.0),
        None => "unknown: a broker runs on another machine".to_owned(),
    };
    let rows = [
        ("idle", found.idle, found.broker_bytes_per_idle),
        ("slow", found.slow, found.broker_bytes_per_slow),
    ]
    .map(|(kind, count, bytes)| vec![kind.to_owned(), count.to_string(), memory(bytes)]);
    output.table(
        &["clients", "count", "memory of all brokers, each"],
        rows.into(),
    )?;
    match found.broker_cpu {
        Some(cpu) => output.line(format_args!(
            "brokers use {:.1} % of a core while idle and slow clients are connected",
            cpu * 100.0
        )),
        None => Ok(()),
    }
}

fn print_members(found: &MemberCosts, output: &Output) -> Result<(), Failure> {
    if let Some(bytes) = found.broker_bytes_per_idle {
        let members = grouped(f64::from(found.idle));
        let each = bytes / 1024.0;
        output.line(format_args!(
            "{members} idle members: {each:.1} KiB of a broker's memory each"
        ))?;
    }
    if let Some(bytes) = found.broker_bytes_in_flight {
        let records = grouped(found.in_flight as f64);
        let all = bytes as f64 / MIB;
        output.line(format_args!("{records} records in flight, half of them acknowledged: {all:.1} MiB of a broker's memory"))?;
    }
    Ok(())
}

fn print_failover(found: &Failover, output: &Output) -> Result<(), Failure> {
    let leader = found.new_leader.as_deref().unwrap_or("no broker");
    let kill = if found.by_us {
        "killed"
    } else {
        "to be killed by the user"
    };
    output.line(format_args!(
        "{} {kill} after {:.0} s, new leader {leader}: {:.0} ms without an ack, {:.0} ms without a \
         delivery",
        found.killed, found.at_s, found.ack_gap_ms, found.delivery_gap_ms,
    ))
}

fn print_fairness_and_quota(results: &Results, output: &Output) -> Result<(), Failure> {
    if let Some(found) = &results.fairness {
        output.line(format_args!(
            "beside the heavy identity the median ack takes {:.2} times as long as on the idle cluster",
            found.p50_ratio
        ))?;
        output.line(format_args!(
            "the heavy identity publishes {:.1} MB/s alone, and {:.1} MB/s beside the modest one",
            found.heavy_alone_mb_per_s, found.heavy_beside_mb_per_s
        ))?;
    }
    if let Some(found) = &results.quota {
        output.line(format_args!(
            "quota of {} on {}: published {:.3} of it, delivered {:.3} of it",
            rate_text(found.bytes_per_s),
            encoding::counted(found.leaders, "leading broker"),
            found.publish_ratio,
            found.deliver_ratio
        ))?;
    }
    Ok(())
}

fn print_ids(ids: &IdCosts, results: &Results, output: &Output) -> Result<(), Failure> {
    let memory = ids
        .broker_bytes_per_id
        .map(|bytes| format!("; a broker takes at most {bytes:.2} B more memory per id"));
    let share = (ids.plain_msgs_per_s > 0.0).then(|| {
        let share = results.msgs_per_s / ids.plain_msgs_per_s;
        format!(
            "; {share:.2} of the {} msg/s without ids",
            grouped(ids.plain_msgs_per_s)
        )
    });
    output.line(format_args!(
        "{} ids in the window{}{}",
        grouped(ids.ids as f64),
        share.unwrap_or_default(),
        memory.unwrap_or_default()
    ))
}

fn print_latencies(
    results: &Results,
    ids: Option<&IdCosts>,
    output: &Output,
) -> Result<(), Failure> {
    let mut latencies = vec![
        ("publish to ack", &results.ack_latency_us),
        ("publish to delivery", &results.e2e_latency_us),
    ];
    if let Some(ids) = ids {
        latencies.push(("publish to ack, one new id", &ids.new_latency_us));
        latencies.push((
            "publish to receipt, one duplicate",
            &ids.duplicate_latency_us,
        ));
    }
    if let Some(lookups) = &results.lookups {
        latencies.push(("publish to ack, plain topic", &lookups.plain_ack_latency_us));
        latencies.push(("lookup of a key", &lookups.latency_us));
        latencies.push(("second lookup of a key", &lookups.repeated_latency_us));
    }
    if let Some(recovery) = &results.recovery {
        latencies.push(("publish to ack, before", &recovery.ack_latency_before_us));
    }
    if let Some(fairness) = &results.fairness {
        latencies.push((
            "publish to ack, idle cluster",
            &fairness.idle_ack_latency_us,
        ));
    }
    if let Some(members) = &results.members {
        latencies.extend([
            ("publish to delivery, queue", &members.queue_delivery_us),
            ("publish to delivery, group", &members.group_delivery_us),
            ("ack to confirmation, queue", &members.queue_confirmation_us),
            ("ack to confirmation, group", &members.group_confirmation_us),
        ]);
    }
    let rows: Vec<_> = latencies
        .into_iter()
        .filter_map(|(name, latency)| latency.as_ref().map(|latency| row(name, latency)))
        .collect();
    let head = ["latency, ms", "p50", "p90", "p99", "p99.9", "max"];
    table(output, &head, rows)
}

fn row(name: &str, latency: &Latency) -> Vec<String> {
    let values = [
        latency.p50,
        latency.p90,
        latency.p99,
        latency.p99_9,
        latency.max,
    ];
    let figures = values.map(|us| format!("{}.{:03}", us / 1000, us % 1000));
    std::iter::once(name.to_owned()).chain(figures).collect()
}

fn print_processes(processes: &[Usage], output: &Output) -> Result<(), Failure> {
    let row = |process: &Usage| {
        vec![
            process.name.clone(),
            format!("{:.2}", process.cpu_s),
            format!("{:.1}", process.rss_bytes_max as f64 / MIB),
            process.files.to_string(),
        ]
    };
    let rows = processes.iter().map(row).collect();
    table(output, &["process", "CPU, s", "RSS, MiB", "files"], rows)
}

fn print_costs(costs: &Costs, output: &Output) -> Result<(), Failure> {
    let busy = costs
        .threads
        .iter()
        .filter(|thread| thread.cores >= THREAD_CORES_MIN);
    let row = |thread: &ThreadUsage| {
        vec![
            thread.process.clone(),
            thread.name.clone(),
            format!("{:.0}", thread.cores * 100.0),
        ]
    };
    table(
        output,
        &["process", "thread", "% of a core"],
        busy.map(row).collect(),
    )?;
    let figures = [
        ("flushes per second, all brokers", costs.flushes_per_s),
        ("flushes per message", costs.flushes_per_message),
        (
            "datagrams per message, this machine",
            costs.datagrams_per_message,
        ),
        (
            "disk bytes per byte and replica, this machine",
            costs.disk_bytes_per_byte,
        ),
        ("CPU per message, all brokers, µs", costs.cpu_us_per_message),
        (
            "CPU per message, busiest thread, µs",
            costs.busiest_thread_us_per_message,
        ),
        (
            "time per message, busiest task of a pool, µs",
            costs.busiest_task_us_per_message,
        ),
    ];
    let row = |(name, value): (&str, Option<f64>)| {
        vec![
            name.to_owned(),
            value.map_or_else(|| "unknown".to_owned(), format_cost),
        ]
    };
    table(output, &["cost", ""], figures.map(row).into())
}

/// Costs range from thousands to thousandths.
fn format_cost(value: f64) -> String {
    match value {
        100.0.. => grouped(value),
        1.0.. => format!("{value:.2}"),
        _ => format!("{value:.5}"),
    }
}

fn print_repeats(repeats: &[Spread], output: &Output) -> Result<(), Failure> {
    let row = |spread: &Spread| {
        let values = [spread.median, spread.min, spread.max]
            .map(|value| format_metric(&spread.metric, value));
        std::iter::once(spread.metric.clone())
            .chain(values)
            .collect()
    };
    let rows = repeats.iter().map(row).collect();
    let head = ["over all runs", "median", "smallest", "largest"];
    table(output, &head, rows)
}

fn print_skeleton(skeleton: &SkeletonComparison, output: &Output) -> Result<(), Failure> {
    for bare in &skeleton.runs {
        output.line(format_args!(
            "the bare path: {} messages/s, ack p50 {:.3} ms, datagrams of {} B",
            grouped(bare.msgs_per_s),
            bare.ack_p50_us as f64 / 1e3,
            bare.datagram_bytes,
        ))?;
    }
    let ratios = [
        ("messages/s", Some(&skeleton.ratio)),
        ("ack p50", skeleton.latency_ratio.as_ref()),
    ];
    for (name, ratio) in ratios {
        if let Some(Spread {
            median, min, max, ..
        }) = ratio
        {
            output.line(format_args!(
                "{name}, Quorate to the bare path: {median:.2} ({min:.2} to {max:.2})"
            ))?;
        }
    }
    Ok(())
}

fn print_rival_report(rival_report: &RivalReport, output: &Output) -> Result<(), Failure> {
    let RivalReport { name, results, .. } = rival_report;
    output.line(format_args!(
        "against {name}: {}, {}, {}",
        rival_report.version,
        encoding::counted(rival_report.replicas, "replica"),
        rival_report.settings,
    ))?;
    let wrong = [
        ("errors", results.errors),
        ("lost", results.lost),
        ("duplicates", results.duplicates),
        ("reordered", results.reordered),
    ];
    for (what, count) in wrong.into_iter().filter(|(_, count)| *count > 0) {
        output.line(format_args!("{name}: {count} {what}"))?;
    }
    let row = |versus: &RivalMetric| {
        let Spread {
            median, min, max, ..
        } = &versus.ratio;
        vec![
            versus.metric.clone(),
            format_metric(&versus.metric, versus.quorate),
            format_metric(&versus.metric, versus.rival),
            format!("{median:.2}"),
            format!("{min:.2} to {max:.2}"),
            verdict(versus.verdict).to_owned(),
        ]
    };
    let head = ["", "Quorate", name, "ratio", "of all pairs", "Quorate is"];
    table(
        output,
        &head,
        rival_report.figures.iter().map(row).collect(),
    )
}

/// Formats a value with the unit that the metric's name contains.
fn format_metric(metric: &str, value: f64) -> String {
    match metric {
        _ if metric.starts_with("costs.") => format_cost(value),
        _ if metric.contains("_us") => format!("{:.3} ms", value / 1e3),
        _ if metric.contains("bytes") => format!("{:.1} MiB", value / MIB),
        // Large values need no decimals.
        _ if value >= 1000.0 || value.fract() == 0.0 => grouped(value),
        _ => format!("{value:.2}"),
    }
}

fn print_growth(growth: &[Growth], output: &Output) -> Result<(), Failure> {
    let row = |growth: &Growth| {
        let verdict = if growth.grows { "GROWS" } else { "steady" };
        vec![
            growth.metric.clone(),
            format_metric(&growth.metric, growth.early),
            format_metric(&growth.metric, growth.late),
            verdict.to_owned(),
        ]
    };
    let head = ["growth", "second quarter", "last quarter", ""];
    table(output, &head, growth.iter().map(row).collect())
}

fn print_comparison(rows: &[Comparison], output: &Output) -> Result<(), Failure> {
    let row = |row: &Comparison| {
        vec![
            row.metric.clone(),
            format_metric(&row.metric, row.old),
            format_metric(&row.metric, row.new),
            format!("{:+.1} %", row.change_percent),
            verdict(row.verdict).to_owned(),
        ]
    };
    let head = ["compared with the older run", "before", "now", "change", ""];
    table(output, &head, rows.iter().map(row).collect())
}

/// Prints nothing if there are no rows.
fn table(output: &Output, head: &[&str], rows: Vec<Vec<String>>) -> Result<(), Failure> {
    if rows.is_empty() {
        Ok(())
    } else {
        output.table(head, rows)
    }
}

const fn verdict(verdict: MetricChange) -> &'static str {
    match verdict {
        MetricChange::Better => "better",
        MetricChange::Same => "same",
        MetricChange::Worse => "worse",
    }
}

/// A whole number with commas between groups of three digits.
fn grouped(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_numbers_have_commas() {
        let shown = [0.0, 999.4, 1000.0, 4_507_379.2].map(grouped);
        assert_eq!(shown, ["0", "999", "1,000", "4,507,379"]);
    }
}
