//! Errors: kind, stable code, outcome, whether a retry may help, and what to do.
//!
//! One error may be the result of many deliveries, so an `Error` is a shared value that is cheap to
//! clone.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{ErrorCode, Offset, Outcome, PartitionId};

use crate::record::Gap;

/// The result of an operation of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed operation. [`Self::kind`] says why, [`Self::outcome`] whether it was carried out, and
/// [`Self::help`] what to do.
#[derive(Clone)]
pub struct Error {
    inner: Arc<Inner>,
}

#[derive(Debug, Clone)]
struct Inner {
    code: ErrorCode,
    message: String,
    topic: Option<Arc<str>>,
    help: Option<String>,
    outcome: Outcome,
    retry_after: Option<Duration>,
    gap: Option<Gap>,
    range: Option<(Offset, Offset)>,
    undecodable: Option<(PartitionId, Offset, Offset)>,
}

impl Inner {
    fn help(&self) -> Option<&str> {
        self.help.as_deref().or_else(|| {
            let known = ErrorCode::ALL.iter().find(|info| info.code == self.code);
            // The fix for an invalid argument only refers to the message.
            let helpful = known.filter(|info| info.code != ErrorCode::INVALID_ARGUMENT);
            helpful.map(|info| info.fix)
        })
    }
}

impl fmt::Display for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.help() {
            Some(help) => write!(f, "{}; help: {help}", self.code),
            None => write!(f, "{}", self.code),
        }
    }
}

impl std::error::Error for Inner {}

