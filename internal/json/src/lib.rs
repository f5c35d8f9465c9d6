//! Converts results of the client to JSON. The `quorate` command, the C library and the HTTP
//! gateway use the same fields.
//!
//! Fields are added, never renamed or removed, because scripts read them.

#![forbid(unsafe_code)]

mod access;
mod cluster;
mod event;
mod group;
mod outcome;
mod quota;
mod receipt;
mod record;
mod time;
mod topic;

pub use access::ChangeView;
pub use access::HistoryView;
pub use access::RuleView;
pub use cluster::AlarmView;
pub use cluster::BrokerView;
pub use cluster::ClusterView;
pub use cluster::LagView;
pub use cluster::MetadataView;
pub use cluster::PartitionCountsView;
pub use cluster::PartitionHealthView;
pub use event::EventView;
pub use event::InheritedView;
pub use group::AsideRecordView;
pub use group::AsideView;
pub use group::ConfiguredGroupView;
pub use group::DropView;
pub use group::GroupDescriptionView;
pub use group::GroupMemberView;
pub use group::GroupPartitionView;
pub use group::GroupView;
pub use group::GroupsView;
pub use group::MovedPositionView;
pub use group::OwnedPartitionView;
pub use group::RedriveView;
pub use group::ResetView;
pub use outcome::outcome_name;
pub use quota::QuotaListView;
pub use quota::QuotaView;
pub use receipt::ReceiptView;
pub use record::HeadersView;
pub use record::PageView;
pub use record::RecordView;
pub use time::parse_time;
pub use time::seconds;
pub use time::timestamp;
pub use topic::AlteredView;
pub use topic::CreatedView;
pub use topic::DeletedRangeView;
pub use topic::DeletedRecordsView;
pub use topic::DescriptionView;
pub use topic::PartitionView;
pub use topic::TopicView;
pub use topic::TopicsView;
