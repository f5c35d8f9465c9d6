//! The context that every request handler receives.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::ClientMeanWaits;
use quorate_protocol::ErrorCode;

use crate::audit::AuditedAction;
use crate::consumer_groups::GroupError;
use crate::metadata::{Metadata, MetadataError};
use crate::session::connection::Session;
use crate::session::stream::Refusal;

/// A request in progress. The permission in the table of operations has been checked.
pub(super) struct Running<'a> {
    pub(super) session: &'a Arc<Session>,
    /// The number of the request in the log.
    pub(super) number: u64,
    /// Records changes in the cluster's history.
    pub(super) metadata: Metadata,
    /// `None` if the request is not audited, as a dry run.
    pub(super) action: Option<&'a AuditedAction>,
    /// A tagged field of the reply that comes from the same measurement as its body.
    pub(super) mean_waits: &'a Mutex<Option<ClientMeanWaits>>,
}

impl Running<'_> {
    /// Call before a change in a partition's log, which the next leader may commit after this
    /// broker has crashed.
    pub(super) async fn audit_intent(&self) {
        if let Some(action) = self.action {
            Box::pin(self.session.requester().record_intent(action.clone())).await;
        }
    }
}

impl From<GroupError> for Refusal {
    fn from(error: GroupError) -> Self {
        Self::new(error.code, error.detail)
    }
}

impl From<MetadataError> for Refusal {
    fn from(error: MetadataError) -> Self {
        Self::new(error.code, error.detail)
    }
}

/// The refusal of a request with a value that is not valid.
pub(super) fn invalid(detail: impl ToString) -> Refusal {
    Refusal::new(ErrorCode::INVALID_ARGUMENT, detail.to_string())
}
