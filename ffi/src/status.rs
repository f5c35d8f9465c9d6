//! Status codes: the protocol's error codes, negated, with a name and a line of text each.
//!
//! Invariant: a constant is never renumbered or reused. A test compares them with the protocol's
//! codes.

use std::ffi::{CStr, CString, c_char};
use std::sync::OnceLock;

use quorate::ErrorCode;

use crate::abi::{QUORATE_END, QUORATE_OK, QUORATE_PENDING, quorate_status_t};

/// No response arrived before the deadline.
pub const QUORATE_E_TIMEOUT: quorate_status_t = -0x0101;
/// Too few replicas are reachable to commit anything.
pub const QUORATE_E_NOT_ENOUGH_REPLICAS: quorate_status_t = -0x0102;
/// It is unknown whether the leader committed the request.
pub const QUORATE_E_AMBIGUOUS_COMMIT: quorate_status_t = -0x0103;
/// The leader was elected, but has not applied its log yet.
pub const QUORATE_E_LEADER_NOT_READY: quorate_status_t = -0x0104;
/// Another broker leads the partition.
pub const QUORATE_E_NOT_LEADER: quorate_status_t = -0x0201;
/// The partition's leader is unknown at the moment.
pub const QUORATE_E_LEADER_UNKNOWN: quorate_status_t = -0x0202;
/// The connection has reached its maximum age.
pub const QUORATE_E_SESSION_EXPIRED: quorate_status_t = -0x0203;
/// The broker is shutting down.
pub const QUORATE_E_DRAINING: quorate_status_t = -0x0204;
/// The client's metadata is out of date.
pub const QUORATE_E_STALE_TOPOLOGY: quorate_status_t = -0x0205;
/// The principal has used up a quota.
pub const QUORATE_E_QUOTA_EXCEEDED: quorate_status_t = -0x0301;
/// The broker or the principal has reached its limit of connections.
pub const QUORATE_E_TOO_MANY_CONNECTIONS: quorate_status_t = -0x0302;
/// The broker's disk is nearly full.
pub const QUORATE_E_DISK_FULL: quorate_status_t = -0x0303;
/// The broker has no memory or queue space left.
pub const QUORATE_E_OVERLOADED: quorate_status_t = -0x0304;
/// The client opens streams too fast.
pub const QUORATE_E_STREAM_RATE: quorate_status_t = -0x0305;
/// The receiver does not keep up.
pub const QUORATE_E_SLOW_CONSUMER: quorate_status_t = -0x0306;
/// The peer violated the protocol.
pub const QUORATE_E_PROTOCOL_VIOLATION: quorate_status_t = -0x0401;
/// Client and broker have no protocol version in common.
pub const QUORATE_E_UNSUPPORTED_VERSION: quorate_status_t = -0x0402;
/// A critical frame has an unknown kind.
pub const QUORATE_E_UNKNOWN_FRAME: quorate_status_t = -0x0403;
/// A frame exceeds the limit of its kind.
pub const QUORATE_E_FRAME_TOO_LARGE: quorate_status_t = -0x0404;
/// A frame is invalid for its kind and version.
pub const QUORATE_E_MALFORMED: quorate_status_t = -0x0405;
/// A frame did not arrive completely in time.
pub const QUORATE_E_FRAME_TIMEOUT: quorate_status_t = -0x0406;
/// The peer sent more than its credit allowed.
pub const QUORATE_E_CREDIT_EXCEEDED: quorate_status_t = -0x0407;
/// An argument has an invalid value.
pub const QUORATE_E_INVALID_ARGUMENT: quorate_status_t = -0x0408;
/// A batch or record exceeds its size limit.
pub const QUORATE_E_BATCH_TOO_LARGE: quorate_status_t = -0x0409;
/// The topic does not exist.
pub const QUORATE_E_UNKNOWN_TOPIC: quorate_status_t = -0x040A;
/// The topic has no such partition.
pub const QUORATE_E_UNKNOWN_PARTITION: quorate_status_t = -0x040B;
/// The name already exists.
pub const QUORATE_E_ALREADY_EXISTS: quorate_status_t = -0x040C;
/// The feature is not finalized in this cluster.
pub const QUORATE_E_FEATURE_NOT_FINALIZED: quorate_status_t = -0x040D;
/// A precondition of the request does not hold.
pub const QUORATE_E_PRECONDITION_FAILED: quorate_status_t = -0x040E;
/// The broker belongs to another cluster.
pub const QUORATE_E_WRONG_CLUSTER: quorate_status_t = -0x040F;
/// The consumer group does not exist.
pub const QUORATE_E_UNKNOWN_GROUP: quorate_status_t = -0x0410;
/// The topic is a copy that was not promoted.
pub const QUORATE_E_READ_ONLY_TOPIC: quorate_status_t = -0x0411;
/// The principal has no permission for this.
pub const QUORATE_E_AUTHORIZATION_FAILED: quorate_status_t = -0x0501;
/// The certificate has expired.
pub const QUORATE_E_CERTIFICATE_EXPIRED: quorate_status_t = -0x0502;
/// The certificate does not name an accepted identity.
pub const QUORATE_E_IDENTITY_REJECTED: quorate_status_t = -0x0503;
/// The certificate was revoked.
pub const QUORATE_E_REVOKED: quorate_status_t = -0x0504;
/// The client did not authenticate in time.
pub const QUORATE_E_AUTH_TIMEOUT: quorate_status_t = -0x0505;
/// The broker is not a member of the cluster.
pub const QUORATE_E_NOT_MEMBER: quorate_status_t = -0x0506;
/// A batch has a wrong checksum or structure.
pub const QUORATE_E_CORRUPT_BATCH: quorate_status_t = -0x0601;
/// The offset is not in the log.
pub const QUORATE_E_OFFSET_OUT_OF_RANGE: quorate_status_t = -0x0602;
/// The batch uses an unknown compression codec.
pub const QUORATE_E_UNSUPPORTED_CODEC: quorate_status_t = -0x0603;
/// The request refers to an earlier topic of the same name.
pub const QUORATE_E_TOPIC_MISMATCH: quorate_status_t = -0x0604;
/// The data exists, but cannot be read at the moment.
pub const QUORATE_E_DATA_UNAVAILABLE: quorate_status_t = -0x0605;
/// A newer instance of the producer exists.
pub const QUORATE_E_PRODUCER_FENCED: quorate_status_t = -0x0701;
/// Batches before this one are missing.
pub const QUORATE_E_OUT_OF_ORDER_SEQUENCE: quorate_status_t = -0x0702;
/// The partition has no state of this producer.
pub const QUORATE_E_UNKNOWN_PRODUCER: quorate_status_t = -0x0703;
/// The producer sent different content under a sequence it had already used.
pub const QUORATE_E_SEQUENCE_REUSED: quorate_status_t = -0x0704;
/// Some messages of the batch were already published.
pub const QUORATE_E_PARTIAL_DUPLICATE: quorate_status_t = -0x0705;
/// The consumer group has a newer generation.
pub const QUORATE_E_STALE_GENERATION: quorate_status_t = -0x0706;
/// A newer incarnation of the broker exists.
pub const QUORATE_E_INCARNATION_FENCED: quorate_status_t = -0x0707;
/// No broker was reachable.
pub const QUORATE_E_CONNECT: quorate_status_t = -0x0801;
/// The client did not accept the broker's certificate.
pub const QUORATE_E_TLS: quorate_status_t = -0x0802;
/// The client's certificate or key file cannot be used.
pub const QUORATE_E_IDENTITY_FILES: quorate_status_t = -0x0803;
/// The call would have to wait.
pub const QUORATE_E_WOULD_BLOCK: quorate_status_t = -0x0804;
/// The handle was closed.
pub const QUORATE_E_CLOSED: quorate_status_t = -0x0805;
/// The call was cancelled.
pub const QUORATE_E_CANCELLED: quorate_status_t = -0x0806;
/// The handle belongs to the process from which this one was forked.
pub const QUORATE_E_FORKED: quorate_status_t = -0x0807;
/// The header and the library do not match.
pub const QUORATE_E_ABI_MISMATCH: quorate_status_t = -0x0808;
/// The time limit of the call has passed.
pub const QUORATE_E_WAIT_TIMEOUT: quorate_status_t = -0x0809;
/// Records are missing from a subscription.
pub const QUORATE_E_GAP: quorate_status_t = -0x080A;
/// A spool has no room for more messages.
pub const QUORATE_E_SPOOL_FULL: quorate_status_t = -0x080B;
/// The files of a spool cannot be used.
pub const QUORATE_E_SPOOL_FILES: quorate_status_t = -0x080C;
/// A spool is open already, in this process or another.
pub const QUORATE_E_SPOOL_LOCKED: quorate_status_t = -0x080D;
/// The cluster lacks messages that a spool has forwarded.
pub const QUORATE_E_SPOOL_LOST: quorate_status_t = -0x080E;
/// A defect in the broker or the library.
pub const QUORATE_E_INTERNAL: quorate_status_t = -0x0F01;

