//! What each feature level adds. Level 1 is version 0.1.
//!
//! Below its level a feature is refused or left out, because a broker of an earlier version may
//! still have to read what is stored or sent. The number of a released feature never changes.
//! `CHANGELOG.md` has a summary for users, under "Upgrade" of each release since 0.9.

// Level 2: version 0.2

/// The checkpoint of the metadata ends with tagged parts.
pub const CHECKPOINT_PARTS_LEVEL: u16 = 2;
/// The metadata keeps a history of the changes that administrators made.
pub const HISTORY_LEVEL: u16 = 2;
/// Consumer groups.
pub const GROUPS_LEVEL: u16 = 2;
/// Access rules in the metadata.
pub const ACCESS_RULES_LEVEL: u16 = 2;
/// Join tokens.
pub const JOIN_TOKENS_LEVEL: u16 = 2;
/// Revocations of certificates.
pub const REVOCATIONS_LEVEL: u16 = 2;
/// An existing topic can be changed.
pub const ALTER_TOPIC_LEVEL: u16 = 2;
/// Compacted topics.
pub const COMPACTION_LEVEL: u16 = 2;
/// Records can be deleted, and are hidden before their segment is removed.
pub const HIDDEN_RECORDS_LEVEL: u16 = 2;
/// The removal of a broker lowers the number of replicas if too few brokers remain.
pub const FEWER_REPLICAS_LEVEL: u16 = 2;

// Level 3: version 0.3

/// The cluster has an id.
pub const CLUSTER_ID_LEVEL: u16 = 3;
/// Small writes of many partitions share one flush of the journal.
pub const JOURNAL_LEVEL: u16 = 3;
/// Replicas close a segment whenever the leader asks for it.
pub const CLOSE_SEGMENT_LEVEL: u16 = 3;
/// Older message ids are kept in files.
pub const ID_FILES_LEVEL: u16 = 3;
/// Partitions store the positions of spools.
pub const SPOOLS_LEVEL: u16 = 3;
/// Blocks of producer ids come from ranges.
pub const PRODUCER_RANGES_LEVEL: u16 = 3;
/// The command `Placed`, which places new replicas by the conditions of the brokers.
pub const PLACEMENT_LEVEL: u16 = 3;
/// The balancer.
pub const BALANCING_LEVEL: u16 = 3;
/// Zones.
pub const ZONES_LEVEL: u16 = 3;
/// Topics that are read-only copies.
pub const COPY_LEVEL: u16 = 3;
/// Quotas of principals.
pub const QUOTAS_LEVEL: u16 = 3;
/// The metadata stores the tokens and logouts of gateways.
pub const GATEWAY_TOKENS_LEVEL: u16 = 3;
/// The issue of a credential is a command, so it is ordered with revocations.
pub const ISSUED_CREDENTIALS_LEVEL: u16 = 3;
/// Every broker authorizes the callers of gateways, and access rules can name consumer groups.
pub const TEAMS_LEVEL: u16 = 3;
/// A consumer group stores its authors, and which partitions were created after it.
pub const GROUP_ORIGIN_LEVEL: u16 = 3;
/// Cursors store receipt leases, due times and reasons of parked records, and can be replaced.
pub const CURSOR_DETAILS_LEVEL: u16 = 3;
/// Brokers answer `PeerConsumers`: which topics a consumer group consumes.
pub const PEER_CONSUMERS_LEVEL: u16 = 3;
/// Brokers know `PeerDelayed`.
pub const PEER_DELAYED_LEVEL: u16 = 3;

// Level 4: version 0.4

