//! Fuzzes frames: a header, followed by a message of its kind.
//!
//! Kinds from 0x70 on, which no message has, select the bodies inside messages.

use std::fmt::Debug;

use quorate_protocol::*;

const LIMITS: Limits = Limits {
    batch_bytes_max: 1024 * 1024,
    established: true,
};

fn message<M: Message + Debug + PartialEq>(header: &FrameHeader, body: &[u8]) {
    let Ok(message) = M::decode_frame(header, body) else {
        return;
    };
    let frame = message.to_frame();
    let again =
        M::decode_body(&frame[FRAME_HEADER_LEN..]).expect("an encoded value can be decoded");
    assert_eq!(again, message);
}

fn body<B: Body + Debug + PartialEq>(bytes: &[u8]) {
    let Ok(body) = B::from_bytes(bytes) else {
        return;
    };
    let again = B::from_bytes(&body.to_bytes()).expect("an encoded value can be decoded");
    assert_eq!(again, body);
}

macro_rules! dispatch {
    ($header:ident, $bytes:ident, messages { $($message:ty,)+ } bodies { $($number:literal: $body:ty,)+ }) => {
        // A kind has one type for each of its versions.
        $(if $header.kind == <$message>::KIND {
            message::<$message>(&$header, $bytes);
        })+
        match $header.kind.get() {
            $($number => body::<$body>($bytes),)+
            _ => {}
        }
    };
}

