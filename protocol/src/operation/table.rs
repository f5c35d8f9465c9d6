//! The operations. A row has the code, the request, the reply, the effect, the permission, the name
//! in the audit log, and what the permission is checked on.
//!
//! The codes 24, 25, 27, 29, 52, 74 and 150 are retired, and are never assigned again.

use crate::bounded::Text;
use crate::operation::declare::operations;
use crate::permission::Resource;
use crate::{
    access, admin, balance, boundaries, certificate, client_list, cluster, copy, debug, deliveries,
    gateway, group_admin, group_control, group_moves, group_owner, history, jobs, join, leases,
    producer_names, quota, revocation, session, spool, stream, zones,
};

operations! {
    /// A decoded request of a client, with its operation.
    enum ClientRequest {
        /// The topics and brokers. Later changes of the requested topics are pushed.
        METADATA = 1: Metadata(session::MetadataRequest) -> session::MetadataReply,
            Read, Connect, "metadata", |r| only_topic(&r.topics);
        /// Id and epoch for a producer.
        INIT_PRODUCER = 2: InitProducer(session::InitProducer) -> session::ProducerGranted,
            Write, InitProducer, "init_producer", |_r| Resource::NONE;
        /// A new certificate for the client.
        RENEW_CERTIFICATE = 3: RenewCertificate(certificate::RenewCertificate) -> certificate::CertificateRenewed,
            Change, Connect, "certificate.renew", |_r| Resource::NONE;
        /// Create a topic.
        CREATE_TOPIC = 16: CreateTopic(admin::CreateTopic) -> admin::TopicCreated,
            Change, Create, "topic.create", |r| Resource::topic(&r.name);
        /// Create a topic that has the setting `store_publisher`.
        CREATE_PUBLISHER_TOPIC = 168: CreatePublisherTopic(admin::CreateTopic) -> admin::TopicCreated,
            Change, Create, "topic.create", |r| Resource::topic(&r.name);
        /// Delete a topic.
        DELETE_TOPIC = 17: DeleteTopic(admin::DeleteTopic) -> admin::TopicDeleted,
            Change, Delete, "topic.delete", |r| Resource::topic(&r.name);
        /// List all topics.
        LIST_TOPICS = 18: ListTopics(admin::ListTopics) -> admin::TopicList,
            Read, Connect, "list_topics", |_r| Resource::NONE;
        /// Describe a topic.
        DESCRIBE_TOPIC = 19: DescribeTopic(admin::DescribeTopic) -> admin::TopicDescription,
            Read, Describe, "describe_topic", |r| Resource::topic(&r.name);
        /// How far back the partitions that the broker leads remember message ids.
        DESCRIBE_DEDUP_WINDOW = 93: DescribeDedupWindow(admin::DescribeTopic) -> admin::DedupWindow,
            Read, Describe, "describe_topic", |r| Resource::topic(&r.name);
        /// Change a topic.
        ALTER_TOPIC = 20: AlterTopic(admin::AlterTopic) -> admin::TopicAltered,
            Change, Alter, "topic.alter", |r| Resource::topic(&r.name);
        /// Delete the oldest records of the partitions that the broker leads.
        DELETE_RECORDS = 21: DeleteRecords(admin::DeleteRecords) -> admin::RecordsDeleted,
            Change, Delete, "topic.delete_records", |r| Resource::topic(&r.name);
        /// The newest record of a key in a compacted topic, from the leader of its partition.
        FIND_NEWEST = 22: FindNewest(stream::FindNewest) -> stream::NewestFound,
            Read, Read, "read_history", |r| Resource::NONE.in_topic_with_id(r.topic);
        /// Delete a consumer group, or redeliver its parked records.
        CHANGE_GROUP = 26: ChangeGroup(group_admin::ChangeGroup) -> group_admin::GroupChanged,
            Change, ManageGroup, "group.change", |r| Resource::group(&r.name).in_topic(&r.topic);
        /// Create a consumer group, or change its settings.
        SET_GROUP = 28: SetGroup(group_admin::SetGroup) -> group_admin::GroupSet,
            Change, ManageGroup, "group.alter", |r| Resource::group(&r.name);
        /// As `ANSWER_DELIVERIES`, without numbers and worker. Only clients of 0.10 send it.
        ANSWER_LEASES = 30: AnswerLeases(leases::AnswerLeases) -> leases::LeasesAnswered,
            Write, Subscribe, "settle_loans", |r| receipts(r);
        /// The topics, which of their partitions the broker leads, and whether a consumer group has
        /// positions there.
        SURVEY_GROUP = 31: SurveyGroup(group_admin::SurveyGroup) -> group_admin::GroupSurvey,
            Read, DescribeGroup, "describe_group", |r| Resource::group(&r.name).in_topic(&r.topic);
        /// Status of the cluster.
        CLUSTER_STATUS = 32: ClusterStatus(cluster::ClusterStatusRequest) -> cluster::ClusterStatus,
            Read, DescribeCluster, "cluster_status", |_r| Resource::NONE;
        /// Change the cluster.
        CLUSTER_CHANGE = 33: ClusterChange(cluster::ClusterChange) -> cluster::ClusterChanged,
            Change, ManageCluster, "cluster.change", |_r| Resource::NONE;
        /// The load of the brokers, the running moves, and the steps that would balance the
        /// cluster.
        SHOW_BALANCE = 100: ShowBalance(balance::ShowBalance) -> balance::BalanceReport,
            Read, DescribeCluster, "show_balance", |_r| Resource::NONE;
        /// Pause or resume the balancer, or change its settings.
        CHANGE_BALANCING = 101: ChangeBalancing(balance::ChangeBalancing) -> balance::BalanceSettings,
            Change, ManageCluster, "balance.set", |_r| Resource::NONE;
        /// The newest changes of the cluster, with their authors.
        CLUSTER_HISTORY = 34: ClusterHistory(history::ListHistory) -> history::HistoryList,
            Read, DescribeCluster, "cluster_history", |_r| Resource::NONE;
        /// The positions of a consumer group in the partitions that the broker leads, with the
        /// numbers of running and delayed records.
        DESCRIBE_GROUP_WORK = 35: DescribeGroupWork(group_admin::DescribeGroup) -> group_admin::GroupWork,
            Read, DescribeGroup, "describe_group", |r| Resource::group(&r.name);
        /// As `LIST_MEMBER_PROCESSES`, without the processes. Only clients of 0.10 send it.
        LIST_GROUP_MEMBERS = 36: ListGroupMembers(group_admin::ListGroupMembers) -> group_admin::GroupMembers,
            Read, DescribeGroup, "describe_group", |r| Resource::group(&r.name);
        /// The consumer groups, as far as the broker leads partitions that they consume. The page
        /// after the last group is empty.
        LIST_GROUP_PAGE = 37: ListGroupPage(group_admin::ListGroups) -> group_admin::GroupList,
            Read, DescribeGroup, "list_groups", |_r| Resource::NONE;
        /// The records that a consumer group has parked in the partitions that the broker leads.
        LIST_PARKED = 38: ListParked(group_admin::ListParked) -> group_admin::ParkedList,
            Read, DescribeGroup, "list_aside", |r| Resource::group(&r.name).in_topic(&r.topic);
        /// Count parked records as done, in a partition that the broker leads.
        DROP_PARKED = 39: DropParked(group_admin::DropParked) -> group_admin::GroupChanged,
            Change, ManageGroup, "group.drop", |r| Resource::group(&r.name).in_topic(&r.at.topic);
        /// The access rules.
        LIST_ACCESS_RULES = 40: ListAccessRules(access::ListAccessRules) -> access::AccessRuleList,
            Read, DescribeCluster, "list_access_rules", |_r| Resource::NONE;
        /// Change the access rules.
        CHANGE_ACCESS_RULES = 41: ChangeAccessRules(access::ChangeAccessRules) -> access::AccessRulesChanged,
            Change, ManageCluster, "access.change", |_r| Resource::NONE;
        /// Whether a principal may do something.
        TEST_ACCESS = 42: TestAccess(access::TestAccess) -> access::AccessTested,
            Read, DescribeCluster, "test_access", |_r| Resource::NONE;
        /// A token with which a program joins the cluster.
        CREATE_JOIN_TOKEN = 43: CreateJoinToken(join::CreateJoinToken) -> join::JoinTokenCreated,
            Change, ManageCluster, "token.create", |_r| Resource::NONE;
        /// The join tokens.
        LIST_JOIN_TOKENS = 44: ListJoinTokens(join::ListJoinTokens) -> join::JoinTokenList,
            Read, ManageCluster, "list_join_tokens", |_r| Resource::NONE;
        /// Make a join token invalid.
        WITHDRAW_JOIN_TOKEN = 45: WithdrawJoinToken(join::WithdrawJoinToken) -> join::JoinTokenWithdrawn,
            Change, ManageCluster, "token.withdraw", |_r| Resource::NONE;
        /// The first certificate of a program that has a join token.
        JOIN_CLUSTER = 46: JoinCluster(join::JoinCluster) -> join::ClusterJoined,
            Change, Join, "certificate.issue", |_r| Resource::NONE;
        /// Add a broker that has a join token.
        JOIN_AS_BROKER = 47: JoinAsBroker(join::JoinAsBroker) -> join::BrokerJoined,
            Change, Join, "cluster.add", |_r| Resource::NONE;
        /// Change the access rules for a time.
        TRY_ACCESS_RULES = 48: TryAccessRules(access::TryAccessRules) -> access::AccessRulesChanged,
            Change, ManageCluster, "access.try", |_r| Resource::NONE;
        /// Keep the access rules that are on trial, or restore the earlier ones.
        END_ACCESS_TRIAL = 49: EndAccessTrial(access::EndAccessTrial) -> access::AccessTrialEnded,
            Change, ManageCluster, "access.undo", |_r| Resource::NONE;
        /// Until when access rules are on trial.
        SHOW_ACCESS_TRIAL = 50: ShowAccessTrial(access::ShowAccessTrial) -> access::AccessTrial,
            Read, DescribeCluster, "show_access_trial", |_r| Resource::NONE;
        /// What clients of the broker have done with topics.
        LIST_USED_ACCESS = 51: ListUsedAccess(access::ListUsedAccess) -> access::UsedAccessList,
            Read, ManageCluster, "list_used_access", |_r| Resource::NONE;
        /// The principals whose certificates are refused.
        LIST_REVOCATIONS = 53: ListRevocations(revocation::ListRevocations) -> revocation::RevocationList,
            Read, Backup, "list_revocations", |_r| Resource::NONE;
        /// Refuse certificates of a principal, or accept them again.
        REVOKE = 54: Revoke(revocation::ChangeRevocation) -> revocation::RevocationChanged,
            Change, ManageCluster, "certificate.revoke", |_r| Resource::NONE;
        /// Create, change or remove a quota.
        CHANGE_QUOTA = 56: ChangeQuota(quota::ChangeQuota) -> quota::QuotaText,
            Change, ManageCluster, "quota.set", |_r| Resource::NONE;
        /// The quotas that the client may see, with their use on the broker.
        LIST_QUOTAS = 57: ListQuotas(quota::ListQuotas) -> quota::QuotaList,
            Read, Connect, "list_quotas", |_r| Resource::NONE;
        /// Store a bearer token or a login link for all HTTP gateways.
        CREATE_GATEWAY_TOKEN = 84: CreateGatewayToken(gateway::CreateGatewayToken) -> gateway::GatewayTokenCreated,
            Change, ManageCluster, "gateway.token", |_r| Resource::NONE;
        /// The bearer tokens and login links.
        LIST_GATEWAY_TOKENS = 85: ListGatewayTokens(gateway::ListGatewayTokens) -> gateway::GatewayTokenList,
            Read, ManageCluster, "list_gateway_tokens", |_r| Resource::NONE;
        /// Make a bearer token or a login link invalid.
        WITHDRAW_GATEWAY_TOKEN = 86: WithdrawGatewayToken(gateway::WithdrawGatewayToken) -> gateway::GatewayTokenInfo,
            Change, ManageCluster, "gateway.withdraw", |_r| Resource::NONE;
        /// The port of the broker's HTTP gateway.
        FIND_GATEWAY = 87: FindGateway(gateway::FindGateway) -> gateway::GatewayFound,
            Read, DescribeCluster, "find_gateway", |_r| Resource::NONE;
        /// A part of what the broker reports about itself for a debug bundle.
        DEBUG_REPORT = 88: DebugReport(debug::GetDebugReport) -> debug::DebugText,
            Read, ManageCluster, "debug.report", |_r| Resource::NONE;
        /// How far a spool of this principal has come in a partition that the broker leads.
        FIND_SPOOL = 94: FindSpool(spool::FindSpool) -> spool::SpoolFound,
            Read, Publish, "publish", |r| Resource::NONE.in_topic_with_id(r.topic);
        /// Create a read-only topic that is filled through COPY streams.
        CREATE_COPY = 95: CreateCopy(copy::CreateCopy) -> admin::TopicCreated,
            Change, ManageCluster, "topic.create_copy", |r| Resource::topic(&r.topic.name);
        /// End the read-only state of a copy.
        PROMOTE_COPY = 96: PromoteCopy(copy::PromoteCopy) -> copy::CopyPromoted,
            Change, ManageCluster, "topic.promote", |r| Resource::topic(&r.name);
        /// The topics that were created as copies.
        LIST_COPIES = 97: ListCopies(copy::ListCopies) -> copy::CopyList,
            Read, Connect, "list_topics", |_r| Resource::NONE;
        /// The zones, and what would stop without each.
        LIST_ZONES = 98: ListZones(zones::ListZones) -> zones::ZoneList,
            Read, DescribeCluster, "list_zones", |_r| Resource::NONE;
        /// A replica in the client's zone, from the leader of the partition.
        FIND_REPLICA = 99: FindReplica(zones::FindReplica) -> zones::ReplicaFound,
            Read, Describe, "describe_topic", |r| Resource::NONE.in_topic_with_id(r.topic);
        /// The consumer groups with their settings, authors and times of creation.
        LIST_DEFINED_GROUPS = 110: ListDefinedGroups(copy::ListDefinedGroups) -> copy::DefinedGroups,
            Read, Backup, "list_groups", |_r| Resource::NONE;
        /// Create a consumer group as another cluster has it.
        RESTORE_GROUP = 111: RestoreGroup(copy::RestoreGroup) -> group_admin::GroupSet,
            Change, ManageCluster, "group.restore", |r| Resource::group(&r.group.name);
        /// Store a revocation of another cluster, with its time.
        RESTORE_REVOCATION = 112: RestoreRevocation(revocation::RevocationText) -> revocation::RevocationText,
            Change, ManageCluster, "certificate.revoke", |_r| Resource::NONE;
        /// Store up to when read-only copies are complete.
        MARK_COPIES = 113: MarkCopies(copy::MarkCopies) -> cluster::ClusterChanged,
            Write, ManageCluster, "topic.mark_copies", |_r| Resource::NONE;
        /// A part of a list of topics that does not fit one frame.
        LIST_TOPIC_PAGE = 140: ListTopicPage(admin::ListTopicPage) -> admin::TopicList,
            Read, Connect, "list_topics", |_r| Resource::NONE;
        /// Create, change or remove a quota on what topics store.
        CHANGE_TOPIC_QUOTA = 114: ChangeTopicQuota(quota::ChangeTopicQuota) -> quota::TopicQuotaInfo,
            Change, ManageCluster, "quota.set", |_r| Resource::NONE;
        /// The names of producers, in pages.
        LIST_PRODUCER_NAMES = 117: ListProducerNames(producer_names::ListProducerNames) -> producer_names::ProducerNameList,
            Read, DescribeCluster, "list_producer_names", |_r| Resource::NONE;
        /// Delete names of producers.
        DELETE_PRODUCER_NAMES = 118: DeleteProducerNames(producer_names::SelectProducerNames) -> cluster::ClusterChanged,
            Change, ManageCluster, "producer.delete", |_r| Resource::NONE;
        /// Deliver an unfinished record now, in a partition that the broker leads.
        RETRY_JOB = 151: RetryJob(jobs::ChangeJob) -> jobs::JobChanged,
            Change, ManageGroup, "group.retry", |r| Resource::group(&r.name).in_topic(&r.at.topic);
        /// Count an unfinished record as done, in a partition that the broker leads.
        FINISH_JOB = 152: FinishJob(jobs::ChangeJob) -> jobs::JobChanged,
            Change, ManageGroup, "group.done", |r| Resource::group(&r.name).in_topic(&r.at.topic);
        /// The members of a consumer group with their names, client ids and addresses, in pages.
        LIST_MEMBER_PROCESSES = 153: ListMemberProcesses(group_admin::ListGroupMembers) -> jobs::MemberProcesses,
            Read, DescribeGroup, "describe_group", |r| Resource::group(&r.name);
        /// Reset a consumer group, and count the records that change.
        RESET_GROUP = 154: ResetGroup(group_moves::MoveGroup) -> group_moves::GroupMoved,
            Change, ManageGroup, "group.reset", |r| Resource::group(&r.name).in_topic(&r.topic);
        /// Deliver records of a consumer group again, and keep the state of all earlier ones.
        REPLAY_GROUP = 155: ReplayGroup(group_moves::MoveGroup) -> group_moves::GroupMoved,
            Change, ManageGroup, "group.replay", |r| Resource::group(&r.name).in_topic(&r.topic);
        /// Answers for records of a work queue, and leases that outlast their member.
        ANSWER_DELIVERIES = 156: AnswerDeliveries(deliveries::AnswerDeliveries) -> deliveries::DeliveriesAnswered,
            Write, Subscribe, "settle_loans", |r| receipts(&r.leases);
        /// Give the members of a consumer group no further records.
        PAUSE_GROUP = 157: PauseGroup(group_control::PauseGroup) -> group_control::MetadataEpoch,
            Change, ManageGroup, "group.pause", |r| Resource::group(&r.name);
        /// End the pause of a consumer group.
        RESUME_GROUP = 158: ResumeGroup(group_control::ResumeGroup) -> group_control::MetadataEpoch,
            Change, ManageGroup, "group.resume", |r| Resource::group(&r.name);
        /// Give a consumer group positions in the partitions of a topic that the broker leads.
        ADD_GROUP_TOPIC = 159: AddGroupTopic(group_control::AddGroupTopic) -> group_control::GroupTopicAdded,
            Change, ManageGroup, "group.add_topic", |r| Resource::group(&r.name).in_topic(&r.topic);
        /// Whether the client has the rights for this `SET_GROUP`.
        CHECK_GROUP_RIGHTS = 160: CheckGroupRights(group_admin::SetGroup) -> cluster::ClusterChanged,
            Read, ManageGroup, "check_group_rights", |r| Resource::group(&r.name);
        /// Whether several changes together fit the limits of the cluster.
        CHECK_GROWTH = 161: CheckGrowth(admin::CheckGrowth) -> cluster::ClusterChanged,
            Read, Connect, "check_growth", |_r| Resource::NONE;
        /// Wait until the broker has applied a change of the metadata.
        AWAIT_EPOCH = 162: AwaitEpoch(group_control::MetadataEpoch) -> group_control::MetadataEpoch,
            Read, Connect, "metadata", |_r| Resource::NONE;
        /// The unfinished records of a consumer group in the partitions that the broker leads.
        LIST_JOB_DETAILS = 163: ListJobDetails(jobs::ListJobs) -> jobs::JobDetails,
            Read, DescribeGroup, "list_jobs", |r| Resource::group(&r.name).in_topic(&r.topic);
        /// The delayed and parked records that a change would remove from partitions that the
        /// broker leads.
        COUNT_REMOVED_JOBS = 164: CountRemovedJobs(jobs::CountRemovedJobs) -> jobs::RemovedJobs,
            Read, Describe, "describe_topic", |r| Resource::topic(&r.topic);
        /// Park an unfinished record, in a partition that the broker leads.
        PARK_JOB = 165: ParkJob(jobs::ChangeJob) -> jobs::JobChanged,
            Change, ManageGroup, "group.park", |r| Resource::group(&r.name).in_topic(&r.at.topic);
        /// The connections of clients to the broker and its gateway.
        LIST_CLIENTS = 166: ListClients(client_list::ListClients) -> client_list::ClientList,
            Read, DescribeCluster, "list_clients", |_r| Resource::NONE;
        /// Give a consumer group the owner that it has in another cluster.
        RESTORE_GROUP_OWNER = 167: RestoreGroupOwner(group_owner::RestoreGroupOwner) -> cluster::ClusterChanged,
            Change, ManageCluster, "group.restore", |r| Resource::group(&r.name);
        /// The topics that have boundaries. The page after the last topic is empty.
        LIST_GROWN_TOPICS = 169: ListGrownTopics(admin::ListTopicPage) -> boundaries::GrownTopics,
            Read, Connect, "list_topics", |_r| Resource::NONE;
        /// Give a read-only copy the boundaries of its source.
        RESTORE_GROWTHS = 170: RestoreGrowths(boundaries::GrownTopic) -> cluster::ClusterChanged,
            Change, ManageCluster, "topic.create_copy", |r| Resource::topic(&r.name);
    }
    others {
        /// From the gateway in a broker: a request that is authorized and audited for one of its
        /// callers.
        FOR_CALLER = 4;
        /// Between brokers: a command for the metadata group.
        PEER_FORWARD = 64;
        /// Between brokers: the status of the sender.
        PEER_STATUS = 65;
        /// Between brokers: the sender joins the cluster.
        PEER_JOIN = 66;
        /// Between brokers: a comparison of clocks.
        PEER_CLOCK = 67;
        /// Between brokers: a request to transfer a leadership.
        PEER_TRANSFER = 68;
        /// Between brokers: the counters of the receiver.
        PEER_FIGURES = 69;
        /// Between brokers: the principals that use the receiver.
        PEER_CLIENTS = 125;
        /// Between brokers: the alarms of the sender.
        PEER_ALARMS = 70;
        /// Between brokers: the receiver has to restart.
        PEER_RESTART = 71;
        /// Between brokers: the newest offsets of partitions that the receiver leads.
        PEER_RANGES = 72;
        /// Between brokers: the receiver reads its configuration again.
        PEER_RELOAD = 75;
        /// Between brokers: the consumer groups that have a position in partitions that the
        /// receiver leads.
        PEER_CONSUMERS = 76;
        /// Between brokers: the acks of a principal with little traffic are slow on the sender.
        PEER_DELAYED = 77;
        /// Between brokers: the receiver checks that it could start again.
        PEER_CHECK_START = 78;
        /// Between brokers: as `PEER_RANGES`, for partitions that the sender serves to subscribers
        /// as a follower.
        PEER_FOLLOWED = 79;
        /// Between brokers: the disk space of the receiver, and the traffic of the partitions that
        /// it leads.
        PEER_LOAD = 80;
        /// Between brokers: `SHOW_BALANCE` for the leader of the metadata group.
        PEER_BALANCE = 81;
        /// Between brokers: the sender has an empty data directory, and asks whether the receiver
        /// is in a cluster.
        PEER_BOOTSTRAP = 92;
        /// Between brokers: the records that other retention limits of a topic would remove.
        PEER_RETENTION = 120;
        /// Between brokers: what the sender reports about itself beside `PEER_STATUS`.
        PEER_FACTS = 121;
        /// Between brokers: asks the metadata leader for an index that
        /// covers every committed entry. The request has no body, and the reply is one `u64`.
        PEER_READ_INDEX = 122;
        /// Between brokers: asks whether a new replica was read back
        /// without damage.
        PEER_CHECK_COPY = 123;
        /// Between brokers: how far the start of the sender is.
        PEER_START = 126;
        /// Between brokers: the receiver commits the boundary of a partition that it leads.
        PEER_COMMIT_BOUNDARY = 171;
        /// Between brokers: the message ids that a partition has before a boundary.
        PEER_FIND_IDS = 172;
        /// Between brokers: what a consumer group has not settled before a boundary.
        PEER_FIND_OLDER = 173;
    }
}

/// A request for one topic is about that topic.
fn only_topic(topics: &[Text<128>]) -> Resource<'_> {
    match topics {
        [name] => Resource::topic(name),
        _ => Resource::NONE,
    }
}

fn receipts(answers: &leases::AnswerLeases) -> Resource<'_> {
    Resource::group(&answers.group).in_topic_with_id(answers.topic)
}