/// The status of an error code.
pub(crate) fn of(code: ErrorCode) -> quorate_status_t {
    -quorate_status_t::from(code.get())
}

/// The error code of a status; `None` if the status is not an error.
pub(crate) fn code(status: quorate_status_t) -> Option<ErrorCode> {
    let raw = u16::try_from(status.checked_neg()?).ok()?;
    (raw != 0).then(|| ErrorCode::new(raw))
}

/// The name and text of a status. They live as long as the process, because C keeps pointers to
/// them.
struct StatusText {
    status: quorate_status_t,
    name: CString,
    title: CString,
}

fn status_text(status: quorate_status_t) -> Option<&'static StatusText> {
    static TABLE: OnceLock<Vec<StatusText>> = OnceLock::new();
    let table = TABLE.get_or_init(|| {
        let entry = |info: &quorate::ErrorInfo| StatusText {
            status: of(info.code),
            name: CString::new(constant_name(info.name)).unwrap_or_default(),
            title: CString::new(info.title).unwrap_or_default(),
        };
        ErrorCode::ALL.iter().map(entry).collect()
    });
    table.iter().find(|entry| entry.status == status)
}

/// Converts `NotLeader` to `QUORATE_E_NOT_LEADER`.
fn constant_name(name: &str) -> String {
    let mut constant = String::from("QUORATE_E");
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            constant.push('_');
        }
        constant.push(letter.to_ascii_uppercase());
    }
    constant
}

