//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! Converts results of the client to JSON. The `quorate` command, the C library and the HTTP
//! gateway use the same fields.
//!
//! Fields are added, never renamed or removed, because scripts read them. A result whose fields
//! have the names and units of its JSON derives `Serialize` in the client, and needs no view here
//! unless the OpenAPI document describes it.

#![forbid(unsafe_code)]

mod access;
mod balance;
mod clients;
mod cluster;
mod event;
mod group;
mod group_move;
mod group_status;
mod job;
mod outcome;
mod quota;
mod receipt;
mod record;
mod spool;
mod time;
mod topic;
mod zones;

pub use access::{ChangeView, HistoryView, RuleView};
pub use balance::{BalanceSettingsView, BalanceView};
pub use clients::ClientListView;
pub use cluster::{
    AlarmView, BrokerView, ClusterView, LagView, MetadataView, PartitionCountsView,
    PartitionHealthView,
};
pub use event::{EventView, InheritedView};
pub use group::{
    ConfiguredGroupView, DropView, GroupDetailsView, GroupListView, GroupMemberView,
    GroupPartitionView, ListedGroupView, OlderRecordsView, OwnedPartitionView, ParkedRecordView,
    ParkedView, RedriveView,
};
pub use group_move::{GroupMoveView, MovedPositionView, ResetCountsView};
pub use group_status::{DeadLettersView, PauseChangeView, PauseView};
pub use job::{JobChangeView, JobHolderView, JobView, JobsView};
pub use outcome::outcome_name;
pub use quota::{QuotaListView, QuotaView, TopicQuotaView};
pub use receipt::ReceiptView;
pub use record::{HeadersView, PageView, RecordView};
pub use spool::{RejectedMessageView, SpoolView};
pub use time::{parse_time, seconds, timestamp};
pub use topic::{
    AlteredView, CreatedView, DeletedRangeView, DeletedRecordsView, KeyPartitionView,
    PartitionView, RecordDeletionView, TopicDetailsView, TopicView, TopicsView,
};
pub use zones::ZoneView;
