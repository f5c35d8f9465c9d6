//! The context that every request handler receives.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_protocol::{ClientMeanWaits, ErrorCode, PublisherTopics, TopicSettings};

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
    pub(super) fields: &'a Mutex<BodyFields>,
}

/// The tagged fields of a reply that come from the same state as its body.
#[derive(Default)]
pub(super) struct BodyFields {
    pub(super) mean_waits: Option<ClientMeanWaits>,
    pub(super) publishers: Option<PublisherTopics>,
}

impl Running<'_> {
    /// Notes the settings in the reply, whose layout lacks one of them.
    pub(super) fn note_settings<'a>(&self, settings: impl IntoIterator<Item = &'a TopicSettings>) {
        self.fields.lock().publishers = PublisherTopics::of(settings);
    }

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
