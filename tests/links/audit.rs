//! Finds the connections of a command in the audit logs, which unlike the ordinary logs leave out
//! none.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate::Start;
use quorate_tests::links::BROKERS;
use serde_json::Value;

/// A new client may dial a broker twice. It takes longer than this to give up a connection.
const DIALLING: Duration = Duration::from_secs(3);

pub(crate) fn audit_file(dir: &Path, broker: u16) -> PathBuf {
    dir.join(format!("audit-{broker}.log"))
}

/// Says at which brokers an administrator has not worked on its first connection since `began`.
pub(crate) fn check_connections(dir: &Path, name: &str, began: SystemTime) -> Vec<String> {
    let mut problems = Vec::new();
    for broker in 1..=BROKERS {
        let log = fs::read_to_string(audit_file(dir, broker)).unwrap();
        let mut times = first_uses(&log, &format!("admin/{name}"));
        times.retain(|time| *time >= began);
        times.sort();
        match times.as_slice() {
            [] => problems.push(format!("did not use broker {broker}")),
            [first, .., last] if *last > *first + DIALLING => {
                problems.push(format!(
                    "connected to broker {broker} {} times",
                    times.len()
                ));
            }
            _ => {}
        }
    }
    problems
}

/// When each connection of a principal has first read or written.
fn first_uses(log: &str, principal: &str) -> Vec<SystemTime> {
    let mut sessions = BTreeMap::new();
    let lines = log.split_inclusive('\n');
    for line in lines.filter(|line| line.ends_with('\n') && line.contains(principal)) {
        let entry: Value = line.parse().unwrap();
        let field = |name: &str| entry.get(name).and_then(Value::as_str).unwrap();
        let Ok(Start::Time(time)) = format!("time:{}", field("time")).parse() else {
            unreachable!("each line has a time: {line}");
        };
        sessions.entry(field("session").to_owned()).or_insert(time);
    }
    sessions.into_values().collect()
}
