//! Quotas and their usage.

use quorate::{Quota, QuotaReport};
use serde::Serialize;

/// A quota. Rates are in bytes per second, and `null` means unlimited.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct QuotaView {
    quota: Quota,
}

/// All quotas, and the brokers that did not report their usage.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct QuotaListView {
    report: QuotaReport,
}

impl From<&Quota> for QuotaView {
    fn from(quota: &Quota) -> Self {
        let quota = quota.clone();
        Self { quota }
    }
}

impl From<&QuotaReport> for QuotaListView {
    fn from(report: &QuotaReport) -> Self {
        let report = report.clone();
        Self { report }
    }
}