impl Error {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            inner: Arc::new(Inner {
                code,
                message: message.into(),
                topic: None,
                help: None,
                outcome: code.outcome(),
                retry_after: None,
                gap: None,
                range: None,
                undecodable: None,
            }),
        }
    }

    /// The error for a state that only a bug of this client can cause. The client runs inside
    /// another program, so it panics only in debug builds.
    #[cold]
    #[track_caller]
    pub(crate) fn defect(invariant: &str) -> Self {
        let message = format!("an invariant of the client does not hold: {invariant}");
        if cfg!(debug_assertions) {
            unreachable!("{message}");
        }
        Self::new(ErrorCode::INTERNAL, message).with_help("report this defect of the client")
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::INVALID_ARGUMENT, message)
    }

    pub(crate) fn closed(what: &str) -> Self {
        Self::new(ErrorCode::CLOSED, format!("the {what} is closed"))
            .with_outcome(Outcome::NotApplied)
    }

    pub(crate) fn missing_records(gap: Gap) -> Self {
        Self::new(ErrorCode::GAP, gap.to_string()).change(|inner| inner.gap = Some(gap))
    }

    pub(crate) fn with_help(self, help: impl Into<String>) -> Self {
        self.change(|inner| inner.help = Some(help.into()))
    }

    pub(crate) fn with_outcome(self, outcome: Outcome) -> Self {
        self.change(|inner| inner.outcome = outcome)
    }

    /// For a request without an answer. `maybe_done` says what may have happened, `check_with` how
    /// to find out.
    pub(crate) fn with_unknown_outcome(self, maybe_done: &str, check_with: &str) -> Self {
        self.change(|inner| {
            inner.message = format!("{}; {maybe_done}", inner.message);
            inner.help = Some(check_with.to_owned());
            inner.outcome = Outcome::Unknown;
        })
    }

    pub(crate) fn with_retry_after_ms(self, milliseconds: u32) -> Self {
        if milliseconds == 0 {
            return self;
        }
        let wait = Duration::from_millis(u64::from(milliseconds));
        self.change(|inner| inner.retry_after = Some(wait))
    }

    pub(crate) fn with_range(self, range: Option<(Offset, Offset)>) -> Self {
        self.change(|inner| inner.range = range)
    }

    pub(crate) fn with_undecodable(self, partition: PartitionId, from: Offset, to: Offset) -> Self {
        self.change(|inner| inner.undecodable = Some((partition, from, to)))
    }

    /// The half-open range of records that this error replaces, because they cannot be decoded.
    pub(crate) fn undecodable(&self) -> Option<(Offset, Offset)> {
        self.inner.undecodable.map(|(_, from, to)| (from, to))
    }

    /// The first of the missing or undecodable records that this error replaces.
    pub(crate) fn first_replaced(&self) -> Option<(PartitionId, Offset)> {
        match self.inner.undecodable {
            Some((partition, from, _)) => Some((partition, from)),
            None => self.gap().map(|gap| (gap.partition, gap.from)),
        }
    }

    /// Notes the topic that the operation was about.
    pub(crate) fn in_topic(self, topic: &str) -> Self {
        match self.inner.topic {
            Some(_) => self,
            None => self.change(|inner| inner.topic = Some(Arc::from(topic))),
        }
    }

    /// Prefixes the message with a location: `orders/1: no leader`.
    pub(crate) fn at(self, place: impl fmt::Display) -> Self {
        self.change(|inner| inner.message = format!("{place}: {}", inner.message))
    }

    /// Adds the reason of this error if it is known, and takes its help.
    pub(crate) fn because(self, reason: Option<Self>) -> Self {
        match reason {
            Some(reason) => self.join(": ", &reason),
            None => self,
        }
    }

    /// Adds another failure of the same operation, and takes its help.
    pub(crate) fn and(self, other: &Self) -> Self {
        self.join("; ", other)
    }

    fn join(self, separator: &str, other: &Self) -> Self {
        self.change(|inner| {
            inner.message = format!("{}{separator}{other}", inner.message);
            inner.help = other.help().map(str::to_owned);
        })
    }

    fn change(mut self, change: impl FnOnce(&mut Inner)) -> Self {
        change(Arc::make_mut(&mut self.inner));
        self
    }

    /// The kind of failure. There is one variant per code.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::of(self.inner.code)
    }

    /// The stable code, which is displayed as `QRT-0201`.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        self.inner.code
    }

    /// Whether the same request may succeed later without a change by the caller.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.inner.code.is_retryable()
    }

    /// Whether the operation took effect. A code can have any outcome: the code says what went
    /// wrong, the outcome whether the work was done.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.inner.outcome
    }

    /// The topic that the failed operation was about, if it was about one.
    #[must_use]
    pub fn topic(&self) -> Option<&str> {
        let missing = self.inner.gap.as_ref().map(|gap| &gap.topic);
        self.inner.topic.as_ref().or(missing).map(AsRef::as_ref)
    }

    /// How long the broker asked to wait before the next attempt.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.inner.retry_after
    }

    /// What the caller can do.
    #[must_use]
    pub fn help(&self) -> Option<&str> {
        self.inner.help()
    }

    /// The missing records, if this is an [`ErrorKind::Gap`].
    #[must_use]
    pub fn gap(&self) -> Option<&Gap> {
        self.inner.gap.as_ref()
    }

    /// The offsets in the log (half-open), if this is an [`ErrorKind::OffsetOutOfRange`].
    #[must_use]
    pub fn offsets(&self) -> Option<(Offset, Offset)> {
        self.inner.range
    }
}

/// Notes the topic in the error of an operation.
pub(crate) async fn in_topic<T>(
    topic: String,
    operation: impl Future<Output = Result<T>>,
) -> Result<T> {
    operation.await.map_err(|error| error.in_topic(&topic))
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.inner.message)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Error")
            .field("code", &format_args!("{}", self.inner.code))
            .field("kind", &self.kind())
            .field("message", &self.inner.message)
            .field("outcome", &self.inner.outcome)
            .field("help", &self.help().unwrap_or_default())
            .finish_non_exhaustive()
    }
}

impl std::error::Error for Error {
    /// The code and the help, for reporters such as `anyhow` that print only messages and sources.
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&*self.inner)
    }
}

