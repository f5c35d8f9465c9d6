//! The explanation of each code, as `quorate explain` prints it.
//!
//! Invariant: no text says whether the work was done, because a code can come with any outcome: a
//! batch that was sent and not answered has the outcome `Unknown`, whatever ended the attempt.

use crate::error_code::ErrorCode;

/// The explanation of an error code, as human-readable text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorInfo {
    /// The code.
    pub code: ErrorCode,
    /// Stable name of the code.
    pub name: &'static str,
    /// What happened, in one line.
    pub title: &'static str,
    /// Possible causes.
    pub cause: &'static str,
    /// What to do.
    pub fix: &'static str,
}

impl ErrorCode {
    /// All assigned codes in ascending order.
    pub const ALL: &'static [ErrorInfo] = TABLE;

    /// The explanation of this code; `None` if the code is not assigned.
    pub fn info(self) -> Option<&'static ErrorInfo> {
        let at = TABLE.binary_search_by_key(&self, |info| info.code).ok()?;
        TABLE.get(at)
    }
}

macro_rules! table {
    ($($code:ident: $title:literal, cause $cause:literal, fix $fix:literal;)+) => {
        &[$(ErrorInfo {
            code: ErrorCode::$code,
            name: ErrorCode::$code.name(),
            title: $title,
            cause: $cause,
            fix: $fix,
        },)+]
    };
}

