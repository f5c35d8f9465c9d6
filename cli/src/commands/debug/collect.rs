//! Requests the files of a debug bundle from all brokers concurrently, and records what is missing.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::admin::{Admin, ClusterStatus, DebugReport, PartitionHealth};
use quorate::{BrokerId, DebugPart, ErrorCode};
use quorate_json::ClusterView;
use serde::Serialize;
use serde_json::json;

use crate::failure::Failure;

/// How long all pages of the partitions' status may take together.
const PARTITIONS_TIME_MAX: Duration = Duration::from_secs(10);
const PARTS: [(DebugPart, &str); 4] = [
    (DebugPart::CONFIGURATION, "quorate.toml"),
    (DebugPart::METRICS, "metrics.txt"),
    (DebugPart::LOG, "log.txt"),
    (DebugPart::DOCTOR, "doctor.json"),
];

/// Something that a bundle lacks.
#[derive(Debug, Serialize)]
pub(super) struct MissingPart {
    /// The name of the broker; `None`: the cluster.
    pub(super) broker: Option<String>,
    /// The name of the file; `None`: the broker's whole report.
    pub(super) file: Option<&'static str>,
    pub(super) reason: String,
}

#[derive(Debug, Default)]
pub(super) struct BundleContent {
    pub(super) cluster: String,
    pub(super) brokers: Vec<String>,
    /// Paths and texts.
    pub(super) files: Vec<(String, String)>,
    pub(super) missing: Vec<MissingPart>,
}

/// Collects the brokers' reports. Fails if this client is not an administrator.
pub(super) async fn collect(admin: &Admin) -> Result<BundleContent, Failure> {
    let cluster = admin.cluster().await?;
    let status = admin.cluster_status().await;
    let mut brokers: BTreeMap<_, _> = cluster
        .brokers
        .into_iter()
        .map(|broker| (broker.id, broker.name))
        .collect();
    // The status also lists brokers that have never started.
    let members = status.iter().flat_map(|status| &status.brokers);
    brokers.extend(members.map(|broker| (broker.id, broker.name.clone())));
    let reports = join_all(brokers.iter().map(|(id, name)| of_broker(admin, *id, name)));
    let (mut content, reports) = tokio::join!(of_cluster(admin, status), reports);
    for report in reports {
        let report = report?;
        content.files.extend(report.files);
        content.missing.extend(report.missing);
    }
    content.cluster = cluster.name;
    content.brokers = brokers.into_values().collect();
    Ok(content)
}

async fn of_cluster(admin: &Admin, status: quorate::Result<ClusterStatus>) -> BundleContent {
    let mut content = BundleContent::default();
    let file = "status.json";
    let mut add_missing = |reason| {
        content.missing.push(MissingPart {
            broker: None,
            file: Some(file),
            reason,
        })
    };
    match status {
        Ok(status) => {
            let partitions =
                match tokio::time::timeout(PARTITIONS_TIME_MAX, admin.cluster_partitions()).await {
                    Ok(answer) => answer.map_err(|error| error.to_string()),
                    Err(_) => Err(format!("no complete answer within {PARTITIONS_TIME_MAX:?}")),
                };
            let partitions = partitions.unwrap_or_else(|reason| {
                add_missing(format!("it lacks the partitions: {reason}"));
                Vec::new()
            });
            content
                .files
                .push((file.to_owned(), status_text(&status, &partitions)));
        }
        Err(error) => add_missing(error.to_string()),
    }
    content
}

async fn of_broker(admin: &Admin, id: BrokerId, name: &str) -> Result<BundleContent, Failure> {
    let mut report = BrokerFiles {
        name,
        directory: format!(
            "brokers/{}",
            file_name(name).unwrap_or_else(|| id.to_string())
        ),
        content: BundleContent::default(),
    };
    // The first request probes the broker, so that a broker that is down costs only one timeout.
    match admin.debug_report(id, DebugPart::HEALTH).await {
        Ok(health) => {
            report.add_report("health.json", Ok(health));
            let parts = PARTS.map(async |(part, file)| (file, admin.debug_report(id, part).await));
            for (file, answer) in join_all(parts).await {
                report.add_report(file, answer);
            }
        }
        Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED => return Err(error.into()),
        Err(error) => {
            report.add_missing(None, error.to_string());
            return Ok(report.content);
        }
    }
    match admin.cluster_status_at(id).await {
        Ok(status) => report.add("status.json", status_text(&status, &[])),
        Err(error) => report.add_missing(Some("status.json"), error.to_string()),
    }
    Ok(report.content)
}

struct BrokerFiles<'a> {
    name: &'a str,
    directory: String,
    content: BundleContent,
}

impl BrokerFiles<'_> {
    fn add(&mut self, file: &str, text: String) {
        self.content
            .files
            .push((format!("{}/{file}", self.directory), text));
    }

    fn add_report(&mut self, file: &'static str, answer: quorate::Result<DebugReport>) {
        match answer {
            Ok(DebugReport { text, left_out, .. }) => {
                self.add(file, text);
                if left_out > 0 {
                    self.add_missing(Some(file), format!("its last {left_out} bytes did not fit"));
                }
            }
            Err(error) => self.add_missing(Some(file), error.to_string()),
        }
    }

    fn add_missing(&mut self, file: Option<&'static str>, reason: String) {
        let broker = Some(self.name.to_owned());
        self.content.missing.push(MissingPart {
            broker,
            file,
            reason,
        });
    }
}

fn status_text(status: &ClusterStatus, partitions: &[PartitionHealth]) -> String {
    format!("{:#}\n", json!(ClusterView::new(status, partitions)))
}

/// A name that a broker has sent, if it is safe to use as a file name.
pub(super) fn file_name(name: &str) -> Option<String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_safe = name.starts_with(|first| first != '.') && name.bytes().all(is_plain);
    is_safe.then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_cannot_leave_its_directory() {
        assert_eq!(file_name("broker-1.eu").unwrap(), "broker-1.eu");
        for name in ["", "..", "a/b", "/a"] {
            assert_eq!(file_name(name), None, "{name}");
        }
    }
}