pub(crate) fn run(input: &[u8]) {
    let Some((header, rest)) = input.split_first_chunk() else {
        return;
    };
    let Ok(header) = FrameHeader::parse(header, &LIMITS) else {
        return;
    };
    assert_eq!(header.encode()[..], input[..FRAME_HEADER_LEN]);
    let Some(bytes) = rest.get(header.trace_len()..) else {
        return;
    };
    if header.kind == Kind::PUBLISH {
        if let Ok(publish) = PublishHeader::parse(bytes) {
            assert_eq!(publish.encode()[..], bytes[..PUBLISH_HEADER_LEN]);
        }
        return;
    }
    dispatch!(header, bytes, messages {
        Hello, HelloAck, HelloReject, Request, Reply, Ping, Pong, TopologyUpdate, GoAway,
        StreamOpen, StreamAccept, StreamReject, Acks, Nack, Rewind, CreditGrant, Progress, Gap,
        RecordFilter, End, ReadEnd, PeerHello, PeerHelloAck, PeerStarts, LaneOpen, SnapshotOpen,
        SnapshotManifest, SnapshotResume, SnapshotDone, BrokerHeartbeat, BrokerHeartbeatReply,
        Audience, MarkTimes, TimeMark, GroupJoin, GroupJoined, Assign, Recall, Unassign, Settle,
        Settled, Claim, LeaseGrant, LeaseNotice, Missed, AssignTerm, Inherited,
        AssignDetails, Suspects, Announce, Demand, Fetch, MemberName, Throttled, ClusterIdentity,
        CopyState, CopyStep, PositionPiece, Copied, TaggedReply, Backoffs, NumberDeliveries,
        DeliveryNumbers, MemberWorker, ReceiptsFailed, MemberState, Compaction, WorkerResumed,
        Boundary, PassBoundary,
    } bodies {
        0x80: ProduceParams,
        0x76: TakeoverParams,
        0x81: SubscribeParams,
        0x82: ReadParams,
        0x83: MetadataRequest,
        0x84: MetadataReply,
        0x85: InitProducer,
        0x86: ProducerGranted,
        0x87: CreateTopic,
        0x88: TopicCreated,
        0x89: DeleteTopic,
        0x8A: TopicDeleted,
        0x8B: ListTopics,
        0x8C: TopicList,
        0x8D: DescribeTopic,
        0x8E: TopicDescription,
        0x8F: ClusterStatusRequest,
        0x90: ClusterStatus,
        0x91: ClusterChange,
        0x92: ClusterChanged,
        0x93: PeerForward,
        0x94: PeerForwarded,
        0x95: PeerStatus,
        0x96: PeerJoined,
        0x97: PeerClock,
        0x98: PeerClockReply,
        0x99: PeerTransfer,
        0x9A: PeerFigures,
        0x77: PeerClients,
        0x9B: AlterTopic,
        0x9C: TopicAltered,
        0x9D: PeerExpired,
        0x72: PeerRetention,
        0x9F: RenewCertificate,
        0xA0: CertificateRenewed,
        0xA1: DeleteRecords,
        0xA2: FindNewest,
        0xD4: DedupWindow,
        0x73: TopicOrigin,
        0x6F: TopicCensus,
        0xA3: NewestFound,
        0xA4: RecordsDeleted,
        0xA5: ListAccessRules,
        0xA6: AccessRuleList,
        0xA7: ChangeAccessRules,
        0xA8: AccessRulesChanged,
        0xA9: TestAccess,
        0xAA: AccessTested,
        0xAB: TryAccessRules,
        0xAC: EndAccessTrial,
        0xAD: AccessTrialEnded,
        0xAE: ShowAccessTrial,
        0xAF: AccessTrial,
        0xB0: ListUsedAccess,
        0xB1: UsedAccessList,
        0xB2: ChangeRevocation,
        0xB3: RevocationText,
        0xB4: ListRevocations,
        0xB5: RevocationList,
        0xE8: RevocationChanged,
        0x70: BalanceSettings,
        0x71: ShowBalance,
        0xD7: PeerLoad,
        0xEE: ChangeBalancing,
        0xEF: BalanceReport,
        0xFE: PeerLoadReply,
        0xF0: QuotaText,
        0xF1: ChangeQuota,
        0xF2: ListQuotas,
        0xFF: PeerBootstrap,
        0xF3: QuotaList,
        0x6A: ChangeTopicQuota,
        0x6B: TopicQuotaInfo,
        0x6C: TopicQuotaList,
        0x66: GroupUses,
        0x67: SelectProducerNames,
        0x68: ListProducerNames,
        0x69: ProducerNameList,
        0xF4: PeerDelayed,
        0xE3: CreateGatewayToken,
        0xE4: GatewayTokenCreated,
        0xE5: GatewayTokenInfo,
        0xE6: ListGatewayTokens,
        0xE7: GatewayTokenList,
        0xE9: WithdrawGatewayToken,
        0xEA: FindGateway,
        0xEB: GatewayFound,
        0x7B: ListZones,
        0x7C: ZoneList,
        0x7D: FindReplica,
        0x7E: ReplicaFound,
        0x7F: FollowerParams,
        0xEC: GetDebugReport,
        0xED: DebugText,
        0xB6: ListHistory,
        0xB7: HistoryList,
        0xB8: CreateJoinToken,
        0xB9: JoinTokenCreated,
        0xBA: ListJoinTokens,
        0xBB: JoinTokenList,
        0xBC: WithdrawJoinToken,
        0xBD: JoinTokenWithdrawn,
        0xBE: JoinCluster,
        0xBF: ClusterJoined,
        0xC0: JoinAsBroker,
        0xC1: BrokerJoined,
        0xC2: GroupParams,
        0xC3: ListGroups,
        0xC4: GroupList,
        0xC5: DescribeGroup,
        0xC6: GroupDescription,
        0xC7: ChangeGroup,
        0xC8: GroupChanged,
        0xC9: SetGroup,
        0xCA: GroupSet,
        0xCE: LeasesSettled,
        0xCF: PeerAlarms,
        0x6E: PeerFacts,
        0x6D: StatusNotes,
        0x74: StartingBrokers,
        0x75: PeerStart,
        0xD0: PeerRanges,
        0xD1: PeerRangesReply,
        0xD8: AnswerLeases,
        0xD9: LeasesAnswered,
        0xD2: PeerConsumers,
        0xD3: PeerConsumersReply,
        0xDA: SurveyGroup,
        0xDB: GroupSurvey,
        0xDC: GroupWork,
        0xDD: ListGroupMembers,
        0xDE: GroupMembers,
        0xDF: ListParked,
        0xE0: ParkedList,
        0xE1: DropParked,
        0x14: MemberProcesses,
        0x15: ListJobs,
        0x16: JobList,
        0x17: ChangeJob,
        0x18: JobChanged,
        0x19: MoveGroup,
        0x1A: GroupMoved,
        0x1B: CheckGrowth,
        0x2A: PauseGroup,
        0x2B: ResumeGroup,
        0x2C: MetadataEpoch,
        0x2D: AddGroupTopic,
        0x2E: GroupTopicAdded,
        0x2F: GroupStatuses,
        0x3A: JobDetails,
        0x3B: CountRemovedJobs,
        0x3C: RemovedJobs,
        0x3D: ListClients,
        0x3E: ClientList,
        0x3F: JobRetries,
        0x40: ClientMeanWaits,
        0x41: GroupOwners,
        0x42: RestoreGroupOwner,
        0x43: GroupPauses,
        0x44: PublisherTopics,
        0x45: Growths,
        0x46: GrownTopic,
        0x47: GrownTopics,
        0x48: PeerCommitBoundary,
        0x49: PeerBoundary,
        0x4A: PeerFindIds,
        0x4B: PeerFoundIds,
        0x4C: PeerFindOlder,
        0x4D: PeerOlderKeys,
        0x1E: AnswerDeliveries,
        0x1F: DeliveriesAnswered,
        0xE2: ForCaller,
        0xF5: CreateCopy,
        0xF6: PromoteCopy,
        0xF7: CopyPromoted,
        0xF8: ListCopies,
        0xF9: CopyList,
        0x60: MarkCopies,
        0x61: CopyMarks,
        0x62: ListTopicPage,
        0xFA: ListDefinedGroups,
        0xFB: DefinedGroups,
        0xFC: RestoreGroup,
        0xFD: CopyStateParams,
        0xD5: FindSpool,
        0xD6: SpoolFound,
    });
}
