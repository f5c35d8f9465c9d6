//! Sample values of every wire type, created from a source of choices.
//!
//! The smallest source gives zeros and empty lists. The largest gives present options and numbers
//! of full length, each a different one, so that swapped fields are detected. Any bytes give
//! something in between. The golden files and the property tests share these values.

use bytes::Bytes;
use quorate_protocol::*;

/// A source of choices.
pub(crate) struct Source<'a> {
    mode: Mode<'a>,
}

enum Mode<'a> {
    Smallest,
    /// Count of the numbers given so far.
    Largest(u8),
    Bytes(&'a [u8]),
}

impl<'a> Source<'a> {
    pub(crate) const fn smallest() -> Source<'static> {
        Source {
            mode: Mode::Smallest,
        }
    }

    pub(crate) const fn largest() -> Source<'static> {
        Source {
            mode: Mode::Largest(0),
        }
    }

    pub(crate) const fn bytes(bytes: &'a [u8]) -> Self {
        Self {
            mode: Mode::Bytes(bytes),
        }
    }

    fn byte(&mut self) -> u8 {
        match &mut self.mode {
            Mode::Smallest => 0,
            Mode::Largest(_) => u8::MAX,
            Mode::Bytes(left) => left.split_off_first().copied().unwrap_or(0),
        }
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        // Short numbers must be as frequent as long ones.
        let width = match self.mode {
            Mode::Bytes(_) => usize::from(self.byte()) % (N + 1),
            _ => N,
        };
        let mut array = [0; N];
        for slot in array.iter_mut().take(width) {
            *slot = self.byte();
        }
        if let (Mode::Largest(given), Some(low)) = (&mut self.mode, array.first_mut()) {
            *low -= *given;
            *given = (*given + 1) % 128;
        }
        array
    }

    /// The number of items in a list of at most `max`.
    fn len(&mut self, max: usize) -> usize {
        match self.mode {
            Mode::Smallest => 0,
            Mode::Largest(_) => max.min(2),
            Mode::Bytes(_) => usize::from(self.byte() % 6).min(max),
        }
    }
}

/// A type whose values can be created from a source of choices.
pub(crate) trait Sample: Sized {
    fn sample(source: &mut Source<'_>) -> Self;
}

macro_rules! numbers {
    ($($name:ty: $raw:ty,)+) => {$(
        impl Sample for $name {
            fn sample(source: &mut Source<'_>) -> Self {
                Self::new(<$raw>::sample(source))
            }
        }
    )+};
}

macro_rules! integers {
    ($($raw:ty,)+) => {$(
        impl Sample for $raw {
            fn sample(source: &mut Source<'_>) -> Self {
                Self::from_le_bytes(source.array())
            }
        }
    )+};
}

macro_rules! structs {
    ($($name:ident { $($field:ident)+ })+) => {$(
        impl Sample for $name {
            fn sample(source: &mut Source<'_>) -> Self {
                Self { $($field: Sample::sample(source),)+ }
            }
        }
    )+};
}

impl Sample for TopicSettings {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            retention_bytes: Sample::sample(source),
            retention_time_ms: Sample::sample(source),
            storage: Sample::sample(source),
            flush_interval_us: Sample::sample(source),
            ack: Sample::sample(source),
            dedup_window_ms: Sample::sample(source),
            dedup_ids_max: Sample::sample(source),
            segment_age_ms: Sample::sample(source),
            record_bytes_max: Sample::sample(source),
            // Not a part of the layout.
            store_publisher: false,
        }
    }
}

integers! { u8, u16, u32, u64, u128, i64, }

numbers! {
    Offset: u64, Term: u64, ProducerId: u64, Sequence: u64, Credit: u64, HybridTime: u64,
    GroupId: u32, PartitionId: u32, ProducerEpoch: u32, BrokerId: u16,
    TopicId: u128, MessageId: u128, SessionId: u128, InstanceId: u128,
    ErrorCode: u16, Kind: u8, Op: u16, StreamType: u16, SlowPolicy: u16, GapReason: u16,
    GoAwayReason: u16, StorageMode: u16, AckLevel: u8,
    ConsumerGroupId: u32,
    LogIndex: u64, GroupTag: u64, ReplicaId: u64, StorageId: u128, ClusterId: u128, PeerPurpose: u16,
    Generation: u32, MemberId: u128, GroupChangeKind: u16, JobState: u16, HoldMode: u16,
    DebugPart: u16, MoveReason: u16,
    SnapshotFileKind: u16, ClusterHealth: u16, BrokerState: u16, ClusterChangeKind: u16,
}

impl Sample for TaggedReply {
    fn sample(source: &mut Source<'_>) -> Self {
        let mut tagged = Self::new(Sample::sample(source));
        tagged.fields.values = Sample::sample(source);
        tagged
    }
}

impl Sample for IdleHeartbeat {
    fn sample(source: &mut Source<'_>) -> Self {
        let message = PeerMessage {
            group: Sample::sample(source),
            tag: Sample::sample(source),
            from: Sample::sample(source),
            to: Sample::sample(source),
            term: Sample::sample(source),
            body: PeerBody::Heartbeat {
                commit: Sample::sample(source),
                context: 0,
            },
        };
        Self::of(&message).unwrap()
    }
}