macro_rules! kinds {
    ($($(#[doc = $doc:literal])* $kind:ident = $code:ident,)*) => {
        /// The kind of an [`Error`]: one variant per code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum ErrorKind {
            $($(#[doc = $doc])* $kind,)*
            /// A code that this version of the client does not know. [`Error::is_retryable`] is
            /// still right.
            Unrecognized,
        }

        impl ErrorKind {
            const KNOWN: &[(ErrorCode, Self)] = &[$((ErrorCode::$code, Self::$kind),)*];
        }
    };
}

kinds! {
    /// No answer came in time. [`Error::outcome`] says whether the request was carried out.
    Timeout = TIMEOUT,
    /// Too few replicas are reachable.
    NotEnoughReplicas = NOT_ENOUGH_REPLICAS,
    /// It is unknown whether the leader committed the batch.
    AmbiguousCommit = AMBIGUOUS_COMMIT,
    /// The new leader is not ready yet.
    LeaderNotReady = LEADER_NOT_READY,
    /// Another broker leads the partition.
    NotLeader = NOT_LEADER,
    /// The partition has no leader now.
    LeaderUnknown = LEADER_UNKNOWN,
    /// The session has reached its deadline.
    SessionExpired = SESSION_EXPIRED,
    /// The broker is shutting down.
    Draining = DRAINING,
    /// The client's view of the topology is out of date.
    StaleTopology = STALE_TOPOLOGY,
    /// A quota is used up.
    QuotaExceeded = QUOTA_EXCEEDED,
    /// Too many connections.
    TooManyConnections = TOO_MANY_CONNECTIONS,
    /// The broker's disk is full.
    DiskFull = DISK_FULL,
    /// The broker is overloaded.
    Overloaded = OVERLOADED,
    /// Streams are opened too fast.
    StreamRate = STREAM_RATE,
    /// This client reads too slowly.
    SlowConsumer = SLOW_CONSUMER,
    /// The other side violated the protocol.
    ProtocolViolation = PROTOCOL_VIOLATION,
    /// Client and broker have no common protocol version.
    UnsupportedVersion = UNSUPPORTED_VERSION,
    /// A frame of an unknown kind that must not be skipped.
    UnknownFrame = UNKNOWN_FRAME,
    /// A frame is larger than its limit.
    FrameTooLarge = FRAME_TOO_LARGE,
    /// A frame cannot be decoded.
    Malformed = MALFORMED,
    /// A frame did not arrive in time.
    FrameTimeout = FRAME_TIMEOUT,
    /// More bytes were sent than the credit allows.
    CreditExceeded = CREDIT_EXCEEDED,
    /// An option or parameter is invalid.
    InvalidArgument = INVALID_ARGUMENT,
    /// A record or batch is larger than its limit.
    BatchTooLarge = BATCH_TOO_LARGE,
    /// The topic does not exist.
    UnknownTopic = UNKNOWN_TOPIC,
    /// The partition does not exist.
    UnknownPartition = UNKNOWN_PARTITION,
    /// The name is already in use.
    AlreadyExists = ALREADY_EXISTS,
    /// The cluster has not enabled this feature yet.
    FeatureNotFinalized = FEATURE_NOT_FINALIZED,
    /// The offset is not the expected one.
    PreconditionFailed = PRECONDITION_FAILED,
    /// The broker belongs to another cluster.
    WrongCluster = WRONG_CLUSTER,
    /// The consumer group does not exist.
    UnknownGroup = UNKNOWN_GROUP,
    /// The topic is a copy that was not promoted.
    ReadOnlyTopic = READ_ONLY_TOPIC,
    /// This client is not authorized to do this.
    AuthorizationFailed = AUTHORIZATION_FAILED,
    /// This client's certificate has expired.
    CertificateExpired = CERTIFICATE_EXPIRED,
    /// The broker does not accept this client's identity.
    IdentityRejected = IDENTITY_REJECTED,
    /// This client's certificate was revoked.
    Revoked = REVOKED,
    /// Authentication took too long.
    AuthTimeout = AUTH_TIMEOUT,
    /// The broker is not a member of the cluster.
    NotMember = NOT_MEMBER,
    /// The checksum of a batch is wrong.
    CorruptBatch = CORRUPT_BATCH,
    /// The offset is not in the log, or not any more.
    OffsetOutOfRange = OFFSET_OUT_OF_RANGE,
    /// The batch is compressed with a codec that this side does not support.
    UnsupportedCodec = UNSUPPORTED_CODEC,
    /// The batch, cursor or position belongs to an earlier topic of the same name.
    TopicMismatch = TOPIC_MISMATCH,
    /// The data cannot be read now.
    DataUnavailable = DATA_UNAVAILABLE,
    /// A newer producer of the same name has fenced this one.
    ProducerFenced = PRODUCER_FENCED,
    /// A sequence before this one is missing.
    OutOfOrderSequence = OUT_OF_ORDER_SEQUENCE,
    /// The partition has forgotten this producer.
    UnknownProducer = UNKNOWN_PRODUCER,
    /// The sequence was used for another batch before.
    SequenceReused = SEQUENCE_REUSED,
    /// The log already has some of the message ids in the batch.
    PartialDuplicate = PARTIAL_DUPLICATE,
    /// A newer generation of the group owns the partition.
    StaleGeneration = STALE_GENERATION,
    /// A newer incarnation has fenced this one.
    IncarnationFenced = INCARNATION_FENCED,
    /// An internal error of the broker.
    Internal = INTERNAL,
    /// There is no connection to a broker.
    Connect = CONNECT,
    /// The certificate of the broker was not accepted.
    Tls = TLS,
    /// The identity files cannot be used.
    IdentityFiles = IDENTITY_FILES,
    /// The operation would have to wait.
    WouldBlock = WOULD_BLOCK,
    /// The client, producer or subscription is closed.
    Closed = CLOSED,
    /// The operation was cancelled.
    Cancelled = CANCELLED,
    /// The process was forked after the client was created.
    Forked = FORKED,
    /// The header and the library have different versions.
    AbiMismatch = ABI_MISMATCH,
    /// The time that the caller allowed has passed.
    WaitTimeout = WAIT_TIMEOUT,
    /// Records are missing at this place. The subscription continues.
    Gap = GAP,
    /// The spool has no room for more messages.
    SpoolFull = SPOOL_FULL,
    /// The files of the spool cannot be used.
    SpoolFiles = SPOOL_FILES,
    /// The spool is open already, in this process or another.
    SpoolLocked = SPOOL_LOCKED,
    /// The cluster lacks messages that the spool has forwarded.
    SpoolLost = SPOOL_LOST,
}

impl ErrorKind {
    fn of(code: ErrorCode) -> Self {
        let known = Self::KNOWN.iter().find(|(known, _)| *known == code);
        known.map_or(Self::Unrecognized, |(_, kind)| *kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_known_code_has_a_kind_of_the_same_name() {
        for info in ErrorCode::ALL {
            let kind = ErrorKind::of(info.code);
            assert_eq!(format!("{kind:?}"), info.code.name(), "{}", info.code);
        }
    }

    #[test]
    fn unknown_code_is_unrecognized() {
        assert_eq!(
            ErrorKind::of(ErrorCode::new(0x01ee)),
            ErrorKind::Unrecognized
        );
    }

    #[test]
    fn error_without_an_answer_says_how_to_check() {
        let error =
            Error::new(ErrorCode::TIMEOUT, "late").with_unknown_outcome("it may be there", "look");
        assert_eq!(error.to_string(), "late; it may be there");
        assert_eq!(
            (error.help(), error.outcome()),
            (Some("look"), Outcome::Unknown)
        );
    }

    #[test]
    fn changing_a_clone_keeps_the_original_error() {
        let original = Error::new(ErrorCode::TIMEOUT, "late");
        let placed = original.clone().at("orders/1");
        assert_eq!(original.to_string(), "late");
        assert_eq!(placed.to_string(), "orders/1: late");
    }

    #[test]
    fn debug_and_source_have_the_code_and_the_help() {
        let error = Error::new(ErrorCode::CORRUPT_BATCH, "damaged").with_help("skip it");
        let source = std::error::Error::source(&error).unwrap();
        for text in [format!("{error:?}"), source.to_string()] {
            assert!(
                text.contains("QRT-0601") && text.contains("skip it"),
                "{text}"
            );
        }
    }
}
