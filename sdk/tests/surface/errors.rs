//! Errors, their kinds and codes, and the numbers that name things.

use std::time::Duration;

use quorate::{
    BrokerId, Error, ErrorCode, ErrorInfo, ErrorKind, Gap, HybridTime, LogIndex, MessageId, Offset,
    Outcome, PartitionId, Result, Term, TopicId,
};

use crate::{has_type, is_copied, is_value};

/// Each kind of error, and its code.
const KINDS: &[(ErrorKind, ErrorCode)] = &[
    (ErrorKind::Timeout, ErrorCode::TIMEOUT),
    (ErrorKind::NotEnoughReplicas, ErrorCode::NOT_ENOUGH_REPLICAS),
    (ErrorKind::AmbiguousCommit, ErrorCode::AMBIGUOUS_COMMIT),
    (ErrorKind::LeaderNotReady, ErrorCode::LEADER_NOT_READY),
    (ErrorKind::NotLeader, ErrorCode::NOT_LEADER),
    (ErrorKind::LeaderUnknown, ErrorCode::LEADER_UNKNOWN),
    (ErrorKind::SessionExpired, ErrorCode::SESSION_EXPIRED),
    (ErrorKind::Draining, ErrorCode::DRAINING),
    (ErrorKind::StaleTopology, ErrorCode::STALE_TOPOLOGY),
    (ErrorKind::QuotaExceeded, ErrorCode::QUOTA_EXCEEDED),
    (
        ErrorKind::TooManyConnections,
        ErrorCode::TOO_MANY_CONNECTIONS,
    ),
    (ErrorKind::DiskFull, ErrorCode::DISK_FULL),
    (ErrorKind::Overloaded, ErrorCode::OVERLOADED),
    (ErrorKind::StreamRate, ErrorCode::STREAM_RATE),
    (ErrorKind::SlowConsumer, ErrorCode::SLOW_CONSUMER),
    (ErrorKind::ProtocolViolation, ErrorCode::PROTOCOL_VIOLATION),
    (
        ErrorKind::UnsupportedVersion,
        ErrorCode::UNSUPPORTED_VERSION,
    ),
    (ErrorKind::UnknownFrame, ErrorCode::UNKNOWN_FRAME),
    (ErrorKind::FrameTooLarge, ErrorCode::FRAME_TOO_LARGE),
    (ErrorKind::Malformed, ErrorCode::MALFORMED),
    (ErrorKind::FrameTimeout, ErrorCode::FRAME_TIMEOUT),
    (ErrorKind::CreditExceeded, ErrorCode::CREDIT_EXCEEDED),
    (ErrorKind::InvalidArgument, ErrorCode::INVALID_ARGUMENT),
    (ErrorKind::BatchTooLarge, ErrorCode::BATCH_TOO_LARGE),
    (ErrorKind::UnknownTopic, ErrorCode::UNKNOWN_TOPIC),
    (ErrorKind::UnknownPartition, ErrorCode::UNKNOWN_PARTITION),
    (ErrorKind::AlreadyExists, ErrorCode::ALREADY_EXISTS),
    (
        ErrorKind::FeatureNotFinalized,
        ErrorCode::FEATURE_NOT_FINALIZED,
    ),
    (
        ErrorKind::PreconditionFailed,
        ErrorCode::PRECONDITION_FAILED,
    ),
    (ErrorKind::WrongCluster, ErrorCode::WRONG_CLUSTER),
    (
        ErrorKind::AuthorizationFailed,
        ErrorCode::AUTHORIZATION_FAILED,
    ),
    (
        ErrorKind::CertificateExpired,
        ErrorCode::CERTIFICATE_EXPIRED,
    ),
    (ErrorKind::IdentityRejected, ErrorCode::IDENTITY_REJECTED),
    (ErrorKind::Revoked, ErrorCode::REVOKED),
    (ErrorKind::AuthTimeout, ErrorCode::AUTH_TIMEOUT),
    (ErrorKind::NotMember, ErrorCode::NOT_MEMBER),
    (ErrorKind::CorruptBatch, ErrorCode::CORRUPT_BATCH),
    (ErrorKind::OffsetOutOfRange, ErrorCode::OFFSET_OUT_OF_RANGE),
    (ErrorKind::UnsupportedCodec, ErrorCode::UNSUPPORTED_CODEC),
    (ErrorKind::TopicMismatch, ErrorCode::TOPIC_MISMATCH),
    (ErrorKind::DataUnavailable, ErrorCode::DATA_UNAVAILABLE),
    (ErrorKind::ProducerFenced, ErrorCode::PRODUCER_FENCED),
    (
        ErrorKind::OutOfOrderSequence,
        ErrorCode::OUT_OF_ORDER_SEQUENCE,
    ),
    (ErrorKind::UnknownProducer, ErrorCode::UNKNOWN_PRODUCER),
    (ErrorKind::SequenceReused, ErrorCode::SEQUENCE_REUSED),
    (ErrorKind::PartialDuplicate, ErrorCode::PARTIAL_DUPLICATE),
    (ErrorKind::StaleGeneration, ErrorCode::STALE_GENERATION),
    (ErrorKind::IncarnationFenced, ErrorCode::INCARNATION_FENCED),
    (ErrorKind::Internal, ErrorCode::INTERNAL),
    (ErrorKind::Connect, ErrorCode::CONNECT),
    (ErrorKind::Tls, ErrorCode::TLS),
    (ErrorKind::IdentityFiles, ErrorCode::IDENTITY_FILES),
    (ErrorKind::WouldBlock, ErrorCode::WOULD_BLOCK),
    (ErrorKind::Closed, ErrorCode::CLOSED),
    (ErrorKind::Cancelled, ErrorCode::CANCELLED),
    (ErrorKind::Forked, ErrorCode::FORKED),
    (ErrorKind::AbiMismatch, ErrorCode::ABI_MISMATCH),
    (ErrorKind::WaitTimeout, ErrorCode::WAIT_TIMEOUT),
    (ErrorKind::Gap, ErrorCode::GAP),
];