impl Sample for BrokerHeartbeat {
    fn sample(source: &mut Source<'_>) -> Self {
        let mut heartbeat = Self::default();
        heartbeat.tick = Sample::sample(source);
        heartbeat.removed = Sample::sample(source);
        heartbeat.added = Sample::sample(source);
        // The golden file thereby fixes how the checksum is computed.
        heartbeat.checksum = heartbeat.added.iter().map(IdleHeartbeat::checksum).sum();
        heartbeat
    }
}

impl Sample for BrokerHeartbeatReply {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            tick: Sample::sample(source),
            matches: Sample::sample(source),
            refused: Sample::sample(source),
        }
    }
}

impl Sample for OmittedTopic {
    fn sample(source: &mut Source<'_>) -> Self {
        let (id, name) = (Sample::sample(source), Sample::sample(source));
        Self::new(id, name, Sample::sample(source))
    }
}

impl Sample for TopicCensus {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            now_us: Sample::sample(source),
            feature_level: Sample::sample(source),
            omitted_partitions: Sample::sample(source),
            omitted: Sample::sample(source),
        }
    }
}

impl Sample for TopicLimits {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            bytes: Sample::sample(source),
            topics: Sample::sample(source),
            partitions: Sample::sample(source),
            min_replicas: Sample::sample(source),
        }
    }
}

impl Sample for ChangeTopicQuota {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            pattern: Sample::sample(source),
            bytes: Sample::sample(source),
            topics: Sample::sample(source),
            partitions: Sample::sample(source),
            min_replicas: Sample::sample(source),
            remove: Sample::sample(source),
        }
    }
}

impl Sample for TopicQuotaInfo {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            pattern: Sample::sample(source),
            limits: Sample::sample(source),
            bytes: Sample::sample(source),
            topics: Sample::sample(source),
            partitions: Sample::sample(source),
        }
    }
}

impl Sample for TopicQuotaList {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            quotas: Sample::sample(source),
        }
    }
}

impl Sample for GroupUses {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            last_us: Sample::sample(source),
        }
    }
}

impl Sample for SelectProducerNames {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            principal: Sample::sample(source),
            pattern: Sample::sample(source),
        }
    }
}

impl Sample for ListProducerNames {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            names: Sample::sample(source),
            after: Sample::sample(source),
        }
    }
}

impl Sample for ListedProducerName {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            owner: Sample::sample(source),
            principal: Sample::sample(source),
            name: Sample::sample(source),
            opened_us: Sample::sample(source),
        }
    }
}

impl Sample for ProducerNameList {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            names: Sample::sample(source),
        }
    }
}

impl Sample for StatusNotes {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            leaving: Sample::sample(source),
            cordoned: Sample::sample(source),
            balancer_paused: Sample::sample(source),
        }
    }
}

impl Sample for StartingBrokers {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            opened_replicas: Sample::sample(source),
        }
    }
}

impl Sample for PeerStart {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            opened_replicas: Sample::sample(source),
        }
    }
}

impl Sample for PeerFacts {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            certificate_lifetime_s: Sample::sample(source),
            identity_rules: Sample::sample(source),
        }
    }
}

impl Sample for TopicOrigin {
    fn sample(source: &mut Source<'_>) -> Self {
        Self::new(Sample::sample(source))
    }
}

impl Sample for MarkCopies {
    fn sample(source: &mut Source<'_>) -> Self {
        Self::new(Sample::sample(source), Sample::sample(source))
    }
}

impl Sample for CopyMark {
    fn sample(source: &mut Source<'_>) -> Self {
        Self::new(Sample::sample(source), Sample::sample(source))
    }
}

impl Sample for CopyMarks {
    fn sample(source: &mut Source<'_>) -> Self {
        Self::new(Sample::sample(source), Sample::sample(source))
    }
}

impl Sample for PeerRetention {
    fn sample(source: &mut Source<'_>) -> Self {
        Self::new(Sample::sample(source))
    }
}

impl Sample for ExpiringRecords {
    fn sample(source: &mut Source<'_>) -> Self {
        Self::new(
            Sample::sample(source),
            Sample::sample(source),
            Sample::sample(source),
        )
    }
}

impl Sample for PeerClients {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            principals: Sample::sample(source),
        }
    }
}

impl Sample for PrincipalCounters {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            principal: Sample::sample(source),
            connections: Sample::sample(source),
            streams: Sample::sample(source),
            requests: Sample::sample(source),
            published: Sample::sample(source),
            delivered: Sample::sample(source),
        }
    }
}

impl Sample for bool {
    fn sample(source: &mut Source<'_>) -> Self {
        source.byte() & 1 == 1
    }
}

impl<T: Sample> Sample for Option<T> {
    fn sample(source: &mut Source<'_>) -> Self {
        bool::sample(source).then(|| T::sample(source))
    }
}

impl<A: Sample, B: Sample> Sample for (A, B) {
    fn sample(source: &mut Source<'_>) -> Self {
        (A::sample(source), B::sample(source))
    }
}

impl<T: Sample, const N: usize> Sample for Bounded<T, N> {
    fn sample(source: &mut Source<'_>) -> Self {
        let len = source.len(N);
        Self::clipped((0..len).map(|_| T::sample(source)))
    }
}

