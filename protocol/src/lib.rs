//! A part of Quorate that is not meant for applications, which use the crate `quorate`.
//!
//! The formats of the wire and the disk: frames, messages, record batches, ids, error codes.
//!
//! Invariant: no I/O, no clock, no entropy. Bytes from outside give a value or an error, never a
//! panic, and never an allocation that is large compared with their number.

#![forbid(unsafe_code)]

mod access;
mod admin;
mod balance;
mod batch;
mod boundaries;
mod bounded;
mod certificate;
mod checksum;
mod client_list;
mod cluster;
mod consumer_group;
mod control;
mod copy;
mod debug;
mod deliveries;
mod error_code;
mod filter;
mod frame;
mod gateway;
mod group_admin;
mod group_control;
mod group_moves;
mod group_owner;
mod group_position;
mod group_settings;
mod hello;
mod history;
mod ids;
pub mod internal;
mod jobs;
mod join;
mod kind;
mod leases;
mod message;
mod message_id;
mod name;
mod operation;
mod partitioning;
mod pattern;
mod peer;
mod permission;
mod produce;
mod producer_names;
pub mod quantity;
mod quota;
mod range_set;
mod revocation;
mod session;
mod spelling;
mod spool;
mod stream;
mod subscribe;
mod tagged_reply;
mod topic_settings;
mod topology;
mod varint;
mod wire_code;
mod zones;

