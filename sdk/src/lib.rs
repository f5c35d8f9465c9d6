//! The Rust client of the Quorate message broker: producer, consumer, reader, admin.

#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod admin;
mod batch_filter;
mod broker_link;
mod budget;
mod client;
mod client_handle;
mod clock;
mod config;
mod congested_time;
mod connection;
mod consumer;
mod contexts;
#[doc(hidden)]
pub mod copy;
mod core;
mod error;
mod event;
mod expiry;
mod get;
mod group;
mod inherited;
mod issued_positions;
#[cfg(feature = "json")]
mod json;
mod keyed_semaphore;
mod leadership;
mod level;
mod message;
mod nearest;
mod page_collector;
mod parse;
mod platform;
mod pool;
mod position;
mod producer;
mod random;
mod reader;
mod record;
mod renewal;
mod requester;
mod retry;
mod rfc3339;
mod silence;
mod spool;
mod standby;
mod stats;
mod table;
mod throttling;
mod time_slice;
mod timers;
mod topic_details;
mod topology;

pub use admin::{
    AccessRule, AccessRules, AccessTest, Admin, Alarm, AlterTopic, AlteredTopic, AsideRecord,
    AsideRecords, BalanceReport, BalanceSettings, BalanceStep, Broker, BrokerBalance, BrokerState,
    BrokerStatus, ChangeAccess, ChangeCluster, Cluster, ClusterChanged, ClusterHealth,
    ClusterMember, ClusterStatus, ConfigureGroup, ConfiguredGroup, CreateJoinToken, CreateTopic,
    CreatedTopic, DebugReport, DeleteRecords, DeleteTopic, DeletedRecords, GatewayTokenKind,
    GatewayTokenSummary, GroupDescription, GroupMember, GroupPartition, GroupSummary, HistoryEntry,
    Job, JobCounts, JobCursor, JobHolder, JobPage, JobQuery, JobState, JoinTokenSummary,
    JoinedBroker, JoinedCluster, MetadataStatus, MoveProgress, MoveReason, MovedPosition,
    NewGatewayToken, NewJoinToken, Partial, PartitionCounts, PartitionDescription, PartitionHealth,
    ProducerName, Quota, QuotaReport, QuotaUse, RecordAddress, RedriveDeadLetters, ResetCounts,
    ResetGroup, Revocation, RevocationReport, Revoke, SetBalancing, SetQuota, SetTopicQuota,
    TopicDescription, TopicQuota, TopicQuotaUse, TopicSummary, UsedAccess, UsedAccessReport,
    ZoneStatus,
};
#[doc(hidden)]
pub use batch_filter::{BatchFilter, SkippedBatches};
#[doc(hidden)]
pub use broker_link::BrokerLink;
pub use client::{Client, ClientBuilder};
#[doc(hidden)]
pub use config::check_named_context;
#[doc(hidden)]
pub use config::is_secret_option;
pub use config::{
    Commit, Compression, Flush, OnTruncated, Partitioner, Storage, TopicSettings, Variable,
    WhenFull, WhenSlow, environment_options, option_of_variable,
};
#[doc(hidden)]
pub use connection::Environment;
#[doc(hidden)]
pub use connection::renewal_help;
pub use consumer::{Position, Subscribe, SubscribeTopics, Subscription, TopicsSubscription};
pub use contexts::Contexts;
#[doc(hidden)]
pub use contexts::KnownCluster;
pub use error::{Error, ErrorKind, Result};
pub use event::{Event, Events, QuotaLimit};
pub use get::Get;
pub use group::{
    BatchWait, Group, GroupRecord, JoinGroup, LoanReceipt, PartitionChange, PartitionNotice,
    PartitionNotices, RecordPlace, SettleRecords, SettledRecords,
};
pub use inherited::InheritedSetting;
pub use level::AckLevel;
pub use message::{Message, MessageRef};
pub use pool::State;
pub use position::{End, Start};
pub use producer::{
    BatchReceipt, BatchReport, Delivery, Permit, Producer, ProducerBuilder, Publish, ReportSink,
    TrySendError, Undelivered,
};
pub use quorate_protocol::{
    BrokerId, ClusterId, DebugPart, ErrorCode, ErrorInfo, Generation, GroupOrder, GroupSettings,
    GroupStart, HybridTime, LogIndex, MemberId, MessageId, Offset, Outcome, PartitionId, Term,
    TopicId,
};
pub use reader::{Read, ReadStream};
pub use record::{Cursor, Gap, GapReason, Headers, Page, Receipt, Record};
pub use renewal::{RenewCertificate, RenewedCertificate};
pub use requester::{Ask, OpenRequester, Requester};
pub use spool::{OpenSpool, RejectedMessage, Spool, SpoolMessages, SpoolStatus};
#[doc(hidden)]
pub use spool::{SpoolDirectory, SpoolFile};
pub use stats::{CloseReport, LinkStats, Stats};
pub use table::{OpenTable, Table};
#[doc(hidden)]
pub use topic_details::TopicDetails;