impl<const N: usize> Sample for Text<N> {
    fn sample(source: &mut Source<'_>) -> Self {
        const CHARACTERS: [char; 8] = ['a', 'Z', '0', '.', ' ', 'é', '漢', '\u{1F980}'];
        let len = source.len(N);
        let character = |_| CHARACTERS.get(usize::from(source.byte() % 8));
        Self::clipped(&(0..len).filter_map(character).collect::<String>())
    }
}

impl<const N: usize> Sample for Blob<N> {
    fn sample(source: &mut Source<'_>) -> Self {
        let len = source.len(N);
        let bytes: Vec<u8> = (0..len).map(|_| source.byte()).collect();
        Self::new(bytes).unwrap()
    }
}

structs! {
    Hello { min_version max_version features sdk client_name instance_id cluster max_frame kinds }
    HelloAck { version features kinds cluster broker session_id principal session_deadline_ms
        max_frame max_streams keepalive_ms topology_epoch brokers now }
    HelloReject { code min_version max_version retry_after_ms text }
    BrokerInfo { id name client_address }
    StreamOpen { stream topic partition topology_epoch deadline_ms on_behalf_of params }
    ProduceParams { producer epoch }
    TakeoverParams { producer epoch newest }
    SubscribeParams { start slow credit }
    ReadParams { from until records_max bytes_max }
    StartPosition { kind value }
    EndPosition { kind value }
    StreamAccept { start log_start high_watermark credit }
    StreamReject { code detail leader retry_after_ms range }
    Acks { acks credit }
    Ack { base_sequence count base_offset term append_time level duplicate }
    Nack { from_sequence unproposed_sequence code detail leader retry_after_ms duplicates }
    Rewind { sequence }
    CreditGrant { bytes records }
    Progress { high_watermark lag }
    Gap { from to reason }
    Audience { subscribers }
    MarkTimes { every_ms }
    TimeMark { time }
    Compaction { tombstones_end values_end }
    RecordFilter { key headers }
    End { code detail }
    ReadEnd { next log_start high_watermark }
    Request { correlation deadline_ms op body }
    Reply { correlation code detail retry_after_ms body }
    Ping { nonce }
    Pong { nonce }
    TopologyUpdate { epoch topics deleted }
    GoAway { reason deadline_ms prefer }
    TopicInfo { name id epoch settings partitions }
    PartitionInfo { partition leader term replicas }
    MetadataRequest { topics create }
    MetadataReply { epoch brokers topics }
    InitProducer { name resume }
    ProducerGranted { producer epoch }
    RenewCertificate { lifetime_s }
    CertificateRenewed { certificate peer_ca }
    CreateTopic { name partitions replicas settings if_not_exists dry_run }
    TopicCreated { id partitions replicas created }
    AlterTopic { name changes dry_run }
    TopicAltered { changed partitions replicas settings effects }
    DeleteTopic { name dry_run }
    DeleteRecords { name partition before dry_run }
    FindNewest { topic partition key }
    NewestFound { batch is_long }
    CreateCopy { topic source }
    PromoteCopy { name id }
    CopyPromoted { partitions }
    ListCopies { after }
    CopyList { copies more }
    ListedCopy { name id source read_only }
    ListDefinedGroups { after }
    DefinedGroups { groups more }
    DefinedGroup { name created_us settings creator release_author dead_letter_author }
    RestoreGroup { group overwrite }
    GroupOwnerText { application }
    GroupOwners { owners }
    GroupPauses { pauses }
    PublisherTopics { positions }
    RestoreGroupOwner { name owner }
    Growth { partitions time_us boundaries }
    Growths { list }
    GrownTopic { name id growths }
    GrownTopics { topics }
    Boundary { parents }
    PassBoundary { group }
    PeerCommitBoundary { topic partition partitions }
    PeerBoundary { offset }
    PeerFindIds { topic partition below ids }
    PeerFoundIds { known }
    PeerFindOlder { topic partition below group }
    PeerOlderKeys { keys }
    CopyStateParams { positions promoted }
    CopyState { log_start end term read_only }
    CopyStep { expected to deletes }
    PositionPiece { group expected bytes last }
    Copied { items }
    FindSpool { topic partition spool }
    SpoolFound { producer position maybe_evicted }
    SpoolPosition { epoch next messages }
    RecordsDeleted { ranges }
    DeletedRange { partition from to }
    TopicDeleted { id }
    ListTopics { internal }
    ListTopicPage { after }
    TopicList { topics }
    TopicSummary { name id partitions replicas settings records bytes subscribers }
    DescribeTopic { name }
    DedupWindow { short_ms }
    TopicDescription { summary partitions }
    PartitionDescription { partition leader preferred term replicas in_sync log_start
        high_watermark bytes }
    ClusterStatusRequest { partitions after }
    PartitionCursor { topic partition }
    ClusterStatus { cluster feature_level health brokers metadata_leader metadata_term
        metadata_applied total leaderless under_replicated alarms partitions more }
    BrokerStatus { id name state client_address peer_address version leaders replicas
        clock_offset_us clock_error_us disk_free_bytes cert_not_after_s uptime_s }
    Alarm { code broker text }
    PartitionHealth { topic partition leader term replicas in_sync lags high_watermark }
    ClusterChange { kind broker name address topic partition replicas dry_run }
    ClusterChanged { changed detail }
    AccessRuleText { id denies principals actions on note }
    ListAccessRules { principal }
    AccessRuleList { version rules }
    ChangeAccessRules { version remove add dry_run }
    AccessRulesChanged { version added }
    TestAccess { principal action on }
    AccessTested { allowed reason }
    TryAccessRules { change trial_s }
    EndAccessTrial { keep }
    AccessTrialEnded { version }
    ShowAccessTrial { version }
    AccessTrial { until_us }
    ListUsedAccess { after }
    UsedAccessText { principal on action }
    UsedAccessList { used more }
    ChangeRevocation { principal serial ban undo dry_run }
    RevocationText { principal serial issued_until_us banned }
    RevocationChanged { revocation withdrawn left_open }
    ListRevocations { principal }
    RevocationList { revocations }
    BalanceSettings { paused replicas leaders replace_after_ms settle_ms rate leader_zones }
    ChangeBalancing { paused replicas leaders replace_after_ms settle_ms rate leader_zones }
    ShowBalance { dry_run }
    BalanceReport { settings balanced brokers moves moves_total steps steps_total steps_bytes pinned pinned_total blocked }
    BrokerBalance { id name zone up lost cordoned replicas leaders bytes written led copying disk_percent }
    BalanceStep { topic partition reason from to bytes }
    MoveProgress { step bytes_left seconds_left queued stalled }
    PeerLoad { after }
    PeerLoadReply { disk_bytes disk_free_bytes disk_warn_percent copied led }
    LedTraffic { group written delivered copied }
    QuotaText { principals publish deliver connections }
    ChangeQuota { principals publish deliver connections remove }
    ListQuotas { principals }
    QuotaInfo { quota publish deliver connections waiting }
    QuotaList { quotas }
    Throttled { quota rate wait_ms }
    CreateGatewayToken { hash principal login valid_ms }
    GatewayTokenCreated { token epoch }
    GatewayTokenInfo { id principal author login created_us expires_us }
    ListGatewayTokens { principal }
    GatewayTokenList { tokens }
    WithdrawGatewayToken { id }
    FindGateway { epoch }
    GatewayFound { port }
    ListZones { partitions }
    ZoneList { zones }
    ZoneInfo { name brokers metadata_voters metadata_majority partition_majorities }
    FindReplica { topic partition zone }
    ReplicaFound { broker barrier }
    ReadBarrier { applied high_watermark }
    FollowerParams { barrier stream params }
    ClusterIdentity { id }
    GetDebugReport { part }
    DebugText { text left_out }
    ListHistory { about }
    HistoryEntryText { time_us principal action on detail }
    HistoryList { entries }
    CreateJoinToken { principal valid_s uses lifetime_s signing_request }
    JoinTokenCreated { id expires_us certificate peer_ca }
    ListJoinTokens { id }
    JoinTokenList { tokens }
    JoinTokenInfo { id principal expires_us uses used }
    WithdrawJoinToken { id }
    JoinTokenWithdrawn { used }
    JoinCluster { signing_request }
    ClusterJoined { principal certificate peer_ca }
    JoinAsBroker { key peer_address }
    BrokerJoined { id name members authority }
    JoinedMember { id name peer_address }
    AuthorityFile { name content }
    GroupParams { group member epoch session_ms stays }
    GroupJoin { topics settings }
    GroupSetting { name value }
    GroupJoined { settings }
    Assign { assignment topic name partition generation next settled failed }
    Recall { assignment }
    Unassign { assignment code }
    Settle { request assignment from settled failed returned release }
    FailedRecord { offset attempts aside delay_ms reason }
    Claim { assignment from held }
    LeaseGrant { assignment from leased failed }
    Settled { request code }
    ListGroups { name }
    GroupList { groups }
    GroupSummary { name members topics lag }
    DescribeGroup { name after }
    GroupDescription { settings created_us members partitions more }
    GroupMember { id client topics connected }
    GroupPartition { topic partition next high_watermark lag lag_ms member generation aside }
    ChangeGroup { kind name topic start dry_run }
    GroupChanged { changed positions redriven }
    SetGroup { name settings create }
    GroupSet { changed settings }
    SurveyGroup { name topic after for_change }
    GroupSurvey { topics more }
    TopicSurvey { name partitions led consumed predates_group }
    GroupWork { group work }
    PartitionWork { running delayed }
    ListGroupMembers { name after }
    GroupMembers { members more }
    ListParked { name topic after }
    ParkedList { records more total }
    ParkedRecord { at offset failure }
    DropParked { name at offsets dry_run }
    MovedPosition { topic partition from to }
    LeasedRecord { offset attempt }
    FailedLease { record reject delay_ms reason }
    LeasesSettled { decided lost }
    LeaseNotice { assignment passed failed extended }
    Missed { assignment from to }
    AssignTerm { term }
    Inherited { settings withholds_dead_letters }
    InheritedSetting { setting ignored_because }
    ForCaller { caller op body }
    AssignDetails { from settled failed }
    Suspects { from records alone wait_ms }
    Announce { request record }
    Demand { records untried standby }
    Fetch { request demand }
    MemberName { name }
    Backoffs { records }
    NumberDeliveries { after }
    DeliveryNumbers { assignment records last }
    RemoteWorker { name address }
    MemberWorker { worker resumes }
    ReceiptsFailed { records }
    MemberState { stores_leases is_occupied }
    WorkerResumed { members held }
    AnswerDeliveries { leases numbers mode worker }
    DeliveriesAnswered { leases finished }
    MemberProcess { name client_id address }
    MemberProcesses { members more }
    JobPlace { appended_us at offset }
    ListJobs { name topic states after limit }
    JobList { jobs more loading now_us }
    ListedJob { place state attempts due_us holder contents }
    JobHolder { id by_receipt process }
    JobContents { key key_truncated reason }
    ChangeJob { name at offset }
    JobChanged { was }
    JobRetries { jobs }
    JobRetry { waits waits_for_turn }
    MoveGroup { name topic partition start dry_run }
    GroupMoved { positions }
    PauseGroup { name time_ms }
    ResumeGroup { name }
    MetadataEpoch { epoch }
    AddGroupTopic { name topic }
    GroupTopicAdded { changed partitions }
    GroupStatuses { groups }
    GroupStatus { pause parked dead_letters }
    PauseTimes { since_us until_us }
    DeadLetterCounts { topic count topic_records }
    JobDetails { list started_us unread status }
    CountRemovedJobs { topic partitions retention_bytes retention_time_ms }
    ListClients { filter waiting limit }
    ClientList { clients matching publish_waits }
    ClientMeanWaits { mean_us }
    ListedClient { transport principal client_id version address age_ms round_trip_us received sent waits_for }
    RemovedJobs { delayed parked incomplete }
    CheckGrowth { topics partitions replicas replicas_on_disk groups }
    MoveCounts { repeated skipped forgotten_parked forgotten_delayed skipped_may_be_delayed upper_bounds }
    AnswerLeases { group member topic partition done failed extended held hold_ms park }
    LeasesAnswered { settled topic dead_letter generation to_copy }
    PeerHello { min_version max_version features kinds cluster broker storage incarnation starts
        expects purpose feature_level_min feature_level_max now }
    PeerHelloAck { version features kinds broker storage incarnation feature_level_min
        feature_level_max now }
    PeerStarts { last ids }
    PeerBootstrap { has_cluster brokers }
    LaneOpen { lane }
    PeerForward { command }
    PeerForwarded { code detail effect }
    PeerStatus { version uptime_s disk_free_bytes cert_not_after_s draining catching_up full led }
    PeerAlarms { alarms }
    LedPartition { group term high_watermark log_start bytes subscribers followers }
    FollowerState { broker lag in_sync }
    PeerJoined { birth members }
    PeerMember { id name client_address peer_address storage replica }
    PeerClock { sent }
    PeerClockReply { received_us replied_us }
    PeerTransfer { group to }
    PeerExpired { topic retention_bytes retention_time_ms }
    PeerRanges { groups }
    PeerRangesReply { ranges }
    LedRange { group log_start high_watermark bytes }
    PeerConsumers { groups }
    PeerDelayed { principal }
    PeerConsumersReply { consumers }
    PeerFigures { delivered ack }
    SnapshotOpen { group tag from index term }
    SnapshotManifest { files commit }
    SnapshotFile { kind base last len crc }
    SnapshotResume { have }
    SnapshotDone { bytes }
}