/// Returns the name of a status, such as "QUORATE_E_NOT_LEADER". Never NULL. Do not free it.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_status_name(status: quorate_status_t) -> *const c_char {
    let name: &CStr = match status {
        QUORATE_OK => c"QUORATE_OK",
        QUORATE_END => c"QUORATE_END",
        QUORATE_PENDING => c"QUORATE_PENDING",
        _ => status_text(status).map_or(c"unassigned", |entry| &entry.name),
    };
    name.as_ptr()
}

/// Returns a line of text that explains a status. Never NULL. Do not free it.
/// `quorate_last_error()` has more details about the call that failed.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_strerror(status: quorate_status_t) -> *const c_char {
    let title: &CStr = match status {
        QUORATE_OK => c"success",
        QUORATE_END => c"the subscription has reached its end",
        QUORATE_PENDING => c"the deferred call goes on",
        _ => status_text(status)
            .map_or(c"an error code that this version does not know", |entry| {
                &entry.title
            }),
    };
    title.as_ptr()
}

/// Returns 1 if the same call may succeed later without a change by the caller, else 0.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_status_retryable(status: quorate_status_t) -> u8 {
    u8::from(code(status).is_some_and(ErrorCode::is_retryable))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(pointer: *const c_char) -> &'static str {
        // SAFETY: the functions above return static text.
        unsafe { CStr::from_ptr(pointer) }.to_str().unwrap()
    }

    #[test]
    fn status_constants_match_protocol_codes() {
        let source = include_str!("status.rs");
        let mut constants = std::collections::BTreeMap::new();
        for line in source.lines() {
            let Some(rest) = line.strip_prefix("pub const QUORATE_E_") else {
                continue;
            };
            let (name, value) = rest.split_once(": quorate_status_t = -0x").unwrap();
            let value = u16::from_str_radix(value.trim_end_matches(';'), 16).unwrap();
            constants.insert(value, format!("QUORATE_E_{name}"));
        }
        let codes = ErrorCode::ALL.iter();
        let codes: std::collections::BTreeMap<_, _> = codes
            .map(|info| (info.code.get(), constant_name(info.name)))
            .collect();
        assert_eq!(constants, codes);
    }

    #[test]
    fn every_status_has_a_name_and_a_text() {
        assert_eq!(
            text(quorate_status_name(QUORATE_E_NOT_LEADER)),
            "QUORATE_E_NOT_LEADER"
        );
        assert_eq!(
            text(quorate_strerror(QUORATE_E_UNKNOWN_TOPIC)),
            "the topic does not exist"
        );
        for odd in [3, i32::MIN, i32::MAX, -1, -0x10_0000] {
            assert_eq!(text(quorate_status_name(odd)), "unassigned");
            assert!(!text(quorate_strerror(odd)).is_empty());
        }
        assert_eq!(
            text(quorate_status_name(QUORATE_PENDING)),
            "QUORATE_PENDING"
        );
        assert_eq!(quorate_status_retryable(QUORATE_E_NOT_LEADER), 1);
        assert_eq!(quorate_status_retryable(QUORATE_E_UNKNOWN_TOPIC), 0);
        assert_eq!(quorate_status_retryable(QUORATE_OK), 0);
    }
}
