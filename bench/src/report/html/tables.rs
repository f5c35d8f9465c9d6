//! The tables of the page.

use crate::report::html::format::{ValueUnit, escape};
use crate::schema::{MetricChange, Report, RivalReport, Spread};

/// All tables for which the report has values.
pub(super) fn all(report: &Report) -> String {
    let rivals = report.rivals.iter().map(rival_table);
    let tables = [
        rivals.collect(),
        latencies(report),
        processes(report),
        repeats(report),
        comparison(report),
        growth(report),
    ];
    format!(
        "<section class=\"tables\">\n{}</section>\n",
        tables.concat()
    )
}

fn rival_table(rival_report: &RivalReport) -> String {
    let rows = rival_report.figures.iter().map(|versus| {
        let Spread {
            median, min, max, ..
        } = versus.ratio;
        let values = [
            format_metric(&versus.metric, versus.quorate),
            format_metric(&versus.metric, versus.rival),
            if min == max {
                format!("{median:.2}")
            } else {
                format!("{median:.2} ({min:.2} to {max:.2})")
            },
            verdict(versus.verdict).1.to_owned(),
        ];
        row(&versus.metric, &values, verdict(versus.verdict).0)
    });
    let results = &rival_report.results;
    let wrong = results.lost + results.duplicates + results.reordered + results.errors;
    let note = format!(
        "{}, replicas: {}, {}; lost, duplicate, reordered or failed messages: {wrong}",
        rival_report.version, rival_report.replicas, rival_report.settings
    );
    let head = ["quorate", &rival_report.name, "ratio", "Quorate is"];
    let title = format!("Against {}", rival_report.name);
    table_with_note(&title, &head, rows.collect(), &note)
}

const fn verdict(verdict: MetricChange) -> (&'static str, &'static str) {
    match verdict {
        MetricChange::Better => ("good", "better"),
        MetricChange::Same => ("", "same"),
        MetricChange::Worse => ("bad", "worse"),
    }
}

fn latencies(report: &Report) -> String {
    let results = &report.results;
    let kinds = [
        ("to ack", &results.ack_latency_us),
        ("to delivery", &results.e2e_latency_us),
    ];
    let rows = kinds.into_iter().filter_map(|(name, latency)| {
        let latency = latency.as_ref()?;
        let values = [
            latency.min,
            latency.p50,
            latency.p90,
            latency.p99,
            latency.p99_9,
            latency.p99_99,
            latency.max,
        ]
        .map(|value| ValueUnit::Micros.show(value as f64));
        Some(row(name, &values, ""))
    });
    let head = ["min", "p50", "p90", "p99", "p99.9", "p99.99", "max"];
    table("Publish", &head, rows.collect())
}

fn processes(report: &Report) -> String {
    let rows = report.processes.iter().map(|process| {
        let values = [
            format!("{:.2} s", process.cpu_s),
            ValueUnit::Bytes.show(process.rss_bytes_max as f64),
            process.files.to_string(),
        ];
        row(&process.name, &values, "")
    });
    table("Process", &["CPU", "most memory", "files"], rows.collect())
}

fn repeats(report: &Report) -> String {
    let rows = report.repeats.iter().map(|spread| {
        let values = [spread.median, spread.min, spread.max]
            .map(|value| format_metric(&spread.metric, value));
        row(&spread.metric, &values, "")
    });
    let head = ["median", "smallest", "largest"];
    table("Over all runs", &head, rows.collect())
}

fn comparison(report: &Report) -> String {
    let rows = report.compare.iter().map(|compared| {
        let (class, verdict) = verdict(compared.verdict);
        let values = [
            format_metric(&compared.metric, compared.old),
            format_metric(&compared.metric, compared.new),
            format!("{:+.1} %", compared.change_percent),
            verdict.to_owned(),
        ];
        row(&compared.metric, &values, class)
    });
    let head = ["before", "now", "change", "verdict"];
    table("Compared with the older run", &head, rows.collect())
}

fn growth(report: &Report) -> String {
    let rows = report.results.growth.iter().map(|growth| {
        let (class, verdict) = if growth.grows {
            ("bad", "grows")
        } else {
            ("good", "steady")
        };
        let early = format_metric(&growth.metric, growth.early);
        let late = format_metric(&growth.metric, growth.late);
        row(&growth.metric, &[early, late, verdict.to_owned()], class)
    });
    let head = ["second quarter", "last quarter", "verdict"];
    table("Growth", &head, rows.collect())
}

/// Formats a value with the unit that the metric's name contains.
fn format_metric(metric: &str, value: f64) -> String {
    let unit = match metric {
        name if name.contains("_us") => ValueUnit::Micros,
        name if name.contains("bytes") => ValueUnit::Bytes,
        _ => ValueUnit::Count,
    };
    unit.show(value)
}

fn table(title: &str, head: &[&str], rows: Vec<String>) -> String {
    table_with_note(title, head, rows, "")
}

fn table_with_note(title: &str, head: &[&str], rows: Vec<String>, note: &str) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let head: String = head.iter().map(|name| format!("<th>{name}</th>")).collect();
    let rows = rows.concat();
    let note = match note {
        "" => String::new(),
        note => format!("<p>{}</p>", escape(note)),
    };
    format!("<figure><table><tr><th>{title}</th>{head}</tr>{rows}</table>{note}</figure>\n")
}

fn row(name: &str, values: &[String], class: &str) -> String {
    let cells: String = values
        .iter()
        .map(|value| format!("<td>{value}</td>"))
        .collect();
    format!(
        "<tr class=\"{class}\"><th>{}</th>{cells}</tr>",
        escape(name)
    )
}
