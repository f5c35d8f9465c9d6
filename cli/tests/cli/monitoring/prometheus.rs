//! Evaluates the shipped alert rules with promtool, on scrapes that are stretched over time.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::monitoring::watched_broker::Scrape;
use crate::process::{CommandOutput, Home, read};

const TARGET: &str = "job=\"quorate\",instance=\"a\"";

pub(super) fn rules() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/monitoring/alerts.yml")
}

/// A time in which each minute repeats the change between two scrapes.
#[derive(Clone, Copy)]
pub(super) struct StretchedTime<'a> {
    pub(super) minutes: u32,
    /// `None` if the broker does not answer.
    pub(super) scrapes: Option<(&'a Scrape, &'a Scrape)>,
}

/// The samples of a series, in the notation of promtool.
fn samples(series: &str, metric: &str, times: &[StretchedTime<'_>]) -> String {
    let is_counter = metric.ends_with("_total") || metric.ends_with("_bucket");
    let mut count = 0.0;
    let parts = times.iter().map(|time| {
        let more = time.minutes - 1;
        let Some((before, after)) = time.scrapes.filter(|(_, after)| after.contains_key(series))
        else {
            return format!("stale _x{more}");
        };
        let value = after[series];
        let change = value - before.get(series).unwrap_or(&0.0);
        if is_counter {
            let first = count + change;
            count += change * f64::from(time.minutes);
            format!("{first}+{change}x{more}")
        } else if metric.ends_with("_lag_seconds") && change > 0.0 {
            format!("{value}+60x{more}")
        } else {
            format!("{value}+0x{more}")
        }
    });
    parts.collect::<Vec<_>>().join(" ")
}

fn input_series(times: &[StretchedTime<'_>]) -> Vec<Value> {
    let up = times
        .iter()
        .map(|time| format!("{}x{}", u8::from(time.scrapes.is_some()), time.minutes - 1));
    let up = up.collect::<Vec<_>>().join(" ");
    let mut input = vec![json!({"series": format!("up{{{TARGET}}}"), "values": up})];
    let scrapes = times.iter().filter_map(|time| time.scrapes);
    let all: BTreeSet<_> = scrapes.flat_map(|(_, after)| after.keys()).collect();
    let rules = read(&rules());
    for series in all {
        let (metric, labels) = series.split_once('{').unwrap_or((series, "}"));
        if rules.contains(metric) {
            let values = samples(series, metric, times);
            input.push(json!({"series": format!("{metric}{{{TARGET},{labels}"), "values": values}));
        }
    }
    input
}

/// Asserts how many alerts with these label matchers have fired by the end of `times`.
pub(super) fn assert_fired(home: &Home, times: &[StretchedTime<'_>], expected: &[(&str, u32)]) {
    let end = times.iter().map(|time| time.minutes).sum::<u32>() - 1;
    let checks = expected.iter().map(|(labels, count)| {
        let fired = format!("count_over_time(ALERTS{{alertstate='firing',{labels}}}[{end}m])");
        // Without the count, a failure names the unexpected alerts.
        let (query, samples) = match count {
            0 => (fired, json!([])),
            _ => (
                format!("count({fired})"),
                json!([{"labels": "{}", "value": count}]),
            ),
        };
        json!({"expr": query, "eval_time": format!("{end}m"), "exp_samples": samples})
    });
    let checks: Vec<_> = checks.collect();
    let test =
        json!({"interval": "1m", "input_series": input_series(times), "promql_expr_test": checks});
    let file = json!({"rule_files": [rules()], "evaluation_interval": "5m", "tests": [test]});
    std::fs::write(home.path("alerts-test.yml"), file.to_string()).unwrap();
    let mut promtool = home.program("promtool");
    let ran = CommandOutput::of(promtool.args(["test", "rules", "alerts-test.yml"]));
    assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
}