/// The encoded bytes of a value, and its debug text.
pub(crate) type Written = (Vec<u8>, String);

/// A wire type: how its values are created, encoded and decoded.
pub(crate) struct WireType {
    /// The name of the type in file names.
    pub(crate) name: &'static str,
    /// Version of the layout.
    pub(crate) version: u16,
    /// The frame kind, if the type is the body of a frame.
    pub(crate) kind: Option<Kind>,
    /// Creates a value; returns its bytes and its text.
    pub(crate) make: fn(&mut Source<'_>) -> Written,
    /// Decodes bytes; returns the value encoded again, and its text.
    pub(crate) read: fn(&[u8]) -> Result<Written, DecodeError>,
    /// Decodes bytes; returns whether they are valid.
    pub(crate) accepts: fn(&[u8]) -> bool,
}

macro_rules! wire_types {
    (messages { $($message:ty: $message_name:literal,)+ } bodies { $($body:ty: $body_name:literal,)+ }) => {
        /// Every message and every body.
        pub(crate) const WIRE_TYPES: &[WireType] = &[
            $(WireType {
                name: $message_name,
                version: <$message>::VERSION,
                kind: Some(<$message>::KIND),
                make: |source| text_and_bytes(&<$message>::sample(source), body_of),
                read: |bytes| {
                    let value = <$message>::decode_body(bytes)?;
                    Ok(text_and_bytes(&value, body_of))
                },
                accepts: |bytes| <$message>::decode_body(bytes).is_ok(),
            },)+
            $(WireType {
                name: $body_name,
                version: 1,
                kind: None,
                make: |source| text_and_bytes(&<$body>::sample(source), |body| body.to_bytes().to_vec()),
                read: |bytes| {
                    let value = <$body>::from_bytes(bytes)?;
                    Ok(text_and_bytes(&value, |body| body.to_bytes().to_vec()))
                },
                accepts: |bytes| <$body>::from_bytes(bytes).is_ok(),
            },)+
        ];
    };
}

wire_types! {
    messages {
        Hello: "hello",
        HelloAck: "hello_ack",
        HelloReject: "hello_reject",
        Request: "request",
        Reply: "reply",
        TaggedReply: "tagged_reply",
        Ping: "ping",
        Pong: "pong",
        TopologyUpdate: "topology_update",
        GoAway: "go_away",
        StreamOpen: "stream_open",
        StreamAccept: "stream_accept",
        StreamReject: "stream_reject",
        Acks: "acks",
        Nack: "nack",
        Rewind: "rewind",
        CreditGrant: "credit",
        Progress: "progress",
        Gap: "gap",
        Audience: "audience",
        MarkTimes: "mark_times",
        TimeMark: "time_mark",
        Compaction: "compaction",
        Boundary: "boundary",
        PassBoundary: "pass_boundary",
        Throttled: "throttled",
        RecordFilter: "filter",
        End: "end",
        ReadEnd: "read_end",
        GroupJoin: "group_join",
        GroupJoined: "group_joined",
        Assign: "assign",
        Recall: "recall",
        Unassign: "unassign",
        Settle: "settle",
        Settled: "settled",
        Claim: "claim",
        LeaseGrant: "lease_grant",
        LeaseNotice: "lease_notice",
        Missed: "missed",
        AssignTerm: "assign_term",
        Inherited: "inherited",
        CopyState: "copy_state",
        CopyStep: "copy_step",
        PositionPiece: "position_piece",
        Copied: "copied",
        AssignDetails: "assign_details",
        Suspects: "suspects",
        Announce: "announce",
        Demand: "demand",
        Fetch: "fetch",
        MemberName: "member_name",
        Backoffs: "backoffs",
        NumberDeliveries: "number_deliveries",
        DeliveryNumbers: "delivery_numbers",
        MemberWorker: "member_worker",
        ReceiptsFailed: "receipts_failed",
        MemberState: "member_state",
        WorkerResumed: "worker_resumed",
        PeerHello: "peer_hello",
        PeerHelloAck: "peer_hello_ack",
        PeerStarts: "peer_starts",
        ClusterIdentity: "cluster_identity",
        LaneOpen: "lane_open",
        BrokerHeartbeat: "broker_heartbeat",
        BrokerHeartbeatReply: "broker_heartbeat_reply",
        SnapshotOpen: "snapshot_open",
        SnapshotManifest: "snapshot_manifest",
        SnapshotResume: "snapshot_resume",
        SnapshotDone: "snapshot_done",
    }
    bodies {
        ProduceParams: "produce_params",
        TakeoverParams: "takeover_params",
        SubscribeParams: "subscribe_params",
        ReadParams: "read_params",
        MetadataRequest: "metadata_request",
        MetadataReply: "metadata_reply",
        InitProducer: "init_producer",
        ProducerGranted: "producer_granted",
        RenewCertificate: "renew_certificate",
        CertificateRenewed: "certificate_renewed",
        CreateTopic: "create_topic",
        TopicCreated: "topic_created",
        AlterTopic: "alter_topic",
        TopicAltered: "topic_altered",
        DeleteTopic: "delete_topic",
        DeleteRecords: "delete_records",
        FindNewest: "find_newest",
        NewestFound: "newest_found",
        CreateCopy: "create_copy",
        PromoteCopy: "promote_copy",
        CopyPromoted: "copy_promoted",
        ListCopies: "list_copies",
        CopyList: "copy_list",
        MarkCopies: "mark_copies",
        CopyMarks: "copy_marks",
        ListDefinedGroups: "list_defined_groups",
        DefinedGroups: "defined_groups",
        RestoreGroup: "restore_group",
        GroupOwners: "group_owners",
        GroupPauses: "group_pauses",
        PublisherTopics: "publisher_topics",
        RestoreGroupOwner: "restore_group_owner",
        Growths: "growths",
        GrownTopic: "grown_topic",
        GrownTopics: "grown_topics",
        PeerCommitBoundary: "peer_commit_boundary",
        PeerBoundary: "peer_boundary",
        PeerFindIds: "peer_find_ids",
        PeerFoundIds: "peer_found_ids",
        PeerFindOlder: "peer_find_older",
        PeerOlderKeys: "peer_older_keys",
        CopyStateParams: "copy_state_params",
        FindSpool: "find_spool",
        SpoolFound: "spool_found",
        RecordsDeleted: "records_deleted",
        TopicDeleted: "topic_deleted",
        ListTopics: "list_topics",
        ListTopicPage: "list_topic_page",
        TopicList: "topic_list",
        DescribeTopic: "describe_topic",
        TopicCensus: "topic_census",
        DedupWindow: "dedup_window",
        TopicOrigin: "topic_origin",
        TopicDescription: "topic_description",
        ClusterStatusRequest: "cluster_status_request",
        ClusterStatus: "cluster_status",
        StatusNotes: "status_notes",
        StartingBrokers: "starting_brokers",
        ClusterChange: "cluster_change",
        ClusterChanged: "cluster_changed",
        ListAccessRules: "list_access_rules",
        AccessRuleList: "access_rule_list",
        ChangeAccessRules: "change_access_rules",
        AccessRulesChanged: "access_rules_changed",
        TestAccess: "test_access",
        AccessTested: "access_tested",
        TryAccessRules: "try_access_rules",
        EndAccessTrial: "end_access_trial",
        AccessTrialEnded: "access_trial_ended",
        ShowAccessTrial: "show_access_trial",
        AccessTrial: "access_trial",
        ListUsedAccess: "list_used_access",
        UsedAccessList: "used_access_list",
        ChangeRevocation: "change_revocation",
        RevocationText: "revocation",
        RevocationChanged: "revocation_changed",
        ListRevocations: "list_revocations",
        RevocationList: "revocation_list",
        BalanceSettings: "balance_settings",
        ChangeBalancing: "change_balancing",
        ShowBalance: "show_balance",
        BalanceReport: "balance_report",
        PeerLoad: "peer_load",
        PeerLoadReply: "peer_load_reply",
        QuotaText: "quota",
        ChangeQuota: "change_quota",
        ListQuotas: "list_quotas",
        QuotaList: "quota_list",
        ChangeTopicQuota: "change_topic_quota",
        TopicQuotaInfo: "topic_quota",
        TopicQuotaList: "topic_quota_list",
        GroupUses: "group_uses",
        SelectProducerNames: "select_producer_names",
        ListProducerNames: "list_producer_names",
        ProducerNameList: "producer_name_list",
        CreateGatewayToken: "create_gateway_token",
        GatewayTokenCreated: "gateway_token_created",
        GatewayTokenInfo: "gateway_token_info",
        ListGatewayTokens: "list_gateway_tokens",
        GatewayTokenList: "gateway_token_list",
        WithdrawGatewayToken: "withdraw_gateway_token",
        FindGateway: "find_gateway",
        GatewayFound: "gateway_found",
        ListZones: "list_zones",
        ZoneList: "zone_list",
        FindReplica: "find_replica",
        ReplicaFound: "replica_found",
        FollowerParams: "follower_params",
        GetDebugReport: "get_debug_report",
        DebugText: "debug_text",
        ListHistory: "list_history",
        HistoryList: "history_list",
        CreateJoinToken: "create_join_token",
        JoinTokenCreated: "join_token_created",
        ListJoinTokens: "list_join_tokens",
        JoinTokenList: "join_token_list",
        WithdrawJoinToken: "withdraw_join_token",
        JoinTokenWithdrawn: "join_token_withdrawn",
        JoinCluster: "join_cluster",
        ClusterJoined: "cluster_joined",
        JoinAsBroker: "join_as_broker",
        BrokerJoined: "broker_joined",
        GroupParams: "group_params",
        ListGroups: "list_groups",
        GroupList: "group_list",
        DescribeGroup: "describe_group",
        GroupDescription: "group_description",
        ChangeGroup: "change_group",
        GroupChanged: "group_changed",
        SetGroup: "set_group",
        GroupSet: "group_set",
        SurveyGroup: "survey_group",
        ForCaller: "for_caller",
        GroupSurvey: "group_survey",
        GroupWork: "group_work",
        ListGroupMembers: "list_group_members",
        GroupMembers: "group_members",
        ListParked: "list_parked",
        ParkedList: "parked_list",
        DropParked: "drop_parked",
        MemberProcesses: "member_processes",
        ListJobs: "list_jobs",
        JobList: "job_list",
        ChangeJob: "change_job",
        JobChanged: "job_changed",
        MoveGroup: "move_group",
        GroupMoved: "group_moved",
        PauseGroup: "pause_group",
        ResumeGroup: "resume_group",
        MetadataEpoch: "metadata_epoch",
        AddGroupTopic: "add_group_topic",
        GroupTopicAdded: "group_topic_added",
        GroupStatuses: "group_statuses",
        JobRetries: "job_retries",
        JobDetails: "job_details",
        CountRemovedJobs: "count_removed_jobs",
        RemovedJobs: "removed_jobs",
        ListClients: "list_clients",
        ClientList: "client_list",
        ClientMeanWaits: "client_mean_waits",
        CheckGrowth: "check_growth",
        AnswerDeliveries: "answer_deliveries",
        DeliveriesAnswered: "deliveries_answered",
        LeasesSettled: "leases_settled",
        AnswerLeases: "answer_leases",
        LeasesAnswered: "leases_answered",
        PeerForward: "peer_forward",
        PeerForwarded: "peer_forwarded",
        PeerStatus: "peer_status",
        PeerAlarms: "peer_alarms",
        PeerJoined: "peer_joined",
        PeerClients: "peer_clients",
        PeerClock: "peer_clock",
        PeerClockReply: "peer_clock_reply",
        PeerTransfer: "peer_transfer",
        PeerExpired: "peer_expired",
        PeerRetention: "peer_retention",
        PeerRanges: "peer_ranges",
        PeerRangesReply: "peer_ranges_reply",
        PeerConsumers: "peer_consumers",
        PeerBootstrap: "peer_bootstrap",
        PeerFacts: "peer_facts",
        PeerStart: "peer_start",
        PeerDelayed: "peer_delayed",
        PeerConsumersReply: "peer_consumers_reply",
        PeerFigures: "peer_figures",
    }
}

fn body_of<M: Message>(message: &M) -> Vec<u8> {
    let mut out = Vec::new();
    message.encode_body(&mut out);
    out
}

fn text_and_bytes<T: std::fmt::Debug>(value: &T, bytes: fn(&T) -> Vec<u8>) -> Written {
    (bytes(value), format!("{value:#?}\n"))
}

/// A record that owns its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnedRecord {
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Vec<(String, Option<Vec<u8>>)>,
    pub(crate) timestamp_us: u64,
}

