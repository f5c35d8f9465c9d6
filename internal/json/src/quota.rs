//! Quotas and their usage.

use quorate::{Quota, QuotaReport};
use serde::Serialize;

/// A quota. Rates are in bytes per second, and `null` means unlimited.
#[derive(Debug, Serialize)]
pub struct QuotaView {
    principals: String,
    publish: Option<u64>,
    deliver: Option<u64>,
    connections: Option<u32>,
    used: Vec<QuotaUseView>,
}

#[derive(Debug, Serialize)]
struct QuotaUseView {
    broker: u16,
    publish: u64,
    deliver: u64,
    connections: u32,
    waiting: u32,
}

/// All quotas, and the brokers that did not report their usage.
#[derive(Debug, Serialize)]
pub struct QuotaListView {
    quotas: Vec<QuotaView>,
    unanswered: Vec<u16>,
}

impl From<&Quota> for QuotaView {
    fn from(quota: &Quota) -> Self {
        let used = quota.used.iter().map(|used| QuotaUseView {
            broker: used.broker.get(),
            publish: used.publish,
            deliver: used.deliver,
            connections: used.connections,
            waiting: used.waiting,
        });
        Self {
            principals: quota.principals.clone(),
            publish: quota.publish,
            deliver: quota.deliver,
            connections: quota.connections,
            used: used.collect(),
        }
    }
}

impl From<&QuotaReport> for QuotaListView {
    fn from(report: &QuotaReport) -> Self {
        Self {
            quotas: report.quotas.iter().map(QuotaView::from).collect(),
            unanswered: report.unanswered.iter().map(|id| id.get()).collect(),
        }
    }
}
