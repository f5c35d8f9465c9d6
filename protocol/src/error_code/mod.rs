//! Error codes: stable numbers, the same on the wire, in C and in text.
//!
//! Invariant: a code is never reused or renamed. An unknown code is treated as its class.

mod table;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use crate::error_code::table::ErrorInfo;

/// An error code. Its high byte is the class.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ErrorCode(u16);

/// What a client does after an error of this class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorClass {
    /// 00: no error.
    Success,
    /// 01: retry on the same broker with the same sequence.
    Transient,
    /// 02: retry on another broker with the same sequence.
    Reroute,
    /// 03: retry after the time in the answer, except after `QUOTA_EXCEEDED`.
    Throttled,
    /// 04 and unassigned classes: do not retry; report the error to the application.
    Fault,
    /// 05: do not connect again until the credentials change.
    Auth,
    /// 06: do not retry, except where the code allows it.
    Data,
    /// 07: do not retry; the producer or member has ended.
    Fenced,
    /// 08: raised by the client itself; never sent.
    Local,
    /// 0F: retry only with the same sequence.
    Internal,
}

/// What happened to the work of a failed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Outcome {
    /// The work was not done and will not be.
    NotApplied,
    /// The work was done.
    Applied,
    /// The work may have been done, or may still be done.
    Unknown,
}

/// The text is not an error code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not an error code: expected four hexadecimal digits, as in QRT-0201")]
pub struct ParseCodeError {
    text: String,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $constant:ident = $value:literal $name:literal,)+) => {
        impl ErrorCode {
            /// No error.
            pub const OK: Self = Self(0);
            $($(#[$doc])* pub const $constant: Self = Self($value);)+

            /// The name of the code; "Unassigned" if it has none.
            pub const fn name(self) -> &'static str {
                match self {
                    Self::OK => "Ok",
                    $(Self::$constant => $name,)+
                    _ => "Unassigned",
                }
            }
        }

    };
}