impl OwnedRecord {
    pub(crate) fn from_view(view: &RecordView<'_>) -> Self {
        let owned = |field: Option<&[u8]>| field.map(<[u8]>::to_vec);
        Self {
            key: owned(view.key),
            value: owned(view.value),
            headers: view
                .headers()
                .map(|(n, v)| (n.to_owned(), owned(v)))
                .collect(),
            timestamp_us: view.timestamp_us,
        }
    }

    pub(crate) fn push(&self, builder: &mut BatchBuilder, id: Option<MessageId>) {
        let headers: Vec<_> = self
            .headers
            .iter()
            .map(|(n, v)| (n.as_str(), v.as_deref()))
            .collect();
        let draft = RecordDraft {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &headers,
            timestamp_us: self.timestamp_us,
            id,
        };
        builder.push(&draft).unwrap();
    }
}

impl Sample for OwnedRecord {
    fn sample(source: &mut Source<'_>) -> Self {
        let field = |source: &mut Source<'_>| {
            Option::<Blob<300>>::sample(source).map(|b| b.as_bytes().to_vec())
        };
        Self {
            key: field(source),
            value: field(source),
            headers: (0..source.len(3))
                .map(|_| (Text::<32>::sample(source).into_string(), field(source)))
                .collect(),
            timestamp_us: u64::sample(source),
        }
    }
}