pub use access::{
    AccessRuleList, AccessRuleText, AccessRulesChanged, AccessTested, AccessTrial,
    AccessTrialEnded, ChangeAccessRules, EndAccessTrial, ListAccessRules, ListUsedAccess,
    ShowAccessTrial, TestAccess, TryAccessRules, UsedAccessList, UsedAccessText,
};
pub use admin::{
    AlterTopic, CheckGrowth, CreateTopic, DedupWindow, DeleteRecords, DeleteTopic, DeletedRange,
    DescribeTopic, ListTopicPage, ListTopics, PartitionDescription, RecordsDeleted, TopicAltered,
    TopicCreated, TopicDeleted, TopicDescription, TopicList, TopicSummary,
};
pub use balance::{
    BalanceReport, BalanceSettings, BalanceStep, BrokerBalance, ChangeBalancing, LedTraffic,
    MoveProgress, MoveReason, PeerLoad, PeerLoadReply, ShowBalance,
};
pub use batch::{
    Attributes, BATCH_BYTES_MAX, BATCH_HEADER_LEN, BROKER_HEADER_LEN, BatchBuilder, BatchError,
    BatchIdentity, Codec, ControlRecord, ControlType, DraftBatch, Headers, RECORDS_PER_BATCH_MAX,
    RECORDS_WITH_IDS_MAX, RecordBatch, RecordDraft, RecordRun, RecordView, Records, RunOrigin,
    RunPosition, Stamp, UNCOMPRESSED_BYTES_MAX, compress, control_batch, decompress, records,
};
pub use boundaries::{
    ASKED_IDS_MAX, BOUNDARIES_MAX, Boundary, GrownTopic, GrownTopics, Growth, Growths,
    OLDER_KEYS_MAX, PassBoundary, PeerBoundary, PeerCommitBoundary, PeerFindIds, PeerFindOlder,
    PeerFoundIds, PeerOlderKeys, Stretch,
};
pub use bounded::{Blob, Bounded, Text, TooLong};
pub use certificate::{CertificateRenewed, RenewCertificate};
pub use checksum::{Crc32c, crc32c};
pub use client_list::{ClientList, ClientMeanWaits, LISTED_CLIENTS_MAX, ListClients, ListedClient};
pub use cluster::{
    Alarm, BrokerState, BrokerStatus, ClusterChange, ClusterChangeKind, ClusterChanged,
    ClusterHealth, ClusterStatus, ClusterStatusRequest, PartitionCursor, PartitionHealth,
};
pub use consumer_group::{
    Announce, Assign, AssignDetails, AssignTerm, Claim, Demand, FailedRecord, Fetch, GroupJoin,
    GroupJoined, GroupParams, GroupSetting, Inherited, InheritedSetting, LeaseGrant, Missed,
    Recall, Settle, Settled, Suspects, Unassign, offset_ranges, offset_runs,
};
pub use control::{ForCaller, GoAway, GoAwayReason, Ping, Pong, Reply, Request, TopologyUpdate};
pub use copy::{
    COPY_BATCH_EXTRA_BYTES, Copied, CopyList, CopyMark, CopyMarks, CopyPromoted, CopyState,
    CopyStateParams, CopyStep, CreateCopy, DefinedGroup, DefinedGroups, GroupPauses, ListCopies,
    ListDefinedGroups, ListedCopy, MarkCopies, PositionPiece, PositionPieces, PromoteCopy,
    RestoreGroup, copy_batch_prefix,
};
pub use debug::{DebugPart, DebugText, GetDebugReport};
pub use deliveries::{
    AnswerDeliveries, DeliveriesAnswered, DeliveryNumbers, HoldMode, MemberState, MemberWorker,
    NumberDeliveries, ReceiptsFailed, RemoteWorker, WorkerResumed, delivery_id, delivery_number,
    is_delivery_of,
};
pub use error_code::{ErrorClass, ErrorCode, ErrorInfo, Outcome, ParseCodeError};
pub use filter::{MatchingRecords, RecordFilter};
pub use frame::{FRAME_HEADER_LEN, Flags, FrameError, FrameHeader, TRACE_LEN};
pub use gateway::{
    CreateGatewayToken, FindGateway, GatewayFound, GatewayTokenCreated, GatewayTokenInfo,
    GatewayTokenList, ListGatewayTokens, WithdrawGatewayToken,
};
pub use group_admin::{
    ChangeGroup, DescribeGroup, DropParked, GroupChangeKind, GroupChanged, GroupDescription,
    GroupList, GroupMember, GroupMembers, GroupPartition, GroupSet, GroupSummary, GroupSurvey,
    GroupWork, ListGroupMembers, ListGroups, ListParked, MovedPosition, ParkedList, ParkedRecord,
    PartitionWork, SetGroup, SurveyGroup, TopicSurvey,
};
pub use group_control::{
    AddGroupTopic, DeadLetterCounts, GroupStatus, GroupStatuses, GroupTopicAdded, MetadataEpoch,
    PauseGroup, PauseTimes, ResumeGroup,
};
pub use group_moves::{GroupMoved, MoveCounts, MoveGroup};
pub use group_owner::{GroupOwner, GroupOwnerText, GroupOwners, RestoreGroupOwner};
pub use group_position::{FailedPosition, GroupPosition, ParkedReason, PositionError};
pub use group_settings::{GroupOrder, GroupSettingError, GroupSettings, GroupStart};
pub use hello::{
    BrokerInfo, ClusterIdentity, FEATURE_CERTIFICATES, FEATURE_CLUSTER_ID, FEATURE_LEVELS,
    FIRST_BATCH_BYTES_MAX, Hello, HelloAck, HelloReject, LEVEL_MIN, OLDEST_RELEASE,
    PROTOCOL_VERSION, REQUIRED_FEATURES,
};
pub use history::{HistoryEntryText, HistoryList, ListHistory};
pub use ids::{
    BrokerId, ByteSize, ClusterId, ConsumerGroupId, Credit, Generation, GroupId, GroupTag,
    HybridTime, InstanceId, LogIndex, MemberId, MessageId, Offset, ParseIdError, PartitionId,
    ProducerEpoch, ProducerId, ReplicaId, Sequence, SessionId, StorageId, Term, TopicId,
};
pub use internal::retries::retry_wait;
pub use jobs::{
    Backoffs, ChangeJob, CountRemovedJobs, JobChanged, JobContents, JobDetails, JobHolder, JobList,
    JobPlace, JobRetries, JobRetry, JobState, ListJobs, ListedJob, MemberName, MemberProcess,
    MemberProcesses, RemovedJobs,
};
pub use join::{
    AuthorityFile, BrokerJoined, ClusterJoined, CreateJoinToken, JoinAsBroker, JoinCluster,
    JoinTokenCreated, JoinTokenInfo, JoinTokenList, JoinTokenWithdrawn, JoinedMember,
    ListJoinTokens, WithdrawJoinToken,
};
pub use kind::{Kind, Limits};
pub use leases::{
    AnswerLeases, FailedLease, LEASES_MAX, LeaseNotice, LeasedRecord, LeasesAnswered, LeasesSettled,
};
pub use message::{Body, DecodeError, Message};
pub use name::{NameError, TopicName};
pub use operation::{ClientRequest, Op, OpEffect, OpSpec, Rpc, rpc};
pub use partitioning::partition_of_key;
pub use pattern::{TopicPatterns, is_pattern, matches_pattern};
pub use peer::{
    BrokerHeartbeat, BrokerHeartbeatReply, Envelope, ExpiringRecords, FollowerState, IdleHeartbeat,
    LaneOpen, LedPartition, LedRange, PeerAlarms, PeerBody, PeerBootstrap, PeerClients, PeerClock,
    PeerClockReply, PeerConsumers, PeerConsumersReply, PeerDelayed, PeerEntry, PeerExpired,
    PeerFacts, PeerFigures, PeerForward, PeerForwarded, PeerHello, PeerHelloAck, PeerJoined,
    PeerMember, PeerMessage, PeerPurpose, PeerRanges, PeerRangesReply, PeerRetention, PeerStart,
    PeerStarts, PeerStatus, PeerTransfer, PrincipalCounters, SNAPSHOT_CHUNK_BYTES_MAX,
    SNAPSHOT_CHUNK_HEADER_LEN, SNAPSHOT_CHUNK_PREFIX_LEN, STARTS_FEATURE, SnapshotChunk,
    SnapshotDone, SnapshotFile, SnapshotFileKind, SnapshotManifest, SnapshotOpen, SnapshotResume,
};
pub use permission::{Access, Permission, Resource};
pub use produce::{
    Ack, AckLevel, Acks, KnownRecord, Nack, PUBLISH_HEADER_LEN, PUBLISH_PREFIX_LEN, PublishHeader,
    Rewind,
};
pub use producer_names::{
    ListProducerNames, ListedProducerName, ProducerNameList, SelectProducerNames,
};
pub use quota::{
    ChangeQuota, ChangeTopicQuota, ListQuotas, QUOTAS_MAX, QuotaInfo, QuotaList, QuotaText,
    REDRIVE_TOPIC_PREFIX, TOPIC_QUOTA_PREFIX, Throttled, TopicLimits, TopicQuotaInfo,
    TopicQuotaList,
};
pub use range_set::RangeSet;
pub use revocation::{
    ChangeRevocation, ListRevocations, RevocationChanged, RevocationList, RevocationText,
};
pub use session::{InitProducer, MetadataReply, MetadataRequest, ProducerGranted};
pub use spelling::{edit_distance, similar_names};
pub use spool::{FindSpool, SpoolFound, SpoolPosition};
pub use stream::{
    COMPACTED_KEY_BYTES_MAX, DEAD_LETTER_HEADERS, DELIVER_AT_HEADER, EXPIRES_HEADER, EndPosition,
    FindNewest, NEWEST_BYTES_MAX, NewestFound, NewestParams, ORIGINAL_PUBLISHER_HEADER,
    ProduceParams, ReadParams, SlowPolicy, Start, StartPosition, StreamAccept, StreamOpen,
    StreamReject, StreamType, SubscribeParams, TakeoverParams, UnknownPosition, Until,
};
pub use subscribe::{
    Audience, Compaction, CreditGrant, End, Gap, GapReason, MarkTimes, Progress, ReadEnd, TimeMark,
    records_header,
};
pub use tagged_reply::{
    GroupUses, OmittedTopic, PublisherTopics, StartingBrokers, StatusNotes, TaggedField,
    TaggedFields, TaggedReply, TopicCensus, TopicOrigin,
};
pub use topic_settings::{SettingKind, SettingUpdate, TopicSetting};
pub use topology::{PartitionInfo, StorageMode, TopicInfo, TopicSettings};
pub use varint::{put_varint, take_varint};
pub use zones::{
    FindReplica, FollowerParams, ListZones, ReadBarrier, ReplicaFound, ZONE_BYTES_MAX,
    ZONE_NAME_FORM, ZoneInfo, ZoneList, is_zone_name,
};