codes! {
    /// There was no answer before the deadline.
    TIMEOUT = 0x0101 "Timeout",
    /// The leader cannot reach a majority of the replicas.
    NOT_ENOUGH_REPLICAS = 0x0102 "NotEnoughReplicas",
    /// It is unknown whether the leader committed the batch or command.
    AMBIGUOUS_COMMIT = 0x0103 "AmbiguousCommit",
    /// The new leader has not applied its log yet.
    LEADER_NOT_READY = 0x0104 "LeaderNotReady",
    /// Another broker leads the partition.
    NOT_LEADER = 0x0201 "NotLeader",
    /// No leader is known at the moment.
    LEADER_UNKNOWN = 0x0202 "LeaderUnknown",
    /// The connection reached its maximum age.
    SESSION_EXPIRED = 0x0203 "SessionExpired",
    /// The broker is shutting down.
    DRAINING = 0x0204 "Draining",
    /// The metadata of the client or the broker is out of date.
    STALE_TOPOLOGY = 0x0205 "StaleTopology",
    /// A limit on the number of topics, consumer groups or other objects is reached, or on the rate
    /// of a caller.
    QUOTA_EXCEEDED = 0x0301 "QuotaExceeded",
    /// The broker or the principal has its maximum number of connections.
    TOO_MANY_CONNECTIONS = 0x0302 "TooManyConnections",
    /// The broker's disk is nearly full.
    DISK_FULL = 0x0303 "DiskFull",
    /// A queue or memory budget of the broker is full.
    OVERLOADED = 0x0304 "Overloaded",
    /// The client opens streams or connections too fast.
    STREAM_RATE = 0x0305 "StreamRate",
    /// The subscriber or its connection was too slow.
    SLOW_CONSUMER = 0x0306 "SlowConsumer",
    /// The peer violated the protocol.
    PROTOCOL_VIOLATION = 0x0401 "ProtocolViolation",
    /// Client and broker have no common protocol version.
    UNSUPPORTED_VERSION = 0x0402 "UnsupportedVersion",
    /// The frame has an unknown kind and is marked as critical.
    UNKNOWN_FRAME = 0x0403 "UnknownFrame",
    /// The frame is larger than its kind allows.
    FRAME_TOO_LARGE = 0x0404 "FrameTooLarge",
    /// The frame does not match the layout of its kind and version.
    MALFORMED = 0x0405 "Malformed",
    /// The rest of a frame did not arrive in time.
    FRAME_TIMEOUT = 0x0406 "FrameTimeout",
    /// The sender exceeded its credit.
    CREDIT_EXCEEDED = 0x0407 "CreditExceeded",
    /// An argument has an invalid value.
    INVALID_ARGUMENT = 0x0408 "InvalidArgument",
    /// A record or batch is too large.
    BATCH_TOO_LARGE = 0x0409 "BatchTooLarge",
    /// The topic does not exist.
    UNKNOWN_TOPIC = 0x040A "UnknownTopic",
    /// The topic has no such partition.
    UNKNOWN_PARTITION = 0x040B "UnknownPartition",
    /// A topic with this name exists.
    ALREADY_EXISTS = 0x040C "AlreadyExists",
    /// The feature is not enabled in this cluster yet.
    FEATURE_NOT_FINALIZED = 0x040D "FeatureNotFinalized",
    /// The actual state differs from the one that the request expects.
    PRECONDITION_FAILED = 0x040E "PreconditionFailed",
    /// The broker belongs to another cluster.
    WRONG_CLUSTER = 0x040F "WrongCluster",
    /// There is no consumer group of this name.
    UNKNOWN_GROUP = 0x0410 "UnknownGroup",
    /// The topic is a copy that was not promoted.
    READ_ONLY_TOPIC = 0x0411 "ReadOnlyTopic",
    /// The principal is not allowed to do this.
    AUTHORIZATION_FAILED = 0x0501 "AuthorizationFailed",
    /// The certificate has expired or is not valid yet.
    CERTIFICATE_EXPIRED = 0x0502 "CertificateExpired",
    /// The certificate has no acceptable identity.
    IDENTITY_REJECTED = 0x0503 "IdentityRejected",
    /// The certificate was revoked.
    REVOKED = 0x0504 "Revoked",
    /// The client did not authenticate in time.
    AUTH_TIMEOUT = 0x0505 "AuthTimeout",
    /// The broker is not a member of the cluster.
    NOT_MEMBER = 0x0506 "NotMember",
    /// The batch is damaged.
    CORRUPT_BATCH = 0x0601 "CorruptBatch",
    /// The offset is not in the log.
    OFFSET_OUT_OF_RANGE = 0x0602 "OffsetOutOfRange",
    /// The compression codec of the batch is not supported.
    UNSUPPORTED_CODEC = 0x0603 "UnsupportedCodec",
    /// The batch or position belongs to a deleted topic of the same name.
    TOPIC_MISMATCH = 0x0604 "TopicMismatch",
    /// The records exist but cannot be read at the moment.
    DATA_UNAVAILABLE = 0x0605 "DataUnavailable",
    /// Another process has taken over the producer.
    PRODUCER_FENCED = 0x0701 "ProducerFenced",
    /// Earlier batches of the producer are missing.
    OUT_OF_ORDER_SEQUENCE = 0x0702 "OutOfOrderSequence",
    /// The partition has no state of this producer.
    UNKNOWN_PRODUCER = 0x0703 "UnknownProducer",
    /// Two different batches have the same sequence.
    SEQUENCE_REUSED = 0x0704 "SequenceReused",
    /// Some messages of the batch are duplicates.
    PARTIAL_DUPLICATE = 0x0705 "PartialDuplicate",
    /// The partitions of the consumer group were reassigned.
    STALE_GENERATION = 0x0706 "StaleGeneration",
    /// Another process runs with the same broker id.
    INCARNATION_FENCED = 0x0707 "IncarnationFenced",
    /// No broker could be reached.
    CONNECT = 0x0801 "Connect",
    /// The client does not accept the certificate of the broker.
    TLS = 0x0802 "Tls",
    /// The client cannot use its certificate or key file.
    IDENTITY_FILES = 0x0803 "IdentityFiles",
    /// The call would have to wait.
    WOULD_BLOCK = 0x0804 "WouldBlock",
    /// The handle was closed.
    CLOSED = 0x0805 "Closed",
    /// The call was cancelled.
    CANCELLED = 0x0806 "Cancelled",
    /// The process was forked after the client was opened.
    FORKED = 0x0807 "Forked",
    /// The C header and the library do not match.
    ABI_MISMATCH = 0x0808 "AbiMismatch",
    /// The time limit of the call expired.
    WAIT_TIMEOUT = 0x0809 "WaitTimeout",
    /// Records are missing from a subscription.
    GAP = 0x080A "Gap",
    /// A spool has no room for more messages.
    SPOOL_FULL = 0x080B "SpoolFull",
    /// The files of a spool cannot be used.
    SPOOL_FILES = 0x080C "SpoolFiles",
    /// A spool is open already.
    SPOOL_LOCKED = 0x080D "SpoolLocked",
    /// The cluster lacks messages that a spool has forwarded.
    SPOOL_LOST = 0x080E "SpoolLost",
    /// A local problem of a command, such as a used port, or a defect of a broker or a client.
    INTERNAL = 0x0F01 "Internal",
}

impl ErrorCode {
    /// Creates a code from its number, assigned or not.
    pub const fn new(raw: u16) -> Self {
        Self(raw)
    }

    /// The number of the code.
    pub const fn get(self) -> u16 {
        self.0
    }

    /// Whether this is `OK`.
    pub const fn is_ok(self) -> bool {
        self.0 == 0
    }

    /// The class of the code: what a client does after the error.
    pub const fn class(self) -> ErrorClass {
        match self.0 >> 8 {
            0x00 if self.0 == 0 => ErrorClass::Success,
            0x01 => ErrorClass::Transient,
            0x02 => ErrorClass::Reroute,
            0x03 => ErrorClass::Throttled,
            0x05 => ErrorClass::Auth,
            0x06 => ErrorClass::Data,
            0x07 => ErrorClass::Fenced,
            0x08 => ErrorClass::Local,
            0x0F => ErrorClass::Internal,
            _ => ErrorClass::Fault,
        }
    }