impl Sample for BatchIdentity {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            producer_id: Sample::sample(source),
            epoch: Sample::sample(source),
            base_sequence: Sample::sample(source),
            topic_hash: Sample::sample(source),
        }
    }
}

impl Sample for Stamp {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            base_offset: Sample::sample(source),
            term: Sample::sample(source),
            append_time: Sample::sample(source),
            group: Sample::sample(source),
        }
    }
}

impl Sample for PeerEntry {
    fn sample(source: &mut Source<'_>) -> Self {
        let record = OwnedRecord::sample(source);
        let draft = draft_of(&[record], false, Sample::sample(source));
        Self {
            kind: Sample::sample(source),
            batch: draft.stamp(Sample::sample(source)),
        }
    }
}

impl Sample for PeerMessage {
    fn sample(source: &mut Source<'_>) -> Self {
        let kind = source.byte() % 11;
        message_of(kind, source)
    }
}

/// A message of one of the eleven types.
pub(crate) fn message_of(kind: u8, source: &mut Source<'_>) -> PeerMessage {
    PeerMessage {
        group: Sample::sample(source),
        tag: Sample::sample(source),
        from: Sample::sample(source),
        to: Sample::sample(source),
        term: Sample::sample(source),
        body: peer_body(kind, source),
    }
}