/// Idle partitions share one heartbeat for each pair of brokers.
pub const BROKER_HEARTBEAT_LEVEL: u16 = 4;
/// The removal of a broker can be cancelled.
pub const CANCEL_REMOVAL_LEVEL: u16 = 4;
/// The marks of copies, and the fence.
pub const STANDBY_LEVEL: u16 = 4;
/// Quotas of topics.
pub const TOPIC_QUOTA_LEVEL: u16 = 4;
/// The action `backup` in access rules.
pub const BACKUP_ACTION_LEVEL: u16 = 4;
/// The files of a backup are merged.
pub const MERGED_BACKUP_LEVEL: u16 = 4;
/// All brokers report the lifetimes of their certificates.
pub const CERTIFICATE_LIFETIME_LEVEL: u16 = 4;
/// Brokers answer `PEER_CLIENTS`: the connections and traffic of each principal.
pub const PEER_CLIENTS_LEVEL: u16 = 4;

// Level 5: version 0.5

/// Brokers answer `PEER_READ_INDEX`.
pub const READ_INDEX_LEVEL: u16 = 5;
/// Brokers answer `PEER_CHECK_COPY`, and a move waits for that check.
pub const COPY_CHECK_LEVEL: u16 = 5;
/// The last use of each consumer group is stored.
pub const GROUP_USES_LEVEL: u16 = 5;
/// Names of producers have a principal and a time, and can be deleted.
pub const PRODUCER_NAMES_LEVEL: u16 = 5;
/// Revocations expire.
pub const REVOCATION_EXPIRY_LEVEL: u16 = 5;
/// A redrive topic counts as a topic of its dead-letter topic's quota.
pub const REDRIVE_QUOTA_LEVEL: u16 = 5;
/// A broker tells the others of the alarm about its own tables. One of an earlier version would
/// call the cluster degraded, which stops a rolling restart.
pub const TABLE_ALARM_LEVEL: u16 = 5;
/// The encrypted blocks of a backup have the readable part of their file as associated data.
pub const BOUND_BACKUP_LEVEL: u16 = 5;

// Level 6: version 0.6

/// The checkpoint of a snapshot may be that at the end of one of its segments.
pub const LATER_CHECKPOINT_LEVEL: u16 = 6;
/// The reply to `PEER_CHECK_COPY` says whether the check advances.
pub const CHECK_PROGRESS_LEVEL: u16 = 6;
/// One record of a consumer group can be retried, or marked as done.
pub const JOB_ACTIONS_LEVEL: u16 = 6;
/// Cursors store the reasons of failed records that are not parked.
pub const RETRY_REASONS_LEVEL: u16 = 6;
/// A consumer group can be replayed.
pub const REPLAY_LEVEL: u16 = 6;
/// A full history evicts resets and replays of consumer groups before other changes.
pub const HISTORY_EVICTION_LEVEL: u16 = 6;

// Level 7: version 0.7

/// Receipts have the numbers of their deliveries, and cursors store the workers of leases.
pub const DELIVERIES_LEVEL: u16 = 7;

/// A starting broker tells the others how many replicas it has opened.
pub const START_PROGRESS_LEVEL: u16 = 7;
/// A replay in key order leaves running records with their holders.
pub const REWIND_LEVEL: u16 = 7;

/// A consumer group can be paused.
pub const PAUSE_LEVEL: u16 = 7;
/// A leader gives its partition the positions of all consumer groups of the topic.
pub const GROUP_TOPICS_LEVEL: u16 = 7;

// Level 8: version 0.8

/// Cursors mark the members that give out only stored leases, and no new leader waits for these.
pub const STORED_LEASES_LEVEL: u16 = 8;
/// A stored lease says whether its worker has got other records with it.
pub const LEASE_NEIGHBOURS_LEVEL: u16 = 8;
/// New tables of message ids have a filter of 16 bits per id.
pub const LARGER_FILTERS_LEVEL: u16 = 8;

// Level 9: version 0.9

/// Cursors store how many attempts of a record have asked for a delay.
pub const WAITS_LEVEL: u16 = 9;

// Level 10: version 0.10

/// A new consumer group belongs to the application that has created it.
pub const GROUP_OWNERS_LEVEL: u16 = 10;
/// A partition stores the epoch of a named producer before its first batch.
pub const TAKEOVER_LEVEL: u16 = 10;