    /// Whether a retry may succeed although nothing is changed.
    ///
    /// A publish must be retried with its original sequence.
    pub const fn is_retryable(self) -> bool {
        match self.class() {
            ErrorClass::Transient | ErrorClass::Reroute | ErrorClass::Internal => true,
            // A limit on the number of topics, groups or rules does not clear with time.
            ErrorClass::Throttled => !matches!(self, Self::QUOTA_EXCEEDED),
            ErrorClass::Data => matches!(self, Self::CORRUPT_BATCH | Self::DATA_UNAVAILABLE),
            ErrorClass::Local => {
                matches!(
                    self,
                    Self::CONNECT | Self::WOULD_BLOCK | Self::WAIT_TIMEOUT | Self::SPOOL_FULL
                )
            }
            // The network was slow, or either side was starved of CPU time.
            ErrorClass::Fault => matches!(self, Self::FRAME_TIMEOUT),
            ErrorClass::Success | ErrorClass::Auth | ErrorClass::Fenced => false,
        }
    }

    /// What happened to work that was *answered* with this code.
    ///
    /// The outcome of work that was never answered is `Unknown`, whatever code ended the
    /// connection.
    pub const fn outcome(self) -> Outcome {
        match self {
            Self::OK => Outcome::Applied,
            Self::AMBIGUOUS_COMMIT | Self::WAIT_TIMEOUT => Outcome::Unknown,
            _ => match self.class() {
                ErrorClass::Internal => Outcome::Unknown,
                _ => Outcome::NotApplied,
            },
        }
    }

    /// Parses `QRT-0201` or `0201`.
    ///
    /// # Errors
    /// The text has neither form.
    pub fn parse(text: &str) -> Result<Self, ParseCodeError> {
        let wrong = || ParseCodeError {
            text: text.chars().take(32).collect(),
        };
        let digits = match text.get(..4) {
            Some(prefix) if prefix.eq_ignore_ascii_case("QRT-") => text.get(4..),
            _ => Some(text),
        };
        let digits = digits.filter(|d| d.len() == 4 && d.bytes().all(|b| b.is_ascii_hexdigit()));
        let raw = digits.and_then(|d| u16::from_str_radix(d, 16).ok());
        raw.map(Self).ok_or_else(wrong)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "QRT-{:04X}", self.0)
    }
}

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} {}", self.name())
    }
}

impl FromStr for ErrorCode {
    type Err = ParseCodeError;

    fn from_str(text: &str) -> Result<Self, ParseCodeError> {
        Self::parse(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned() -> impl Iterator<Item = ErrorCode> {
        ErrorCode::ALL.iter().map(|info| info.code)
    }

    #[test]
    fn codes_round_trip_as_text() {
        assert_eq!(ErrorCode::UNKNOWN_TOPIC.to_string(), "QRT-040A");
        for code in assigned() {
            assert_eq!(ErrorCode::parse(&code.to_string()), Ok(code));
        }
        assert_eq!(ErrorCode::parse("qrt-040a"), Ok(ErrorCode::UNKNOWN_TOPIC));
        assert_eq!(ErrorCode::parse("0201"), Ok(ErrorCode::NOT_LEADER));
        for text in [
            "",
            "QRT-",
            "QRT-1",
            "QRT-+201",
            "02010",
            "é201",
            "NotLeader",
        ] {
            assert!(ErrorCode::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn every_named_code_has_an_explanation() {
        let named = (0..=u16::MAX)
            .map(ErrorCode::new)
            .filter(|code| !matches!(code.name(), "Ok" | "Unassigned"));
        assert!(assigned().eq(named));
        let mut names: Vec<_> = assigned().map(ErrorCode::name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), ErrorCode::ALL.len());
    }

    #[test]
    fn unassigned_code_is_treated_as_its_class() {
        let code = ErrorCode::new(0x02ff);
        assert_eq!(code.class(), ErrorClass::Reroute);
        assert_eq!(code.name(), "Unassigned");
        assert!(code.is_retryable());
        assert_eq!(ErrorCode::new(0xee01).class(), ErrorClass::Fault);
    }

    #[test]
    fn only_a_timeout_among_the_faults_is_retryable() {
        let faults = assigned().filter(|code| code.class() == ErrorClass::Fault);
        assert!(
            faults
                .filter(|code| code.is_retryable())
                .eq([ErrorCode::FRAME_TIMEOUT])
        );
    }

    #[test]
    fn only_expected_codes_have_an_unknown_outcome() {
        let open = assigned().filter(|code| code.outcome() == Outcome::Unknown);
        let expected = [
            ErrorCode::AMBIGUOUS_COMMIT,
            ErrorCode::WAIT_TIMEOUT,
            ErrorCode::INTERNAL,
        ];
        assert!(open.eq(expected));
    }
}