macro_rules! sampled {
    ($source:ident $name:ident { $($field:ident)* }) => {
        PeerBody::$name { $($field: Sample::sample($source),)* }
    };
}

fn peer_body(kind: u8, source: &mut Source<'_>) -> PeerBody {
    match kind {
        0 => PeerBody::TimeoutNow,
        1 => PeerBody::Append {
            previous: Sample::sample(source),
            previous_term: Sample::sample(source),
            commit: Sample::sample(source),
            entries: Bounded::<_, 5>::sample(source).into_vec(),
        },
        2 => sampled!(source Appended { index commit }),
        3 => sampled!(source Mismatch { index commit hint hint_term }),
        4 => sampled!(source Heartbeat { commit context }),
        5 => sampled!(source HeartbeatReply { commit context }),
        6 => sampled!(source Vote { pre transfer last last_term commit commit_term }),
        7 => sampled!(source VoteReply { pre granted commit commit_term }),
        8 => sampled!(source Snapshot { index term }),
        9 => sampled!(source SnapshotStatus { index finished }),
        _ => PeerBody::ForgetfulVote,
    }
}

impl Sample for Envelope {
    fn sample(source: &mut Source<'_>) -> Self {
        Self {
            channel: Sample::sample(source),
            messages: Bounded::<_, 5>::sample(source).into_vec(),
        }
    }
}

