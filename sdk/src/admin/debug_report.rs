//! What one broker reports about itself, for a debug bundle.

use quorate_protocol::{BrokerId, ClusterStatusRequest, DebugPart, GetDebugReport, ListZones, rpc};

use crate::admin::Admin;
use crate::admin::cluster::ClusterStatus;
use crate::error::Result;

/// A part of what a broker reports about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DebugReport {
    /// Whole lines, at most 960,000 bytes.
    pub text: String,
    /// How many bytes at the end did not fit.
    pub left_out: u64,
}

impl Admin {
    /// Returns a part of what a broker reports about itself. It has no records, private keys or
    /// tokens. The broker needs no other one for it, and writes the request to its audit log.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// The broker does not answer within `client.request_timeout_ms`, or this
    /// client is not an administrator.
    pub async fn debug_report(&self, broker: BrokerId, part: DebugPart) -> Result<DebugReport> {
        let limit = self.handle.core.options.client.request_timeout;
        let report = self
            .ask_broker_within(limit, broker, rpc::DEBUG_REPORT, &GetDebugReport { part })
            .await?;
        Ok(DebugReport {
            text: report.text.into_string(),
            left_out: report.left_out,
        })
    }

    /// Returns the status of the cluster as this broker sees it. Brokers that cannot reach each
    /// other see it differently.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// The broker does not answer within `client.request_timeout_ms`, or this client is not
    /// authorized.
    pub async fn cluster_status_at(&self, broker: BrokerId) -> Result<ClusterStatus> {
        let limit = self.handle.core.options.client.request_timeout;
        let request = ClusterStatusRequest {
            partitions: false,
            after: None,
        };
        let status = self.ask_broker_with_fields(limit, broker, rpc::CLUSTER_STATUS, &request);
        let (status, fields) = status.await?;
        let zones = self.ask_broker_within(
            limit,
            broker,
            rpc::LIST_ZONES,
            &ListZones { partitions: true },
        );
        ClusterStatus::with_zones(&status, &fields, zones).await
    }
}