const TABLE: &[ErrorInfo] = table! {
    TIMEOUT: "there was no answer before the deadline",
        cause "The brokers were overloaded or unreachable for the whole time limit of the request.",
        fix "Try again. If the outcome is `unknown`, first check whether the work was done, or send the message again with the same id. If this happens often, lower the load or raise the time limit (`client.request_timeout_ms`, `producer.delivery_timeout_ms`).";
    NOT_ENOUGH_REPLICAS: "the leader cannot reach a majority of the replicas",
        cause "Too many brokers that have a replica of the partition are down or unreachable. Without a majority, the leader cannot commit records.",
        fix "Start the missing brokers, or repair the network between them. `quorate topic describe TOPIC` shows which replicas are in sync. Clients retry automatically.";
    AMBIGUOUS_COMMIT: "it is unknown whether the leader committed this",
        cause "The leadership changed, or the deadline passed, after the leader had put the batch or command in its log.",
        fix "Send a message again with the same sequence or the same message id: the receipt shows whether the first copy is in the log, and the message is never stored twice. The SDK does this until the delivery timeout. After a command, check its effect with `quorate topic list` or `quorate cluster status`.";
    LEADER_NOT_READY: "the new leader has not applied its log yet",
        cause "After an election or a start, a leader accepts requests only when it has applied all entries that earlier leaders committed.",
        fix "Try again shortly on the same broker. Clients retry automatically.";
    NOT_LEADER: "another broker leads this partition",
        cause "The leadership of the partition moved after the client had fetched its metadata.",
        fix "Use the broker that the answer names, or ask any broker for the current leader. Clients do this automatically.";
    LEADER_UNKNOWN: "the partition has no known leader at the moment",
        cause "An election is in progress, or a majority of the replicas of the partition is down.",
        fix "Try again shortly. If the error persists, check with `quorate topic describe TOPIC` that a majority of the replicas is running.";
    SESSION_EXPIRED: "the connection reached its maximum age",
        cause "Connections are replaced regularly, so that certificates and permissions are checked again (`limits.session_age_h_max`).",
        fix "Connect again. Clients do this automatically, and send unanswered messages again.";
    DRAINING: "the broker is shutting down",
        cause "The broker was asked to stop, and transfers its leaderships to other brokers.",
        fix "Use another broker. Clients do this automatically.";
    STALE_TOPOLOGY: "the metadata of the client or the broker is out of date",
        cause "Topics or replicas changed after the client had fetched its metadata, or the broker cannot confirm with a majority that its own metadata is current.",
        fix "Retry, if possible with another broker or gateway. Clients do this automatically. If the error persists, see `quorate cluster status`.";
    QUOTA_EXCEEDED: "a limit is reached",
        cause "There are as many topics, partitions, consumer groups or other objects as allowed, the topics of a quota store as many bytes as it allows, or a caller of the gateway exceeds its rate or its quota.",
        fix "The message names the limit: delete what is not needed, or raise the limit. Waiting helps only if the answer names a time.";
    TOO_MANY_CONNECTIONS: "the maximum number of connections is reached",
        cause "The broker or this principal has as many connections as `limits.connections_max`, `limits.connections_per_principal_max` or its quota allows.",
        fix "Use one client per process, close unused clients, or raise the limit that the message names.";
    DISK_FULL: "the disk of the broker is nearly full",
        cause "Free space fell below `storage.disk_stop_percent`, so the broker accepts no more records. Reading still works.",
        fix "Free space on the volume, lower the retention of large topics, or add disk space. The broker then accepts records again automatically.";
    OVERLOADED: "the broker is overloaded",
        cause "A queue or memory budget of the broker is full.",
        fix "Wait for the time in the answer and retry; clients do this automatically. If the error persists, lower the rate or distribute the partitions over more brokers.";
    STREAM_RATE: "streams are opened too fast",
        cause "The client opens streams or connections at a rate that would slow down other clients.",
        fix "Keep producers and subscriptions open instead of opening one per message.";
    SLOW_CONSUMER: "the subscriber was too slow",
        cause "The subscriber did not read for too long and had asked to be disconnected in that case, or its connection stalled.",
        fix "Resume from the last processed offset. Process records faster, use more partitions, or set `when_slow = \"pause\"`: then the broker waits, and no record is skipped.";
    PROTOCOL_VIOLATION: "the peer violated the protocol",
        cause "A frame arrived where it is not allowed. One of the two programs has a defect.",
        fix "Update client and broker to current versions. If the error persists, report it with the text of the message.";
    UNSUPPORTED_VERSION: "the versions of the two sides do not work together",
        cause "One of the two is too old for the other.",
        fix "Upgrade the older one, which the message names. Each release works with the one before and the one after it.";
    UNKNOWN_FRAME: "an unknown kind of frame is marked as critical",
        cause "The sender used a feature that the receiver does not support, and marked it as critical.",
        fix "Update the receiver to the version of the sender.";
    FRAME_TOO_LARGE: "a frame is larger than its kind allows",
        cause "The sender exceeded the negotiated limits, or the bytes do not belong to this protocol.",
        fix "Check that the address is the client port of a broker, and that `batch_bytes_max` of the client is not above the limit of the broker.";
    MALFORMED: "a frame is malformed",
        cause "The bytes do not match the layout for the kind and version of the frame. One of the two programs has a defect.",
        fix "Update client and broker to current versions. If the error persists, report it with the text of the message.";
    FRAME_TIMEOUT: "the rest of a frame did not arrive in time",
        cause "The connection is too slow or broken, or the sender stopped in the middle of a frame.",
        fix "Check the network between client and broker. Clients connect again automatically.";
    CREDIT_EXCEEDED: "the sender exceeded its credit",
        cause "The sender ignored flow control and sent more than the receiver had allowed. The sending program has a defect.",
        fix "Update the client. If the error persists, report it.";
    INVALID_ARGUMENT: "an argument has an invalid value",
        cause "A name, number, option or combination of them is not allowed, or a key is unknown.",
        fix "The message names the argument and the allowed values. Correct it and try again.";
    BATCH_TOO_LARGE: "a record or batch is too large",
        cause "The record is larger than `record_bytes_max` of the topic, or the batch is larger than `limits.batch_bytes_max` of the broker.",
        fix "Send smaller records, store large content elsewhere and send a reference, or raise the limit (at most 8 MiB).";
    UNKNOWN_TOPIC: "the topic does not exist",
        cause "The name is misspelt, the topic was deleted, or it was never created and the broker does not create topics on first use.",
        fix "List the topics with `quorate topic list`, or create the topic with `quorate topic create NAME`.";
    UNKNOWN_PARTITION: "the topic has no such partition",
        cause "The number of the partition is too high, or this broker has no replica of the partition.",
        fix "`quorate topic describe TOPIC` shows the partitions. Their numbers begin with 0.";
    ALREADY_EXISTS: "the name or id is in use",
        cause "A topic, a consumer group or a broker has it already, and may have other settings.",
        fix "Choose another name or id, or use what exists.";
    FEATURE_NOT_FINALIZED: "the feature is not enabled in this cluster yet",
        cause "The feature level of the cluster is lower than the feature needs. It is raised by a command, so that all brokers can return to the earlier version until then.",
        fix "Install the new version on all brokers, then run `quorate cluster finalize`.";
    PRECONDITION_FAILED: "the actual state differs from the expected one",
        cause "The request was conditional on an offset or state, and the actual one differs.",
        fix "The message names the actual state. Decide whether to retry with a new condition.";
    WRONG_CLUSTER: "the broker belongs to another cluster",
        cause "The client or the data directory belongs to a cluster with another name or id than that of the broker it reached.",
        fix "Check the addresses and the cluster name in the configuration. If the cluster was created again on purpose, run `quorate ctx forget` and restart its clients.";
    UNKNOWN_GROUP: "the consumer group does not exist",
        cause "The name is misspelt, or the group was deleted.",
        fix "List the groups with `quorate group list`. The first member that joins a group creates it.";
    READ_ONLY_TOPIC: "the topic is a read-only copy, or its cluster is fenced",
        cause "A restore or a mirror has created the topic, and only it writes there until the topic is promoted. Or an administrator has fenced the cluster, because another one takes over.",
        fix "If the cluster is fenced, use the one that has taken over. For a copy, wait for its restore or use the source cluster; to fail over, run `quorate topic promote TOPIC`.";
    AUTHORIZATION_FAILED: "this principal is not allowed to do this",
        cause "No rule allows the operation for the identity in the certificate. The answer is the same for a topic that does not exist, if the principal is not allowed to know whether it does.",
        fix "Use another identity, or ask an administrator for a rule. `quorate acl test PRINCIPAL ACTION TOPIC` shows what is missing, `quorate acl allow` adds it. No rule allows what needs an administrator, such as restores and changes of the cluster.";
    CERTIFICATE_EXPIRED: "the certificate has expired or is not valid yet",
        cause "The current time is outside the validity period of the certificate, or a clock is wrong.",
        fix "Issue a new certificate with `quorate cert issue ROLE NAME --ca DIR`, or correct the clock. Running clients load replaced files automatically.";
    IDENTITY_REJECTED: "the certificate has no acceptable identity",
        cause "The certificate matches none of the broker's identity rules; without rules, it does not have exactly one name of the form `spiffe://CLUSTER/ROLE/NAME`. Or it names another cluster, has a role that is not allowed here, or is signed by an unknown CA. Over HTTP, the token or login may be missing, unknown or expired.",
        fix "Issue a certificate for this cluster and role with `quorate cert issue ROLE NAME --ca DIR`, or test the rules with `quorate cert show FILE --config FILE`. Over HTTP, get a new token or login link.";
    REVOKED: "the certificate was revoked",
        cause "An administrator revoked this certificate or identity. Over HTTP, the token may be withdrawn or expired.",
        fix "Ask the administrator for a new certificate or token.";
    AUTH_TIMEOUT: "the client did not authenticate in time",
        cause "The connection was opened, but the greeting or the certificate did not arrive within a few seconds.",
        fix "Check the network, and check that only clients connect to the client port of the broker.";
    NOT_MEMBER: "the broker is not a member of this cluster",
        cause "The broker was never added to the cluster, or was removed from it.",
        fix "Add the broker to the cluster, or stop it.";
    CORRUPT_BATCH: "the batch is damaged",
        cause "Its checksum or structure is wrong: bytes changed between producer and broker, or the producer has a defect.",
        fix "The SDK sends the batch once more. If that fails too, check the memory and the network hardware of the producer.";
    OFFSET_OUT_OF_RANGE: "the offset is not in the log",
        cause "Retention has removed the record, or there is no record with this offset yet.",
        fix "Choose an offset in the range that the message names, or start from `earliest` or `latest`. `subscribe.on_truncated` sets what a subscription does in this case; its position is never reset silently.";
    UNSUPPORTED_CODEC: "the compression codec of the batch is not supported",
        cause "The producer uses a compression that this program does not support.",
        fix "Update the program that reads, or set `producer.compression` to a codec that all readers support.";
    TOPIC_MISMATCH: "this belongs to a deleted topic of the same name",
        cause "The topic was deleted and created again. The batch, cursor or position belongs to the deleted topic, and the records of that topic no longer exist.",
        fix "Open a new producer and send the messages again. To read or subscribe, start from `earliest` instead of the old cursor or position.";
    DATA_UNAVAILABLE: "the records exist but cannot be read at the moment",
        cause "The replica on this broker is damaged, or its disk does not respond.",
        fix "Try again shortly; another replica may be able to serve the read. If the error persists, check the log and the disk of the broker.";
    PRODUCER_FENCED: "another process has taken over this producer",
        cause "Another process opened a producer with the same name, which ends the older producer.",
        fix "Make sure that only one process uses a producer name. To continue in this process, open the producer again.";
    OUT_OF_ORDER_SEQUENCE: "earlier batches of this producer are missing",
        cause "An earlier batch was lost or sent out of order. The broker refuses this batch to preserve the order.",
        fix "Open the producer again. If you use the SDK, this is a defect: report it.";
    UNKNOWN_PRODUCER: "the partition has no state of this producer",
        cause "The producer was idle for so long that its state was removed, or retention has removed all of its records.",
        fix "Open the producer again; it gets a new id. Use message ids if messages that are sent again after that must be recognised as duplicates.";
    SEQUENCE_REUSED: "two different batches have the same sequence",
        cause "A producer used the same sequence for two different batches, for example after old state was restored.",
        fix "Open the producer again, and never restore the state of a producer from a backup.";
    PARTIAL_DUPLICATE: "some messages of the batch are duplicates",
        cause "Some records in the batch have message ids that the topic already has, so the broker refuses the whole batch.",
        fix "Send the other records without them. The answer lists the duplicates with their offsets. The SDK does this automatically, except for atomic batches.";
    STALE_GENERATION: "the partitions of the consumer group were reassigned",
        cause "The partition that this member acknowledged is now assigned to another member.",
        fix "Continue with the new assignment. The records are delivered again to the other member.";
    INCARNATION_FENCED: "another process runs with this broker id",
        cause "A newer process with the same broker id has connected to the cluster.",
        fix "Stop one of the two, and give each broker its own id and data directory.";
    CONNECT: "the client could not reach any broker",
        cause "No address responded: a host or port is wrong, no broker is running, or a firewall blocks UDP.",
        fix "Check the addresses, that the broker is running, and that UDP packets reach its client port. Clients keep trying.";
    TLS: "the client does not accept the certificate of the broker",
        cause "The certificate is not signed by the configured CA, has expired, or does not contain the host name of the address.",
        fix "Set `client.ca_file` to the CA that signed the certificate of the broker, and issue broker certificates with all their host names.";
    IDENTITY_FILES: "the client cannot use its certificate or key file",
        cause "A file is missing, unreadable, not in PEM format, or readable by other users, or the key does not belong to the certificate.",
        fix "Check `client.cert_file` and `client.key_file`. Only the owner may have access to the key file (mode 0600).";
    WOULD_BLOCK: "the call would have to wait",
        cause "The buffers of the producer are full, or no record has arrived yet.",
        fix "Try again later, or use the call that waits.";
    CLOSED: "the client, producer or subscription is closed",
        cause "It was used after the application had closed it, or after it had ended with an error.",
        fix "Open a new one.";
    CANCELLED: "the call was cancelled",
        cause "The application or a shutdown ended the operation before it was complete.",
        fix "Repeat the call if its result is still needed.";
    FORKED: "the process was forked after the client was opened",
        cause "Threads and connections do not survive a fork, so the child process must not use the client of its parent.",
        fix "Open the client in the child process, after the fork.";
    ABI_MISMATCH: "the C header and the library do not match",
        cause "The program was compiled with a header that the loaded library does not support.",
        fix "Compile the program again with the header of the installed library.";
    WAIT_TIMEOUT: "the time limit of the call expired",
        cause "The caller stopped waiting. The requested work itself was not cancelled.",
        fix "Allow more time. A publish can be repeated safely with the same message id within the dedup window of the topic.";
    GAP: "records are missing from the subscription",
        cause "Retention removed them before they were read, the subscription skipped them because it was too slow, or the cluster lost them.",
        fix "The error names the missing range and the reason. The subscription continues after the gap. To avoid gaps, raise the retention or process records faster.";
    SPOOL_FULL: "the spool is full",
        cause "Its messages take `spool.bytes_max`, or its disk is full, and they are not forwarded fast enough.",
        fix "`quorate spool status DIR` shows why messages wait. Raise `spool.bytes_max`, free disk space, or set `spool.when_full = drop_oldest`.";
    SPOOL_FILES: "the files of the spool cannot be used",
        cause "The directory is missing or not writable, its disk has failed, or a newer version has written the files.",
        fix "The message names the file. Repair its permissions or its disk, then open the spool again.";
    SPOOL_LOCKED: "the spool is open already",
        cause "Only one process at a time can have a spool open. That process forwards its messages.",
        fix "Give each program its own directory, or stop the other process. `quorate spool status DIR` works beside it.";
    SPOOL_LOST: "the cluster lacks messages that the spool has forwarded",
        cause "The topic was restored from an older backup or created again, or the spool was moved to another cluster.",
        fix "The spool continues with later messages, and cannot send these again. `quorate spool status DIR` counts them as `lost_by_cluster`.";
    INTERNAL: "a local problem, such as a used port or a wrong path, or a defect",
        cause "A command could not use something on its machine, such as a port, a directory or a file. If the error names no such thing, a broker or a client reached a state that should be impossible.",
        fix "Correct a local problem before you try again. Otherwise, retry a publish only with its original sequence or message id, and report the defect with the log of the broker.";
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_one_explanation() {
        assert!(TABLE.is_sorted_by(|a, b| a.code < b.code));
        for info in TABLE {
            assert_eq!(info.code.info(), Some(info));
            assert_ne!(info.name, "Unassigned", "{}", info.code);
        }
        assert_eq!(ErrorCode::OK.info(), None);
        assert_eq!(ErrorCode::new(0x01ff).info(), None);
    }

    #[test]
    fn explanations_do_not_state_the_outcome() {
        let claims = [
            "nothing was",
            "nothing of the batch",
            "not written",
            "not stored",
            "not done",
            "was written",
            "was stored",
            "may still be",
            "may or may not",
            "began the work",
        ];
        for info in TABLE {
            let text = format!("{} {}", info.title, info.cause).to_lowercase();
            let claim = claims.iter().find(|claim| text.contains(**claim));
            assert_eq!(claim, None, "{}: {text}", info.code);
        }
    }

    #[test]
    fn titles_are_short_and_texts_are_sentences() {
        for info in TABLE {
            assert!(info.title.len() <= 70, "{}", info.code);
            assert!(!info.title.ends_with('.'), "{}", info.code);
            assert!(
                info.cause.ends_with('.') && info.fix.ends_with('.'),
                "{}",
                info.code
            );
        }
    }
}