/// The body of the frame of an envelope, in one piece.
pub(crate) fn envelope_body(envelope: &Envelope) -> Bytes {
    let frame = envelope.encode().concat();
    Bytes::copy_from_slice(frame.get(FRAME_HEADER_LEN..).unwrap())
}

impl Sample for SnapshotChunk {
    fn sample(source: &mut Source<'_>) -> Self {
        let mut bytes = Blob::<64>::sample(source).as_bytes().to_vec();
        bytes.push(source.byte());
        Self {
            file: Sample::sample(source),
            at: Sample::sample(source),
            bytes: bytes.into(),
        }
    }
}

/// A finished batch of these records.
pub(crate) fn draft_of(records: &[OwnedRecord], ids: bool, identity: BatchIdentity) -> DraftBatch {
    let mut builder = BatchBuilder::new(0);
    for (n, record) in records.iter().enumerate() {
        record.push(&mut builder, ids.then_some(MessageId::new(n as u128)));
    }
    builder.finish(identity)
}

/// The records of an uncompressed batch.
pub(crate) fn records_of(batch: &RecordBatch) -> Result<Vec<OwnedRecord>, BatchError> {
    let payload: Bytes = batch.payload();
    records(&payload, batch.record_count(), batch.base_timestamp_us())
        .map(|record| record.map(|view| OwnedRecord::from_view(&view)))
        .collect()
}