#[test]
fn error_has_its_released_methods() {
    is_value::<Error>();
    is_copied::<ErrorKind>();
    is_copied::<ErrorCode>();
    has_type::<fn(&Error) -> ErrorKind>(Error::kind);
    has_type::<fn(&Error) -> ErrorCode>(Error::code);
    has_type::<fn(&Error) -> bool>(Error::is_retryable);
    has_type::<fn(&Error) -> Outcome>(Error::outcome);
    has_type::<fn(&Error) -> Option<Duration>>(Error::retry_after);
    has_type::<fn(&Error) -> Option<&str>>(Error::help);
    has_type::<fn(&Error) -> Option<&Gap>>(Error::gap);
    has_type::<fn(&Error) -> Option<(Offset, Offset)>>(Error::offsets);
    let _calls = |error: Error| -> Box<dyn std::error::Error + Send + Sync> { error.into() };
    has_type::<Result<(), String>>(Ok(()));
    has_type::<Result<()>>(Ok::<(), Error>(()));
}

#[test]
fn each_error_kind_has_a_listed_code() {
    has_type::<ErrorKind>(ErrorKind::Unrecognized);
    for (kind, code) in KINDS {
        let info: &ErrorInfo = ErrorCode::ALL
            .iter()
            .find(|info| info.code == *code)
            .unwrap_or_else(|| panic!("{kind:?} has no text"));
        has_type::<[&'static str; 4]>([info.name, info.title, info.cause, info.fix]);
    }
}

#[test]
fn outcome_has_its_released_values() {
    is_copied::<Outcome>();
    has_type::<[Outcome; 3]>([Outcome::NotApplied, Outcome::Applied, Outcome::Unknown]);
}

#[test]
fn ids_are_numbers() {
    has_type::<(fn(u16) -> BrokerId, fn(BrokerId) -> u16)>((BrokerId::new, BrokerId::get));
    has_type::<(fn(u32) -> PartitionId, fn(PartitionId) -> u32)>((
        PartitionId::new,
        PartitionId::get,
    ));
    has_type::<(fn(u64) -> Offset, fn(Offset) -> u64)>((Offset::new, Offset::get));
    has_type::<(fn(u64) -> Term, fn(Term) -> u64)>((Term::new, Term::get));
    has_type::<(fn(u64) -> LogIndex, fn(LogIndex) -> u64)>((LogIndex::new, LogIndex::get));
    has_type::<(fn(u64) -> HybridTime, fn(HybridTime) -> u64)>((HybridTime::new, HybridTime::get));
    has_type::<(fn(u128) -> TopicId, fn(TopicId) -> u128)>((TopicId::new, TopicId::get));
    has_type::<(fn(u128) -> MessageId, fn(MessageId) -> u128)>((MessageId::new, MessageId::get));
    has_type::<fn(MessageId, &[u8]) -> MessageId>(MessageId::named);
    has_type::<fn(HybridTime) -> u64>(HybridTime::micros);
    has_type::<MessageId>(MessageId::hash("o-1"));
    has_type::<Option<TopicId>>(TopicId::new(1).to_string().parse().ok());
    has_type::<Option<MessageId>>(MessageId::new(1).to_string().parse().ok());
    assert!(Offset::new(1) < Offset::new(2) && Term::new(1) < Term::new(2));
}
