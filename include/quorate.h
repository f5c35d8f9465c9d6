/*
 * quorate.h: the C interface of the Quorate message broker.
 *
 * Generated from ffi/src; do not edit. Link with -lquorate (pkg-config: quorate).
 *
 * - A negative status is an error. quorate_last_error() returns its text, one for each thread.
 * - Inputs are copied during the call. Each output has one function that frees it.
 * - timeout_ms is in milliseconds. With 0 a call does not wait. With -1 it sets no limit, but the
 *   client's own timeouts still apply, such as "client.connect_timeout_ms" in quorate_connect and
 *   "producer.delivery_timeout_ms" in quorate_publish. A call returns QUORATE_E_WOULD_BLOCK if it
 *   would have to wait but may not, and QUORATE_E_WAIT_TIMEOUT after timeout_ms.
 * - Handles are not pointers to memory. A handle that is NULL, of another type, closed or freed is
 *   an error, never undefined behaviour. Functions that free or close accept NULL. A process can
 *   keep 65,536 handles of each type open.
 * - Each field except struct_size may be left 0 to get its default.
 *
 * Threads and callbacks
 *
 * A thread that calls the library needs a stack of at least 64 KiB. pthread_cancel of a thread that
 * is in a call can abort the process.
 *
 * Each client has one library thread, which also runs its callbacks, so a callback that blocks
 * delays only its own client. In a callback, a function that would wait returns
 * QUORATE_E_WOULD_BLOCK, even if it belongs to another client. So does closing, if a callback calls
 * exit.
 *
 * Exit
 *
 * A return from main, and exit, wait up to 5 s until the messages and acknowledgements of all open
 * clients are confirmed. The library then warns of the rest, but the exit status stays: call
 * quorate_close to get an error. _exit, abort and a fatal signal do not wait. The wait follows the
 * program's atexit functions and destructors, so it calls no callback, and what a log function
 * would get goes to standard error.
 *
 * Every function may be called from an atexit function, and from the destructor of a static object,
 * a thread_local object or a pthread key. In a statically linked program, a function with
 * __attribute__((destructor)) may run too late to connect.
 *
 * Signals
 *
 * No function may be called from a signal handler. A signal does not interrupt a waiting call: use
 * a timeout or a descriptor, or close the handle from another thread.
 *
 * The library installs no signal handler, and its threads block all signals except those of a
 * fault, such as SIGSEGV. So handlers run on the program's threads, and sigwait and signalfd work
 * whether the program blocks a signal before or after it connects. Callbacks run with the signals
 * blocked, and a process that a callback starts inherits that.
 *
 * Forks
 *
 * A forked child must make its own connection. It may use its parent's quorate_config_t. With other
 * handles of the parent, calls return QUORATE_E_FORKED at once and do not affect the parent, so the
 * child may also run the destructors of static objects. fork pauses the library's threads, and
 * waits up to 250 ms for each one that is in a callback. For daemons, see quorate_spool_open.
 *
 * 32-bit pointers
 *
 * A process can create 134 million handles of each type in its lifetime. After that, a call that
 * needs another one fails with QUORATE_E_OVERLOADED, or returns NULL. So keep configs and
 * completion queues rather than creating one for each message. The table of handles grows to about
 * 1 MiB for each type.
 *
 * Batches have no such limit, because their handles are used again. The handle of a freed batch
 * stays invalid for at least 130 million further batches, if at most 2,000 are open at once.
 *
 * The option in_flight_bytes_max must be below 4 GiB, and at most 512 MiB of it are used. A spool
 * can exceed 4 GiB. This header uses neither off_t nor time_t, so a program may choose their
 * widths.
 */


#ifndef QUORATE_H
#define QUORATE_H

#include <stddef.h>
#include <stdint.h>

/** Initializes an empty message: `quorate_message_t m = QUORATE_MESSAGE_INIT;` */
#define QUORATE_MESSAGE_INIT \
  { sizeof(quorate_message_t), NULL, 0, NULL, 0, NULL, NULL, 0, 0, 0, 0, 0, 0, 0, 0, 0 }

/** Initializes the argument of `quorate_client_stats`. */
#define QUORATE_STATS_INIT { sizeof(quorate_stats_t), 0, 0, 0, 0, 0, 0, 0, 0, 0, 0 }


/** The request did not take effect and will not. */
#define QUORATE_OUTCOME_NOT_APPLIED 0

/** The request took effect. */
#define QUORATE_OUTCOME_APPLIED 1

/** The request may have taken effect. It is safe to send the message again with the same id. */
#define QUORATE_OUTCOME_UNKNOWN 2

/** The message was sent; it may be lost. */
#define QUORATE_LEVEL_NONE 0

/** The message is in the leader's log. */
#define QUORATE_LEVEL_LEADER 1

/** The message is in the memory of a majority of the replicas. */
#define QUORATE_LEVEL_QUORUM_MEMORY 2

/** The message is on the disks of a majority of the replicas. */
#define QUORATE_LEVEL_QUORUM 3

/** `quorate_delivery_t.flags`: the message was stored before; the report names the first copy. */
#define QUORATE_DUPLICATE 1

/** `quorate_delivery_t.flags`: `offset`, `term` and `timestamp_us` are unknown. */
#define QUORATE_NO_OFFSET 2

/** `quorate_delivery_t.flags`: `term` and `timestamp_us` are unknown. */
#define QUORATE_NO_TIMESTAMP 4

/** `quorate_delivery_t.partition` after a failed `quorate_publish`: the partition is unknown. */
#define QUORATE_NO_PARTITION 4294967295

/** For `quorate_publish_after`: the key has no message. */
#define QUORATE_NO_MESSAGE UINT64_MAX

/** For `quorate_producer_publish_atomic`: the partition may end at any offset. */
#define QUORATE_ANY_END UINT64_MAX

/** `quorate_message_t.flags`: send the message to `partition`, whatever its key is. */
#define QUORATE_MSG_HAS_PARTITION 1

/**
 * `quorate_record_t.flags`: with "subscribe.ordered_within_ms", a later record of another
 * partition was returned before this one.
 */
#define QUORATE_RECORD_LATE 1

/** Result of `quorate_consumer_expiry`: the record has not expired. */
#define QUORATE_EXPIRY_PENDING 0

/** Result of `quorate_consumer_expiry`: the record has expired, and is left out. */
#define QUORATE_EXPIRY_SKIP 1

/** Result of `quorate_consumer_expiry`: the record has expired, and counts as a tombstone. */
#define QUORATE_EXPIRY_TOMBSTONE 2

/** `quorate_notice_t.change`: the partition was assigned to the member. */
#define QUORATE_PARTITION_ASSIGNED 1

/** `quorate_notice_t.change`: the partition moves to another member when the notice is freed. */
#define QUORATE_PARTITION_REVOKED 2

/**
 * `quorate_notice_t.change`: another member may own the partition already; a commit is too late.
 */
#define QUORATE_PARTITION_LOST 3

/** `quorate_client_state`: connected to at least one broker. */
#define QUORATE_STATE_CONNECTED 1

/** `quorate_client_state`: not connected, or not yet. The client keeps trying. */
#define QUORATE_STATE_RECONNECTING 2

/** `quorate_client_state`: no broker accepts the client, usually because of its certificate. */
#define QUORATE_STATE_REFUSED 3

/** Only errors. */
#define QUORATE_LOG_ERROR 1

/** Errors and warnings. */
#define QUORATE_LOG_WARN 2

/** Also events of interest to operators. */
#define QUORATE_LOG_INFO 3

/** Also events of interest to developers. */
#define QUORATE_LOG_DEBUG 4

/** All log messages. */
#define QUORATE_LOG_TRACE 5

/** The version of this header. */
#define QUORATE_VERSION_MAJOR 0

/** See `QUORATE_VERSION_MAJOR`. */
#define QUORATE_VERSION_MINOR 11

/** See `QUORATE_VERSION_MAJOR`. */
#define QUORATE_VERSION_PATCH 0

/** `major * 10000 + minor * 100 + patch`. */
#define QUORATE_VERSION_NUMBER 1100

/** The ABI version a program was compiled for. Compare it with `quorate_abi_version()`. */
#define QUORATE_ABI_VERSION 0

/** A batch of records, valid and unchanged until `quorate_batch_free`. */
typedef struct quorate_batch_t quorate_batch_t;

/** A client of one cluster, with the thread that serves its connections. Thread-safe. */
typedef struct quorate_client_t quorate_client_t;

/** A completion queue: reports the calls that `quorate_defer` has started. Thread-safe. */
typedef struct quorate_completions_t quorate_completions_t;

/** A set of options: text values under `section.key`. */
typedef struct quorate_config_t quorate_config_t;

/**
 * Reads one topic, or the partitions that a member of a consumer group owns. Thread-safe: each
 * record is returned to one caller.
 */
typedef struct quorate_consumer_t quorate_consumer_t;

/** Publishes messages to one topic, in order. Thread-safe. */
typedef struct quorate_producer_t quorate_producer_t;

/** Sends requests, and receives their replies through one topic. Thread-safe. */
typedef struct quorate_requester_t quorate_requester_t;

/**
 * A directory that accepts messages without a broker, and forwards each exactly once. Thread-safe.
 */
typedef struct quorate_spool_t quorate_spool_t;

/** The newest record of every key of a compacted topic, in memory. Thread-safe. */
typedef struct quorate_table_t quorate_table_t;

/**
 * `QUORATE_OK`, `QUORATE_END`, `QUORATE_PENDING`, or a negative `QUORATE_E_...`. A negative status
 * is minus the error code of the protocol and of `quorate explain`.
 */
typedef int32_t quorate_status_t;

/** The result of closing a client or producer. */
typedef struct quorate_close_report_t {
  /** Messages that got a receipt while closing. */
  uint64_t flushed;
  /**
   * Messages that failed or were given up while closing, and earlier failures that no flush or
   * report has returned. They may have been stored.
   */
  uint64_t abandoned;
} quorate_close_report_t;

/** A header of a message: a name and a value. */
typedef struct quorate_header_t {
  /** UTF-8. A NUL in a name, which other clients can publish, is read as U+FFFD. */
  const char *name;
  /** The value; may be NULL if `value_len` is 0. */
  const void *value;
  /** Size of `value` in bytes. */
  size_t value_len;
} quorate_header_t;

/**
 * A message to publish. Initialize it with `QUORATE_MESSAGE_INIT`. Everything it points to is
 * copied during the call.
 */
typedef struct quorate_message_t {
  /** Must be `sizeof(quorate_message_t)`. */
  size_t struct_size;
  /** The value. NULL: no value; with a key, that is a tombstone, which deletes the key. */
  const void *payload;
  /** Size of `payload` in bytes. */
  size_t payload_len;
  /** Messages with the same key go to the same partition, in order. NULL: no key. */
  const void *key;
  /** Size of `key` in bytes. */
  size_t key_len;
  /**
   * The message's 16-byte id, for example a UUID in the byte order of its text. A second message
   * with the same id within the topic's deduplication window is not stored. NULL: no id.
   */
  const uint8_t *id;
  /** An array of `headers_len` headers, or NULL. */
  const struct quorate_header_t *headers;
  /** The application's timestamp in microseconds since the Unix epoch; 0: the current time. */
  int64_t timestamp_us;
  /** Number of headers. */
  uint32_t headers_len;
  /** The partition; used only with `QUORATE_MSG_HAS_PARTITION`. */
  uint32_t partition;
  /** 0 or `QUORATE_MSG_HAS_PARTITION`. */
  uint32_t flags;
  /** Must be 0. */
  uint32_t reserved;
  /**
   * Subscriptions, consumer groups and `quorate_get` do not return the message after this time,
   * in microseconds since the Unix epoch; 0: it does not expire. Stored as the header
   * `quorate-expires`.
   */
  int64_t expires_at_us;
  /**
   * Work queues deliver the message at this time or soon after it, a Unix time in microseconds;
   * 0: at once. Subscriptions, and groups that keep the order of partitions, ignore it.
   * Stored as the header `quorate-deliver-at`.
   */
  int64_t deliver_at_us;
  /**
   * In place of `expires_at_us`: the message expires so many microseconds after it is accepted.
   * That does not depend on the clock of this machine. 0: not set.
   */
  int64_t ttl_us;
  /** In place of `deliver_at_us`, in the same way. */
  int64_t delay_us;
} quorate_message_t;

/** The report of one message: its receipt or its error. */
typedef struct quorate_delivery_t {
  /** The `user_data` that was passed to `quorate_producer_send`. */
  void *user_data;
  /** The message's offset in the partition; see `QUORATE_NO_OFFSET`. */
  uint64_t offset;
  /**
   * When the leader appended the message, in microseconds since the Unix epoch; see
   * `QUORATE_NO_TIMESTAMP`.
   */
  int64_t timestamp_us;
  /**
   * The leader's term, which is at least 1. It is 0 with `QUORATE_NO_TIMESTAMP`: without an
   * offset, and for a duplicate of which the broker has reported only the offset.
   */
  uint64_t term;
  /** `QUORATE_OK`, or why the message failed. */
  quorate_status_t status;
  /** The message's partition, or `QUORATE_NO_PARTITION`. */
  uint32_t partition;
  /** `QUORATE_LEVEL_...`: how durable the message is. */
  uint8_t level;
  /** `QUORATE_OUTCOME_...`: whether the message was stored. */
  uint8_t outcome;
  /** A combination of `QUORATE_DUPLICATE`, `QUORATE_NO_OFFSET` and `QUORATE_NO_TIMESTAMP`. */
  uint8_t flags;
  /** Always 0. */
  uint8_t reserved[5];
} quorate_delivery_t;

/** The counters of a client since its start. Initialize it with `QUORATE_STATS_INIT`. */
typedef struct quorate_stats_t {
  /** `sizeof(quorate_stats_t)`. Later versions add fields at the end. */
  size_t struct_size;
  /** Messages sent to brokers. A repeated message counts once. */
  uint64_t messages_sent;
  /** Batches sent to brokers. A repeated batch counts once. */
  uint64_t batches_sent;
  /** How often batches were sent again. */
  uint64_t batches_resent;
  /** Messages with a receipt. */
  uint64_t messages_acked;
  /** Receipts of messages that the topic had already. */
  uint64_t duplicates;
  /** Messages that failed. */
  uint64_t messages_failed;
  /** Bytes of batches that were sent. */
  uint64_t bytes_sent;
  /** Records that subscriptions have received. */
  uint64_t records_received;
  /** Bytes of batches that subscriptions have received. */
  uint64_t bytes_received;
  /** Bytes of messages that are accepted and not yet answered. Only this value can fall. */
  uint64_t in_flight_bytes;
} quorate_stats_t;

/** One record. Its pointers are valid until `quorate_batch_free`. */
typedef struct quorate_record_t {
  /** The topic's name. */
  const char *topic;
  /** The name of the broker that sent the record. */
  const char *broker;
  /** The value; NULL if the record has none. */
  const void *payload;
  /** Size of `payload` in bytes. */
  size_t payload_len;
  /** The key; NULL if the record has none. */
  const void *key;
  /** Size of `key` in bytes. */
  size_t key_len;
  /** The application's 16-byte id; NULL if the record has none. */
  const uint8_t *id;
  /** The headers, in order; NULL if there are none. */
  const struct quorate_header_t *headers;
  /** Number of headers. */
  size_t headers_len;
  /** The record's offset in the partition. */
  uint64_t offset;
  /** The term of the leader that appended the record. */
  uint64_t term;
  /** The hybrid time at which the record was appended. Comparable across partitions and brokers. */
  uint64_t hlc;
  /**
   * When the leader appended the record, in microseconds since the Unix epoch. Never decreases
   * within a partition.
   */
  int64_t timestamp_us;
  /** The record's partition. */
  uint32_t partition;
  /** How many times the record was delivered; always 1 for a subscription. */
  uint32_t attempt;
  /** 0 or `QUORATE_RECORD_LATE`. */
  uint32_t flags;
  /** Always 0. */
  uint32_t reserved;
} quorate_record_t;

/** Who has produced a record, and when. See `quorate_batch_origin_at`. */
typedef struct quorate_origin_t {
  /** The `timestamp_us` of the message, or the producer's clock when it was sent. */
  int64_t producer_timestamp_us;
  /**
   * The principal that has published the record, such as "client/press-7", as the leader has
   * verified it. NULL unless the topic had the setting "store_publisher" then.
   */
  const char *publisher;
} quorate_origin_t;

/** A partition that is assigned to a member of a consumer group, or taken from it. */
typedef struct quorate_notice_t {
  /** The topic's name. */
  const char *topic;
  /** The partition. */
  uint32_t partition;
  /** `QUORATE_PARTITION_...`. */
  uint32_t change;
} quorate_notice_t;

/** The call succeeded. */
#define QUORATE_OK 0

/** The subscription has reached the end that `subscribe.until` sets. */
#define QUORATE_END 1

/** The call was deferred with `quorate_defer`, and goes on. */
#define QUORATE_PENDING 2

/** No response arrived before the deadline. */
#define QUORATE_E_TIMEOUT (-0x0101)

/** Too few replicas are reachable to commit anything. */
#define QUORATE_E_NOT_ENOUGH_REPLICAS (-0x0102)

/** It is unknown whether the leader committed the request. */
#define QUORATE_E_AMBIGUOUS_COMMIT (-0x0103)

/** The leader was elected, but has not applied its log yet. */
#define QUORATE_E_LEADER_NOT_READY (-0x0104)

/** Another broker leads the partition. */
#define QUORATE_E_NOT_LEADER (-0x0201)

/** The partition's leader is unknown at the moment. */
#define QUORATE_E_LEADER_UNKNOWN (-0x0202)

/** The connection has reached its maximum age. */
#define QUORATE_E_SESSION_EXPIRED (-0x0203)

/** The broker is shutting down. */
#define QUORATE_E_DRAINING (-0x0204)

/** The client's metadata is out of date. */
#define QUORATE_E_STALE_TOPOLOGY (-0x0205)

/** The principal has used up a quota. */
#define QUORATE_E_QUOTA_EXCEEDED (-0x0301)

/** The broker or the principal has reached its limit of connections. */
#define QUORATE_E_TOO_MANY_CONNECTIONS (-0x0302)

/** The broker's disk is nearly full. */
#define QUORATE_E_DISK_FULL (-0x0303)

/** The broker has no memory or queue space left. */
#define QUORATE_E_OVERLOADED (-0x0304)

/** The client opens streams too fast. */
#define QUORATE_E_STREAM_RATE (-0x0305)

/** The receiver does not keep up. */
#define QUORATE_E_SLOW_CONSUMER (-0x0306)

/** The peer violated the protocol. */
#define QUORATE_E_PROTOCOL_VIOLATION (-0x0401)

/** Client and broker have no protocol version in common. */
#define QUORATE_E_UNSUPPORTED_VERSION (-0x0402)

/** A critical frame has an unknown kind. */
#define QUORATE_E_UNKNOWN_FRAME (-0x0403)

/** A frame exceeds the limit of its kind. */
#define QUORATE_E_FRAME_TOO_LARGE (-0x0404)

/** A frame is invalid for its kind and version. */
#define QUORATE_E_MALFORMED (-0x0405)

/** A frame did not arrive completely in time. */
#define QUORATE_E_FRAME_TIMEOUT (-0x0406)

/** The peer sent more than its credit allowed. */
#define QUORATE_E_CREDIT_EXCEEDED (-0x0407)

/** An argument has an invalid value. */
#define QUORATE_E_INVALID_ARGUMENT (-0x0408)

/** A batch or record exceeds its size limit. */
#define QUORATE_E_BATCH_TOO_LARGE (-0x0409)

/** The topic does not exist. */
#define QUORATE_E_UNKNOWN_TOPIC (-0x040A)

/** The topic has no such partition. */
#define QUORATE_E_UNKNOWN_PARTITION (-0x040B)

/** The name already exists. */
#define QUORATE_E_ALREADY_EXISTS (-0x040C)

/** The feature is not finalized in this cluster. */
#define QUORATE_E_FEATURE_NOT_FINALIZED (-0x040D)

/** A precondition of the request does not hold. */
#define QUORATE_E_PRECONDITION_FAILED (-0x040E)

/** The broker belongs to another cluster. */
#define QUORATE_E_WRONG_CLUSTER (-0x040F)

/** The consumer group does not exist. */
#define QUORATE_E_UNKNOWN_GROUP (-0x0410)

/** The topic is a copy that was not promoted. */
#define QUORATE_E_READ_ONLY_TOPIC (-0x0411)

/** The principal has no permission for this. */
#define QUORATE_E_AUTHORIZATION_FAILED (-0x0501)

/** The certificate has expired. */
#define QUORATE_E_CERTIFICATE_EXPIRED (-0x0502)

/** The certificate does not name an accepted identity. */
#define QUORATE_E_IDENTITY_REJECTED (-0x0503)

/** The certificate was revoked. */
#define QUORATE_E_REVOKED (-0x0504)

/** The client did not authenticate in time. */
#define QUORATE_E_AUTH_TIMEOUT (-0x0505)

/** The broker is not a member of the cluster. */
#define QUORATE_E_NOT_MEMBER (-0x0506)

/** A batch has a wrong checksum or structure. */
#define QUORATE_E_CORRUPT_BATCH (-0x0601)

/** The offset is not in the log. */
#define QUORATE_E_OFFSET_OUT_OF_RANGE (-0x0602)

/** The batch uses an unknown compression codec. */
#define QUORATE_E_UNSUPPORTED_CODEC (-0x0603)

/** The request refers to an earlier topic of the same name. */
#define QUORATE_E_TOPIC_MISMATCH (-0x0604)

/** The data exists, but cannot be read at the moment. */
#define QUORATE_E_DATA_UNAVAILABLE (-0x0605)

/** A newer instance of the producer exists. */
#define QUORATE_E_PRODUCER_FENCED (-0x0701)

/** Batches before this one are missing. */
#define QUORATE_E_OUT_OF_ORDER_SEQUENCE (-0x0702)

/** The partition has no state of this producer. */
#define QUORATE_E_UNKNOWN_PRODUCER (-0x0703)

/** The producer sent different content under a sequence it had already used. */
#define QUORATE_E_SEQUENCE_REUSED (-0x0704)

/** Some messages of the batch were already published. */
#define QUORATE_E_PARTIAL_DUPLICATE (-0x0705)

/** The consumer group has a newer generation. */
#define QUORATE_E_STALE_GENERATION (-0x0706)

/** A newer incarnation of the broker exists. */
#define QUORATE_E_INCARNATION_FENCED (-0x0707)

/** No broker was reachable. */
#define QUORATE_E_CONNECT (-0x0801)

/** The client did not accept the broker's certificate. */
#define QUORATE_E_TLS (-0x0802)

/** The client's certificate or key file cannot be used. */
#define QUORATE_E_IDENTITY_FILES (-0x0803)

/** The call would have to wait. */
#define QUORATE_E_WOULD_BLOCK (-0x0804)

/** The handle was closed. */
#define QUORATE_E_CLOSED (-0x0805)

/** The call was cancelled. */
#define QUORATE_E_CANCELLED (-0x0806)

/** The handle belongs to the process from which this one was forked. */
#define QUORATE_E_FORKED (-0x0807)

/** The header and the library do not match. */
#define QUORATE_E_ABI_MISMATCH (-0x0808)

/** The time limit of the call has passed. */
#define QUORATE_E_WAIT_TIMEOUT (-0x0809)

/** Records are missing from a subscription. */
#define QUORATE_E_GAP (-0x080A)

/** A spool has no room for more messages. */
#define QUORATE_E_SPOOL_FULL (-0x080B)

/** The files of a spool cannot be used. */
#define QUORATE_E_SPOOL_FILES (-0x080C)

/** A spool is open already, in this process or another. */
#define QUORATE_E_SPOOL_LOCKED (-0x080D)

/** The cluster lacks messages that a spool has forwarded. */
#define QUORATE_E_SPOOL_LOST (-0x080E)

/** A defect in the broker or the library. */
#define QUORATE_E_INTERNAL (-0x0F01)

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

/**
 * Returns the name of a status, such as "QUORATE_E_NOT_LEADER". Never NULL. Do not free it.
 * Does not block. Call it from any thread.
 */
const char *quorate_status_name(quorate_status_t status);

/**
 * Returns a line of text that explains a status. Never NULL. Do not free it.
 * `quorate_last_error()` has more details about the call that failed.
 * Does not block. Call it from any thread.
 */
const char *quorate_strerror(quorate_status_t status);

/**
 * Returns 1 if the same call may succeed later without a change by the caller, else 0.
 * Does not block. Call it from any thread.
 */
uint8_t quorate_status_retryable(quorate_status_t status);

/**
 * Returns the error text of this thread's last failed call, as one line of UTF-8; empty if no call
 * has failed. Never NULL. The buffer belongs to the thread: do not free it. The thread's next
 * failed call overwrites it; successful calls do not change it.
 * Does not block. Call it from the thread whose call failed.
 */
const char *quorate_last_error(void);

/**
 * Returns the `QUORATE_OUTCOME_...` of this thread's last failed call: whether the request took
 * effect.
 * Does not block. Call it from the thread whose call failed.
 */
uint8_t quorate_last_error_outcome(void);

/**
 * Returns 1 if this thread's last failed call may succeed later without a change by the caller,
 * else 0.
 * Does not block. Call it from the thread whose call failed.
 */
uint8_t quorate_last_error_retryable(void);

/**
 * Returns the version of the running library, such as "0.1.0". Never NULL. Do not free it.
 * Does not block. Call it from any thread, even in a forked child.
 */
const char *quorate_version(void);

/**
 * Returns the ABI version of the running library. If it differs from `QUORATE_ABI_VERSION`, the
 * program was compiled for another library.
 * Does not block. Call it from any thread, even in a forked child.
 */
uint32_t quorate_abi_version(void);

/**
 * Sends the library's log messages up to `level` (`QUORATE_LOG_...`) to `function`, with `ctx`. If
 * `function` is NULL, the library is silent. Without any call, warnings and errors go to stderr,
 * at most 5 of each kind in 10 s. The variable `QUORATE_LOG` names another level, or `off`.
 *
 * By default, the library drops a line rather than wait for a full pipe. It also writes to
 * descriptor 2 only if that is still the file that it was when the library was loaded, or the same
 * file as standard output: a program that closes stderr gets descriptor 2 for its next file, and a
 * warning would damage that file. If the program redirects only stderr while it runs, set
 * `QUORATE_LOG=warn`.
 *
 * `function` is called from any thread, mostly from the library's. It must be quick, must not call
 * `quorate_set_log`, and must not throw or use `longjmp`. Its texts are UTF-8 and valid until it
 * returns.
 *
 * `quorate_set_log` waits while a message is being written: when it returns, the previous
 * `function` is not running any more. It applies to the whole process. Call it from any thread.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: `level` is invalid. `QUORATE_E_WOULD_BLOCK`: called from a
 * log function.
 *
 * Preconditions:
 * `function` may be called with `ctx` from any thread until it is replaced.
 */
quorate_status_t quorate_set_log(void (*function)(int32_t level,
                                                  const char *target,
                                                  const char *text,
                                                  void *ctx), void *ctx, int32_t level);

/**
 * Writes the warnings that would go to stderr by default to the descriptor `fd`, without the rate
 * limit. This is for languages in which a log function would have to wait for an interpreter's
 * lock. Each is one line of at most 4,096 bytes: "WARN target: text" or "ERROR target: text".
 * While `fd` is full, and if it is -1, they go to stderr. `quorate_set_log` and `QUORATE_LOG` take
 * precedence. It applies to the whole process.
 * Does not block. Call it from any thread, even in a forked child.
 *
 * Preconditions:
 * `fd` is -1, or stays open for as long as the process has a client or a spool.
 */
void quorate_set_warning_fd(int32_t fd);

/**
 * Logs `text` as a warning of the library, so that it goes where the others go. It is for
 * bindings, such as quorate.hpp. Does nothing if `text` is NULL or not UTF-8.
 * It blocks only as the library's other warnings do. Call it from any thread.
 *
 * Preconditions:
 * `text` is NULL or NUL-terminated.
 */
void quorate_warn(const char *text);

/**
 * Creates an empty set of options. Free it with `quorate_config_free`. Returns NULL only if 65,536
 * sets are in use.
 * Does not block. Call it from any thread.
 */
struct quorate_config_t *quorate_config_new(void);

/**
 * Frees a set of options. Clients, producers and consumers created with it keep their options.
 * Does nothing if `config` is NULL or was freed before.
 * Does not block. Call it from any thread.
 */
void quorate_config_free(struct quorate_config_t *config);

/**
 * Sets an option, such as "client.servers" to "a:4747,b:4747" or "producer.linger_us" to "500". A
 * later value replaces an earlier one. Keys and values are those of contexts, of the environment
 * (`QUORATE_CLIENT__SERVERS`) and of the Rust client. Both texts are copied.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: the key is unknown or the value is invalid. Nothing was
 * set.
 *
 * Preconditions:
 * `key` and `value` are NULL or NUL-terminated.
 */
quorate_status_t quorate_config_set(struct quorate_config_t *config,
                                    const char *key,
                                    const char *value);

/**
 * Loads the options of a context of the `quorate` command, then those of the environment
 * (`QUORATE_SECTION__KEY`). If `context` is NULL, loads the context that `QUORATE_CONTEXT` names,
 * else the current one, if there is one.
 * Reads a file. Call it from any thread.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: the context does not exist, or it or the environment has
 * an invalid option. Options before the invalid one are set.
 *
 * Preconditions:
 * `context` is NULL or NUL-terminated.
 */
quorate_status_t quorate_config_load(struct quorate_config_t *config, const char *context);

/**
 * Returns in `*host` the host of the first server that a client with these options connects to,
 * or NULL if they name none. Bindings report it as `server.address` to OpenTelemetry. Free it with
 * `quorate_string_free`.
 * Does not block. Call it from any thread.
 *
 * Errors, with `*host` NULL: `QUORATE_E_CLOSED`: the options were freed.
 *
 * Preconditions:
 * `host` is NULL or points to memory for a pointer.
 */
quorate_status_t quorate_config_first_host(const struct quorate_config_t *config, char **host);

/**
 * Connects to a cluster and starts the client's thread. Free the client with `quorate_close`. If
 * `config` is NULL, the options come from the current context and the environment, as with
 * `quorate_config_load(config, NULL)`; otherwise only from `config`.
 * Waits until a broker has accepted the client. With `timeout_ms` -1, `client.connect_timeout_ms`
 * limits the silence of each server, and a broker that says it is busy gets about six times
 * that limit. With "client.connect" = "lazy", it only checks that a server is named and that the
 * identity is usable, and `timeout_ms` may be 0; the client connects in the background. Call it
 * from any thread, but not from a callback.
 *
 * Errors, with `*out` NULL: `QUORATE_E_CONNECT`, `QUORATE_E_TLS`, `QUORATE_E_IDENTITY_FILES`,
 * `QUORATE_E_WAIT_TIMEOUT`, or the reason why the broker refused the client, such as
 * `QUORATE_E_IDENTITY_REJECTED`.
 *
 * Preconditions:
 * `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_connect(const struct quorate_config_t *config,
                                 int32_t timeout_ms,
                                 struct quorate_client_t **out);

/**
 * Refuses new requests, waits at most `timeout_ms` for the results of accepted messages, closes
 * the connections, which takes up to a second more, and frees the client. The client's producers
 * and consumers are closed too, but their handles must still be freed with their own close
 * functions. Members of consumer groups first store their acknowledgements and leave, unless
 * `timeout_ms` is 0.
 * It waits for members whose closing was deferred with `quorate_defer`.
 * Calls that are waiting in other threads return `QUORATE_E_CLOSED`. `report` may be NULL. Does
 * nothing if `client` is NULL.
 * Call it from any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_CLOSED` with `QUORATE_OUTCOME_UNKNOWN`: a message has no receipt, and no call
 * or report has said so; the client is freed all the same. If `report` is not NULL, it says so in
 * place of this error: check its `abandoned`.
 * `QUORATE_E_CLOSED` with another outcome: the client was closed before.
 * `QUORATE_E_WOULD_BLOCK`: called from a callback; the client is still open.
 *
 * Preconditions:
 * `report` is NULL or points to memory for a report.
 */
quorate_status_t quorate_close(struct quorate_client_t *client,
                               int32_t timeout_ms,
                               struct quorate_close_report_t *report);

/**
 * Publishes one message and waits for its receipt. For many messages a producer is much faster.
 * `out` may be NULL; otherwise it receives the receipt, or the error's status and outcome.
 * With `timeout_ms` -1, `producer.delivery_timeout_ms` is the limit. Call it from any thread, but
 * not from a callback.
 *
 * Errors: those of a delivery. `quorate_last_error_outcome()` says whether the message may have
 * been stored. `QUORATE_E_WAIT_TIMEOUT`: no receipt arrived in time.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated. `message` is as for `quorate_producer_send`. `out` is NULL or
 * points to memory for a delivery.
 */
quorate_status_t quorate_publish(struct quorate_client_t *client,
                                 const char *topic,
                                 const struct quorate_message_t *message,
                                 int32_t timeout_ms,
                                 struct quorate_delivery_t *out);

/**
 * As `quorate_publish`, but stores the message only if it gets this offset, that is, if the
 * partition still ends there. This is optimistic concurrency control for several writers of a
 * partition. In a topic with several partitions the message must name its partition.
 * Waits as `quorate_publish` does. Call it from any thread, but not from a callback.
 *
 * Errors: those of `quorate_publish`, and `QUORATE_E_PRECONDITION_FAILED` if another message has
 * the offset.
 *
 * Preconditions:
 * As for `quorate_publish`.
 */
quorate_status_t quorate_publish_at(struct quorate_client_t *client,
                                    const char *topic,
                                    const struct quorate_message_t *message,
                                    uint64_t offset,
                                    int32_t timeout_ms,
                                    struct quorate_delivery_t *out);

/**
 * As `quorate_publish`, but stores the message only if the newest message of its key has this
 * offset; `QUORATE_NO_MESSAGE`: if the key has no message, or is deleted. This is compare-and-set:
 * several writers can change a value without losing updates. The topic must be compacted, see
 * `quorate_get`.
 * Waits as `quorate_publish` does. Call it from any thread, but not from a callback.
 *
 * Errors: those of `quorate_publish`, and `QUORATE_E_PRECONDITION_FAILED` if the newest message of
 * the key is another one.
 *
 * Preconditions:
 * As for `quorate_publish`.
 */
quorate_status_t quorate_publish_after(struct quorate_client_t *client,
                                       const char *topic,
                                       const struct quorate_message_t *message,
                                       uint64_t newest,
                                       int32_t timeout_ms,
                                       struct quorate_delivery_t *out);

/**
 * Makes this thread's next waiting call return `QUORATE_PENDING` instead of waiting. The call goes
 * on in the library's thread, with its usual time limit. When `quorate_completions_poll` has
 * returned `id`, `quorate_completions_finish` gives its result. Any other status than
 * `QUORATE_PENDING` is the result, and `id` is not used. The inputs of the call are copied as
 * always, but the memory for its outputs must stay valid until it is finished or cancelled.
 *
 * This applies to every function that can wait, whatever its `timeout_ms` is, except those that
 * have a descriptor of their own: `quorate_producer_send`, `quorate_producer_send_batch`,
 * `quorate_producer_poll`, `quorate_consumer_next`, `quorate_consumer_next_independent` and
 * `quorate_table_changed`. A callback may make deferred calls. If `completions` is NULL, the next
 * call waits as usual.
 * Does not block. Call it from any thread.
 *
 * The deferral belongs to the thread. In a language whose tasks move between threads, such as Go,
 * make both calls in one C function.
 *
 * A client sends the messages of `quorate_publish` for one topic in the order of the calls. Only a
 * producer also keeps that order when the topic was created again or has forgotten an idle
 * producer. `quorate_close` waits for the messages of `quorate_publish` calls that have started,
 * also of cancelled ones, and counts them in its report.
 *
 * Errors are returned by the deferred call, which then has done nothing:
 * `QUORATE_E_INVALID_ARGUMENT`: another call of the queue has this `id`. `QUORATE_E_OVERLOADED`:
 * the queue has 1,048,576 calls. `QUORATE_E_CLOSED`: the queue was freed.
 */
void quorate_defer(struct quorate_completions_t *completions, uint64_t id);

/**
 * Creates a completion queue for the calls that `quorate_defer` starts. One queue can serve any
 * number of clients and spools. Free it with `quorate_completions_free`. Returns NULL only if
 * 65,536 queues are in use.
 * Does not block. Call it from any thread.
 */
struct quorate_completions_t *quorate_completions_new(void);

/**
 * Returns a file descriptor that is readable while `quorate_completions_poll` has calls to report,
 * for `poll` or `epoll`. Every call returns the same descriptor. It belongs to the library until
 * the queue is freed: do not read, write or close it.
 * Does not block. Call it from any thread.
 *
 * Errors: returns -1; `quorate_last_error()` has the reason.
 */
int32_t quorate_completions_event_fd(struct quorate_completions_t *completions);

/**
 * Writes the ids of up to `cap` complete calls to `ids`, lowest first, and returns their number,
 * which may be 0. Each call is reported once. Finish or cancel it afterwards.
 * Does not block. Call it from any thread.
 *
 * Errors, as negative numbers: `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_CLOSED`.
 *
 * Preconditions:
 * `ids` is NULL or an array of `cap` numbers.
 */
ptrdiff_t quorate_completions_poll(struct quorate_completions_t *completions,
                                   uint64_t *ids,
                                   size_t cap);

/**
 * Gives the result of a complete call as if the call returned now: writes its outputs, sets this
 * thread's last error, and returns its status. Afterwards `id` can be used again.
 * Does not block. Call it from any thread.
 *
 * Errors: those of the call. `QUORATE_E_WOULD_BLOCK`: `quorate_completions_poll` has not reported
 * the call, which goes on. `QUORATE_E_INVALID_ARGUMENT`: the queue has no such call.
 */
quorate_status_t quorate_completions_finish(struct quorate_completions_t *completions, uint64_t id);

/**
 * Cancels a call that was not finished, whether or not it is complete. Its outputs are never
 * written, and what it has opened is closed. Afterwards `id` can be used again. An event stays for
 * the next `quorate_next_event`. Publishing and closing go on in the background; any other change
 * may or may not take effect. A spool whose opening was cancelled stays locked for a moment.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: the queue has no such call.
 */
quorate_status_t quorate_completions_cancel(struct quorate_completions_t *completions, uint64_t id);

/**
 * Cancels all calls of a queue, closes its descriptor and frees it. Does nothing if `completions`
 * is NULL or was freed before.
 * Does not block. Call it from any thread.
 */
void quorate_completions_free(struct quorate_completions_t *completions);

/**
 * Returns in `*json` the next background event of the client, such as
 * `{"event":"disconnected","address":"b1:4747","error":{..}}`. Free it with `quorate_string_free`.
 * The events are `connected`, `disconnected`, `reconnecting`, `leader_changed`, `topic_created`,
 * `throttled`, `quota_reached`, `delivery_failed`, `unavailable`, `lagging`, `settings_inherited`,
 * `dead_letter_failed`, `certificate_expiring`, `certificate_renewed` and `draining`; later
 * versions may have others. The client keeps the latest 256 since `quorate_connect`, and each is
 * returned to one caller. Waits for an event, with `timeout_ms` 0 not at all and with -1 without a
 * limit. Call it from any thread.
 *
 * Errors, with `*json` NULL: `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: there is no event.
 * `QUORATE_E_CLOSED`: the client is closed.
 *
 * Preconditions:
 * `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_next_event(struct quorate_client_t *client,
                                    int32_t timeout_ms,
                                    char **json);

/**
 * Sends a request that needs no permission to any broker. `QUORATE_OK` says that one has answered,
 * not that every partition has a leader. Waits for the answer. `client.request_timeout_ms` limits
 * each request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_WAIT_TIMEOUT`, `QUORATE_E_TIMEOUT`: no broker has answered.
 * `QUORATE_E_CLOSED`, or the reason why the brokers refuse the client.
 */
quorate_status_t quorate_ping(struct quorate_client_t *client, int32_t timeout_ms);

/**
 * Returns in `*state` the `QUORATE_STATE_...` of the client's connections. It can take some
 * seconds to show that a broker is gone; `quorate_ping` asks one. Does not block. Call it from any
 * thread.
 *
 * Errors, with `*state` 0: `QUORATE_E_CLOSED`.
 *
 * Preconditions:
 * `state` is NULL or points to memory for a number.
 */
quorate_status_t quorate_client_state(struct quorate_client_t *client, int32_t *state);

/**
 * Returns the client's counters in `*stats`. Fields that are newer than this library keep their
 * values. Does not block. Call it from any thread.
 *
 * Errors, with `*stats` unchanged: `QUORATE_E_ABI_MISMATCH`: `struct_size` is not set.
 * `QUORATE_E_CLOSED`.
 *
 * Preconditions:
 * `stats` is NULL or points to a structure of `struct_size` bytes.
 */
quorate_status_t quorate_client_stats(struct quorate_client_t *client,
                                      struct quorate_stats_t *stats);

/**
 * Opens a producer for a topic. Free it with `quorate_producer_close`. If `config` is NULL, the
 * client's `producer.*` options apply; otherwise the `producer.*` options of `config` override
 * them, and its other sections are ignored.
 * Waits for a broker, at most `client.request_timeout_ms`. Call it from any thread, but not from a
 * callback.
 *
 * Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_CLOSED`, or the reason why no
 * broker answered.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_producer_open(struct quorate_client_t *client,
                                       const char *topic,
                                       const struct quorate_config_t *config,
                                       struct quorate_producer_t **out);

/**
 * Accepts a message: copies it into the next batch of its partition, which fixes its order. The
 * delivery is reported once, with `user_data`; if `user_data` is NULL, it is not reported.
 * Waits only while the buffers are full (`producer.in_flight_bytes_max`,
 * `client.in_flight_bytes_max`), with `timeout_ms` 0 not at all and with -1 without a limit. Space
 * becomes free when brokers acknowledge messages, not when reports are taken. Call it from any
 * thread; from a callback only with `timeout_ms` 0.
 *
 * After an error the message was not accepted and will not be reported. `QUORATE_E_WOULD_BLOCK`,
 * `QUORATE_E_WAIT_TIMEOUT`: the buffers are full. `QUORATE_E_BATCH_TOO_LARGE`,
 * `QUORATE_E_UNKNOWN_PARTITION`, `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_ABI_MISMATCH`: this
 * message can never be sent. `QUORATE_E_CLOSED`, `QUORATE_E_PRODUCER_FENCED`: the producer can
 * send no more messages.
 *
 * Preconditions:
 * `message` is NULL, or a message whose pointers are NULL or valid for the lengths beside them.
 */
quorate_status_t quorate_producer_send(struct quorate_producer_t *producer,
                                       const struct quorate_message_t *message,
                                       void *user_data,
                                       int32_t timeout_ms);

/**
 * Accepts `n` messages in order, as `quorate_producer_send` does. All must have the `struct_size`
 * of the first one. `user_data` is NULL or an array of `n` values. If `accepted` is not NULL, it
 * receives the number of accepted messages, counted from the first.
 * Waits at most `timeout_ms` for all messages together. Call it from any thread; from a callback
 * only with `timeout_ms` 0.
 *
 * Errors: those of `quorate_producer_send` for the first message that was not accepted.
 *
 * Preconditions:
 * `messages` and `user_data` are NULL or arrays of `n`. `accepted` is NULL or points to memory for
 * a number.
 */
quorate_status_t quorate_producer_send_batch(struct quorate_producer_t *producer,
                                             const struct quorate_message_t *messages,
                                             size_t n,
                                             void *const *user_data,
                                             size_t *accepted,
                                             int32_t timeout_ms);

/**
 * For bindings: as `quorate_producer_send_batch`, but unless `callers` is NULL, passes its entry
 * to `quorate_set_caller` before each message. That of the last message tried stays set.
 * Waits at most `timeout_ms` for all messages together. Call it from any thread; from a callback
 * only with `timeout_ms` 0.
 *
 * Errors: those of `quorate_producer_send_batch`.
 *
 * Preconditions:
 * As for `quorate_producer_send_batch`. `callers` is NULL or an array of `n`.
 */
quorate_status_t quorate_producer_send_batch_as(struct quorate_producer_t *producer,
                                                const struct quorate_message_t *messages,
                                                size_t n,
                                                void *const *user_data,
                                                const uint64_t *callers,
                                                size_t *accepted,
                                                int32_t timeout_ms);

/**
 * Writes up to `cap` reports to `out`, those of the oldest batch first. Returns their number, at
 * least 1.
 * Waits for the first report, with `timeout_ms` 0 not at all and with -1 without a limit. Call it
 * from any thread; each report is returned to one caller.
 *
 * Errors, as negative numbers: `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: there are no
 * reports. `QUORATE_E_CLOSED`: there will be no more reports.
 *
 * Preconditions:
 * `out` is NULL or an array of `cap` reports.
 */
ptrdiff_t quorate_producer_poll(struct quorate_producer_t *producer,
                                struct quorate_delivery_t *out,
                                size_t cap,
                                int32_t timeout_ms);

/**
 * Returns a file descriptor that is readable while reports are waiting, for `poll` or `epoll`.
 * When it is readable, call `quorate_producer_poll` with `timeout_ms` 0 until no reports are left.
 * Every call returns the same descriptor. It belongs to the library until the producer is closed:
 * do not read, write or close it.
 * Does not block. Call it from any thread.
 *
 * Errors: returns -1; `quorate_last_error()` has the reason.
 */
int32_t quorate_producer_event_fd(struct quorate_producer_t *producer);

/**
 * Returns the number of messages that were accepted and have no result yet, or 0 if the handle is
 * invalid.
 * Does not block. Call it from any thread.
 */
uint64_t quorate_producer_in_flight(struct quorate_producer_t *producer);

/**
 * Sends all further reports to `function`, with `ctx`. Can be called once per producer, best
 * before the first message: reports that are already waiting remain for `quorate_producer_poll`.
 *
 * `function` is called on the client's library thread, never during `quorate_producer_send` and
 * never after `quorate_producer_close` has returned. It must not block, because it stops all other
 * work of that thread. It must not throw or use `longjmp`. It may call functions that do not wait.
 *
 * `quorate_producer_set_callback` itself does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_PRECONDITION_FAILED`: the producer already has a callback.
 * `QUORATE_E_INVALID_ARGUMENT`: `function` is NULL.
 *
 * Preconditions:
 * `function` may be called with `ctx` from another thread until the producer or its client is
 * closed.
 */
quorate_status_t quorate_producer_set_callback(struct quorate_producer_t *producer,
                                               void (*function)(const struct quorate_delivery_t *reports,
                                                                size_t n,
                                                                void *ctx),
                                               void *ctx);

/**
 * Sends all accepted messages at once, without lingering, and waits for their results. Their
 * reports remain to be taken.
 * Call it from any thread; from a callback only with `timeout_ms` 0.
 *
 * Errors: that of a failed message. A thread learns of its own messages, whichever threads have
 * flushed meanwhile. Any other failure is returned until a flush has returned it.
 * A call that times out or is cancelled leaves failures for the next one.
 * `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: some messages have no result yet; they are
 * still being sent.
 */
quorate_status_t quorate_producer_flush(struct quorate_producer_t *producer, int32_t timeout_ms);

/**
 * Refuses new messages, waits at most `timeout_ms` for the results of accepted ones, abandons the
 * rest, and frees the producer. When it returns, a callback has received all reports. Reports that
 * wait for `quorate_producer_poll` are dropped: flush and poll first if they matter. Calls that
 * are waiting in other threads return `QUORATE_E_CLOSED`. `report` may be NULL. Does nothing if
 * `producer` is NULL.
 * Call it from any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_CLOSED` with `QUORATE_OUTCOME_UNKNOWN`: a message has no receipt, and no call
 * or report has said so; the producer is freed all the same. If `report` is not NULL, it says so
 * in place of this error: check its `abandoned`.
 * `QUORATE_E_CLOSED` with another outcome: the producer was closed before.
 * `QUORATE_E_WOULD_BLOCK`: called from a callback; the producer is still open.
 *
 * Preconditions:
 * `report` is NULL or points to memory for a report.
 */
quorate_status_t quorate_producer_close(struct quorate_producer_t *producer,
                                        int32_t timeout_ms,
                                        struct quorate_close_report_t *report);

/**
 * Makes this thread's later sends, answers, flushes, commits and closes count as those of
 * `caller`, or with 0 as those of the thread again. A program whose tasks share threads gives each
 * task a number, so that `quorate_producer_flush` and `quorate_consumer_commit` return a failure
 * to each task that it may concern. A deferred call keeps the caller with which it began.
 * Does not block. Call it from any thread.
 */
void quorate_set_caller(uint64_t caller);

/**
 * Counts `messages` messages of the caller as failed with `status` and `text`, and not stored. It
 * is for a binding that has accepted messages which the library then refused. They are logged,
 * and `quorate_producer_flush` returns the failure. Closing treats it as a report that was taken.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: `status` is no error, `text` is NULL, or `messages` needs
 * more than 32 bits. `QUORATE_E_CLOSED`.
 *
 * Preconditions:
 * `text` is NULL or NUL-terminated.
 */
quorate_status_t quorate_producer_add_failure(struct quorate_producer_t *producer,
                                              uint64_t messages,
                                              quorate_status_t status,
                                              const char *text);

/**
 * Returns the address of a number that is higher in a forked child than in its parent, and never
 * changes otherwise. A binding reads it to notice a fork without a system call.
 * Does not block. Call it from any thread.
 */
const size_t *quorate_fork_depth(void);

/**
 * For bindings whose runtime ends before the process, or ends it with `_exit`: does now what the
 * library does at exit. It waits until the messages and acknowledgements of all clients are
 * confirmed, and logs the rest. It closes nothing. If it times out, the exit does not wait again.
 * Waits at most `timeout_ms`, and never more than 5 s. Call it from any thread; in a callback it
 * does not wait.
 */
void quorate_wait_before_exit(int32_t timeout_ms);

/**
 * Writes the id of a name, such as an order number, to the 16 bytes at `id`, for the `id` of a
 * message. It is the UUIDv5 of the name in the namespace for object identifiers, as in the other
 * clients. A name that is a UUID in groups of 8-4-4-4-12 digits gives that UUID.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: the name is empty, or `name` or `id` is NULL.
 *
 * Preconditions:
 * `name` is NULL or points to `name_len` bytes. `id` is NULL or points to 16 bytes.
 */
quorate_status_t quorate_message_id(const void *name, size_t name_len, uint8_t *id);

/**
 * Stores `n` messages next to each other in one partition, or none of them. Messages without key
 * and partition follow the others. Unless `expect_end` is `QUORATE_ANY_END`, they are stored only
 * if the first one gets that offset. All have an id or none has; if the topic knows all ids, the
 * receipts have `QUORATE_DUPLICATE`. `out` may be NULL; otherwise it receives `n` receipts if the
 * call succeeds.
 * Waits at most `timeout_ms` for buffer space, as `quorate_producer_send` does, and then at most
 * `producer.delivery_timeout_ms` for the receipts. With `timeout_ms` 0, a deferred call that
 * returns `QUORATE_PENDING` has accepted the batch, which is sent even if the call is cancelled.
 * Call it from any thread, but not from a callback.
 *
 * Errors before anything is sent: those of `quorate_producer_send`. `QUORATE_E_BATCH_TOO_LARGE`:
 * the messages do not fit one batch. `QUORATE_E_INVALID_ARGUMENT`: there are none, they belong to
 * several partitions, or their ids are repeated or incomplete.
 * Later errors: those of a delivery; `quorate_last_error_outcome()` holds for all messages.
 * `QUORATE_E_PRECONDITION_FAILED`: the partition ends elsewhere. `QUORATE_E_PARTIAL_DUPLICATE`:
 * the topic knows only some of the ids.
 *
 * Preconditions:
 * `messages` is NULL or an array of `n` messages as for `quorate_producer_send_batch`. `out` is
 * NULL or an array of `n` reports.
 */
quorate_status_t quorate_producer_publish_atomic(struct quorate_producer_t *producer,
                                                 const struct quorate_message_t *messages,
                                                 size_t n,
                                                 uint64_t expect_end,
                                                 int32_t timeout_ms,
                                                 struct quorate_delivery_t *out);

/**
 * Writes the partition to which the producer sends messages with this key to `partition`.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: `key` or `partition` is NULL. `QUORATE_E_CLOSED`.
 *
 * Preconditions:
 * `key` is NULL or points to `key_len` bytes. `partition` is NULL or points to memory for a
 * number.
 */
quorate_status_t quorate_producer_partition_of(struct quorate_producer_t *producer,
                                               const void *key,
                                               size_t key_len,
                                               uint32_t *partition);

/**
 * Opens the spool of a topic in `directory`, which is created if it is missing, and starts its
 * threads. Needs no broker: the spool connects and forwards in the background. Free it with
 * `quorate_spool_close`. `config` is as for `quorate_connect`, and may have "spool.*" options.
 * Waits for the disk. Call it from any thread.
 *
 * The directory stays locked until the spool is closed or the process that opened it ends, even if
 * a forked child lives on. Until then every other attempt to open it fails, also in the same
 * process. A daemon should detach before it opens its spool; otherwise it must open the spool
 * again after its parent has ended.
 *
 * Errors, with `*out` NULL: `QUORATE_E_SPOOL_LOCKED`, `QUORATE_E_SPOOL_FILES`,
 * `QUORATE_E_SPOOL_FULL` if the disk has no room for a new spool, `QUORATE_E_INVALID_ARGUMENT` if
 * the directory belongs to another topic.
 *
 * Preconditions:
 * `directory` and `topic` are NULL or NUL-terminated. `out` is NULL or points to memory for a
 * handle.
 */
quorate_status_t quorate_spool_open(const struct quorate_config_t *config,
                                    const char *directory,
                                    const char *topic,
                                    struct quorate_spool_t **out);

/**
 * Writes `count` messages to the disk: all of them, or none if the call fails. They share one
 * flush, and get consecutive numbers from `*first` on; `first` may be NULL. `timeout_ms` limits
 * only the wait for room in a full spool.
 * Waits for the disk. Call it from any thread. Calls that overlap, also deferred ones, have no
 * promised order: pass messages whose order matters in one call, or wait for each.
 *
 * Errors: `QUORATE_E_SPOOL_FULL`. `QUORATE_E_BATCH_TOO_LARGE`: the messages take more than half of
 * "spool.bytes_max", or 64 MiB. `QUORATE_E_SPOOL_FILES`: the disk has failed; if
 * `quorate_last_error_outcome()` is unknown, the messages may be accepted.
 * `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_CLOSED`.
 *
 * Preconditions:
 * `messages` points to `count` valid messages. `first` is NULL or points to memory for a number.
 */
quorate_status_t quorate_spool_send(struct quorate_spool_t *spool,
                                    const struct quorate_message_t *messages,
                                    size_t count,
                                    int32_t timeout_ms,
                                    uint64_t *first);

/**
 * Waits until no message waits that was accepted before. They are then in the topic, except for
 * those that `quorate_spool_status` counts. Call it from any thread.
 *
 * Errors, after which the messages stay in the spool: `QUORATE_E_WAIT_TIMEOUT`,
 * `QUORATE_E_CLOSED`, or what blocks the spool, such as `QUORATE_E_CERTIFICATE_EXPIRED`.
 * `QUORATE_E_SPOOL_LOST`: nothing waits, but "lost_by_cluster" has grown since the spool was
 * opened or this error was last returned.
 */
quorate_status_t quorate_spool_drain(struct quorate_spool_t *spool, int32_t timeout_ms);

/**
 * Returns the status in `*json`, in the format of `quorate spool status --json`. Free it with
 * `quorate_string_free`. The number of accepted messages is also what `quorate_spool_send` with
 * `count` 0 returns in `*first`.
 * Waits for the disk. Call it from any thread.
 *
 * Errors, with `*json` NULL: `QUORATE_E_SPOOL_FILES`, `QUORATE_E_CLOSED`.
 *
 * Preconditions:
 * `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_spool_status(struct quorate_spool_t *spool, char **json);

/**
 * Stops forwarding, flushes the files, unlocks the directory and frees the spool. Waiting messages
 * stay in the directory; call `quorate_spool_drain` first to forward them. Calls that are waiting
 * in other threads return `QUORATE_E_CLOSED`. Does nothing if `spool` is NULL. Waits for the disk,
 * and up to three seconds for the brokers. Call it from any thread.
 *
 * Errors: `QUORATE_E_SPOOL_FILES`: the files could not be flushed; the spool is freed.
 * `QUORATE_E_CLOSED`: it was closed before.
 */
quorate_status_t quorate_spool_close(struct quorate_spool_t *spool);

/**
 * Subscribes to a topic. Free the consumer with `quorate_consumer_close`. If `config` is NULL, the
 * client's `subscribe.*` options apply; otherwise the `subscribe.*` options of `config` override
 * them, and its other sections are ignored. "subscribe.from" sets where to start: earliest,
 * latest, offset:N, time:T or last:N. "subscribe.only_key" and "subscribe.only_header"
 * (name=value,name=value) limit it to the records with this key and with all of these headers.
 * `topic` may be a list such as "audit,orders.*": `*` matches any characters, and a topic that is
 * created later is included from its first record. With "subscribe.ordered_within_ms", the records
 * of all topics and partitions come in the order of `hlc`; one that comes too late has the flag
 * `QUORATE_RECORD_LATE`.
 * Waits for the brokers, at most `client.request_timeout_ms`. Call it from any thread, but not
 * from a callback.
 *
 * Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_OFFSET_OUT_OF_RANGE`,
 * `QUORATE_E_CLOSED`, or the reason why no broker answered.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_subscribe(struct quorate_client_t *client,
                                   const char *topic,
                                   const struct quorate_config_t *config,
                                   struct quorate_consumer_t **out);

/**
 * Returns the next records: at least one and at most `max`, never more than 100,000. Free the
 * batch with `quorate_batch_free`. A member of a consumer group answers the records first, with
 * `quorate_batch_ack` for example. It gets no more records while "group.in_flight_max" have no
 * answer. After `quorate_consumer_enable_notices`, a batch may have a notice instead of records. A
 * member of a work queue asks the brokers for `max` records, and gets as many if they wait there.
 * With `timeout_ms` 0 it returns those that have arrived since an earlier call asked for them; see
 * also `quorate_consumer_fetch`. Waits for the first record, with `timeout_ms` 0 not at all and
 * with -1 without a limit. Call it from any thread; each record is returned to one caller.
 *
 * Returns `QUORATE_OK`, or `QUORATE_END` with `*out` NULL when "subscribe.until" is reached.
 * Errors, with `*out` NULL: `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: there are no new
 * records. `QUORATE_E_GAP`: records are missing; `quorate_last_error()` says which, and the next
 * call continues after them. Other errors: a partition can no longer be read, or the member of a
 * group cannot continue: another process has taken its name (`QUORATE_E_STALE_GENERATION`), or the
 * group was deleted (`QUORATE_E_UNKNOWN_GROUP`).
 *
 * Preconditions:
 * `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_consumer_next(struct quorate_consumer_t *consumer,
                                       size_t max,
                                       int32_t timeout_ms,
                                       struct quorate_batch_t **out);

/**
 * Continues at another position in every partition: "earliest", "latest", "offset:N", "time:T" or
 * "last:N". Records that were received but not taken are dropped.
 * Waits for the brokers, at most `client.request_timeout_ms`. Call it from any thread, but not
 * from a callback.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: `start` is not a position, or the consumer is a member of
 * a group, which `quorate_group_reset` moves. `QUORATE_E_OFFSET_OUT_OF_RANGE`: the position is not
 * in the log of some partition. Then all continue where they were. `QUORATE_E_TIMEOUT`: each
 * partition moves once its broker answers. If one then refuses the position, taking records gives
 * that error once, and the partition delivers nothing until the next seek.
 *
 * Preconditions:
 * `start` is NULL or NUL-terminated.
 */
quorate_status_t quorate_consumer_seek(struct quorate_consumer_t *consumer, const char *start);

/**
 * Stores which records of a consumer group were acknowledged, and waits until a majority of the
 * brokers has confirmed it. Needed only with "group.commit" = "manual", or to be certain.
 * With `timeout_ms` -1, it waits until the acknowledgements are stored or their partition is lost.
 * Call it from any thread, also while another one waits for records; from a callback only with
 * `timeout_ms` 0.
 *
 * Errors: `QUORATE_E_STALE_GENERATION`: acknowledgements were lost with their partition or
 * session, also before the call, so their records are delivered again. Each thread that had
 * answered a record gets this error once, whichever thread commits first.
 * `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: the acknowledgements are still being stored.
 * `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a group.
 */
quorate_status_t quorate_consumer_commit(struct quorate_consumer_t *consumer, int32_t timeout_ms);

/**
 * Returns a file descriptor that is readable while records, the end or an error are waiting, for
 * `poll` or `epoll`. When it is readable, call `quorate_consumer_next` with `timeout_ms` 0 until
 * no records are left. The descriptor of a group member may be readable spuriously; the same call
 * clears it. Every call returns the same descriptor. It belongs to the library until the consumer
 * is closed: do not read, write or close it.
 * Does not block. Call it from any thread.
 *
 * Errors: returns -1; `quorate_last_error()` has the reason.
 */
int32_t quorate_consumer_event_fd(struct quorate_consumer_t *consumer);

/**
 * Returns how many committed records were not taken yet, as far as the client knows, or 0 if the
 * handle is invalid. For a member of a group, it counts the partitions that the member owns. While
 * another thread waits for records of a subscription, it returns the previous value.
 * Does not block. Call it from any thread.
 */
uint64_t quorate_consumer_lag(struct quorate_consumer_t *consumer);

/**
 * For a binding that keeps the records of a subscription before its program takes them: returns
 * what has become of a record of `topic` whose header "quorate-expires" has this time, as
 * `QUORATE_EXPIRY_...`. An invalid handle or topic gives `QUORATE_EXPIRY_PENDING`.
 * Does not block. Call it from any thread.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated.
 */
uint32_t quorate_consumer_expiry(struct quorate_consumer_t *consumer,
                                 const char *topic,
                                 uint64_t expires_at_us);

/**
 * Returns in `*position` the position of the subscription after the records that were taken, as a
 * string to store. Free it with `quorate_string_free`. A subscription that is opened with this
 * text as "subscribe.position" continues there.
 * Does not block. Call it from any thread.
 *
 * Errors, with `*position` NULL: `QUORATE_E_WOULD_BLOCK`: another thread waits for records.
 * `QUORATE_E_INVALID_ARGUMENT`: the consumer is a member of a group, which keeps its position.
 *
 * Preconditions:
 * `position` is NULL or points to memory for a pointer.
 */
quorate_status_t quorate_consumer_position(struct quorate_consumer_t *consumer, char **position);

/**
 * Closes a consumer and frees it. Records that were received but not taken are dropped. Batches
 * stay valid until they are freed. Calls that are waiting in other threads return
 * `QUORATE_E_CLOSED`. Does nothing if `consumer` is NULL.
 * Closing a subscription does not block. A member of a group stores what was acknowledged, unless
 * "group.commit" is "manual", and releases its partitions, so that other members get them and the
 * unanswered records; for a named member see `quorate_consumer_leave`. It waits for that at most
 * `timeout_ms`, and never more than 10 s; then the member leaves in the background while the
 * client is open. Call it from any thread; in a callback it does not wait.
 * Acknowledgements that are not stored are logged; to get an error, call
 * `quorate_consumer_close_checked` instead.
 *
 * Errors: `QUORATE_E_CLOSED`: the consumer was closed before.
 */
quorate_status_t quorate_consumer_close(struct quorate_consumer_t *consumer, int32_t timeout_ms);

/**
 * Reads a page of a topic's history: one partition after the other, or only "read.partition". An
 * offset needs that option if the topic has several partitions. Free the batch with
 * `quorate_batch_free`. If `config` is NULL, the client's `read.*` options apply; otherwise the
 * `read.*` options of `config` override them ("read.partition", "read.from", "read.until",
 * "read.limit", "read.cursor"), and its other sections are ignored. `next_cursor` may be NULL;
 * otherwise it receives the "read.cursor" of the next page, to be freed with
 * `quorate_string_free`, or NULL if this page has reached the end.
 * Waits for a broker. `client.request_timeout_ms` limits each request, also with a longer
 * `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_UNKNOWN_PARTITION`,
 * `QUORATE_E_OFFSET_OUT_OF_RANGE`, `QUORATE_E_WAIT_TIMEOUT`, `QUORATE_E_CLOSED`, or the reason why
 * no broker answered.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle. `next_cursor`
 * is NULL or points to memory for a string.
 */
quorate_status_t quorate_read(struct quorate_client_t *client,
                              const char *topic,
                              const struct quorate_config_t *config,
                              int32_t timeout_ms,
                              struct quorate_batch_t **out,
                              char **next_cursor);

/**
 * Looks up the newest message of a key in a compacted topic, among all messages that were
 * acknowledged before the call. Free the batch with `quorate_batch_free`; it has one record, or
 * none if the key has no message or is deleted. Waits for a broker. `client.request_timeout_ms`
 * limits each request, also with a longer `timeout_ms`. Call it from any thread, but not from a
 * callback.
 *
 * Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_INVALID_ARGUMENT` if the topic
 * is not compacted, `QUORATE_E_WAIT_TIMEOUT`, `QUORATE_E_CLOSED`, or the reason why no broker
 * answered.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated. `key` points to `key_len` bytes. `out` is NULL or points to
 * memory for a handle.
 */
quorate_status_t quorate_get(struct quorate_client_t *client,
                             const char *topic,
                             const void *key,
                             size_t key_len,
                             int32_t timeout_ms,
                             struct quorate_batch_t **out);

/**
 * Joins a consumer group, whose members share the partitions of `count` topics. Returns a consumer
 * for the records of the partitions that this member owns; free it with `quorate_consumer_close`.
 * Answer each record: `quorate_batch_ack`, `quorate_batch_ack_at`, `quorate_batch_nack_at`,
 * `quorate_batch_reject_at`. The first member creates the group. In the name of a topic, `*`
 * matches any characters. If `config` is NULL, the client's `group.*` options apply; otherwise the
 * `group.*` options of `config` override them, and its other sections are ignored.
 * Waits until a broker has accepted the member, at most `client.request_timeout_ms`. Call it from
 * any thread, but not from a callback.
 *
 * Errors, with `*out` NULL: `QUORATE_E_ALREADY_EXISTS`: the group has another value of a setting
 * that all its members share. `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_CLOSED`, or the reason why
 * no broker answered.
 *
 * Preconditions:
 * `group` is NULL or NUL-terminated. `topics` is NULL or an array of `count` pointers, each NULL
 * or to NUL-terminated text. `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_group_join(struct quorate_client_t *client,
                                    const char *group,
                                    const char *const *topics,
                                    size_t count,
                                    const struct quorate_config_t *config,
                                    struct quorate_consumer_t **out);

/**
 * As `quorate_consumer_next`, for a member whose threads handle records at the same time: returns
 * a batch of one record, or a notice. Unless the group is a work queue, the next record of the
 * same partition comes when this one is answered and freed. It never acknowledges earlier records,
 * whatever "group.commit" is.
 * Waits as `quorate_consumer_next` does. Call it from any thread.
 *
 * Errors: those of `quorate_consumer_next`. `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a
 * member of a group.
 *
 * Preconditions:
 * `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_consumer_next_independent(struct quorate_consumer_t *consumer,
                                                   int32_t timeout_ms,
                                                   struct quorate_batch_t **out);

/**
 * As `quorate_consumer_next` for a member of a group, but does not wait for new records: returns
 * at most `max` of the jobs that wait at the brokers of a work queue now. In partition order, it
 * returns the records that have been received. Waits for the answers of the brokers, which take a
 * round trip, and a few seconds at most. Call it from any thread.
 *
 * Returns `QUORATE_OK`, or `QUORATE_END` with `*out` NULL if no record is waiting.
 * Errors: those of `quorate_consumer_next`. `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: the
 * brokers have not answered yet; call it again, for example when `quorate_consumer_event_fd` is
 * readable. `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a group.
 *
 * Preconditions:
 * `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_consumer_fetch(struct quorate_consumer_t *consumer,
                                        size_t max,
                                        int32_t timeout_ms,
                                        struct quorate_batch_t **out);

/**
 * With "group.commit" = "on_next", acknowledges the earlier batches as `quorate_consumer_next`
 * would, for a member that stops. Otherwise it does nothing.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a group.
 */
quorate_status_t quorate_consumer_ack_earlier(struct quorate_consumer_t *consumer);

/**
 * Returns in `*json` the order of a member's group and the partitions that the member owns, each
 * with the offset of its first record that is not done:
 * `{"inherited":[],"order":"partition","partitions":[{"offset":42,"partition":0,"topic":"orders"}]}`.
 * `inherited` has the settings of the group that the member has not asked for, or that have no
 * effect for it, each with `name`, `value` and perhaps `ignored_because`. Free it with
 * `quorate_string_free`. Does not block. Call it from any thread.
 *
 * Errors, with `*json` NULL: `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a
 * group.
 *
 * Preconditions:
 * `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_consumer_assignment(struct quorate_consumer_t *consumer,
                                             char **json);

/**
 * As `quorate_consumer_close`. A named member ("group.member") also releases its partitions, which
 * it would otherwise keep until its session times out.
 * Waits as `quorate_consumer_close` does. Call it from any thread.
 *
 * Errors: `QUORATE_E_CLOSED`: the consumer was closed before.
 */
quorate_status_t quorate_consumer_leave(struct quorate_consumer_t *consumer, int32_t timeout_ms);

/**
 * As `quorate_consumer_close`, or as `quorate_consumer_leave` if `leave` is not 0, but fails if
 * the last acknowledgements are not confirmed. The consumer is freed then too.
 * Waits as `quorate_consumer_close` does. Call it from any thread.
 *
 * Errors: `QUORATE_E_STALE_GENERATION`, `QUORATE_E_TIMEOUT`: records may be delivered again.
 * `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: closing continues in the background.
 * `QUORATE_E_CLOSED`: the consumer was closed before.
 */
quorate_status_t quorate_consumer_close_checked(struct quorate_consumer_t *consumer,
                                                int32_t leave,
                                                int32_t timeout_ms);

/**
 * Returns the number of records, or 0 if the handle is invalid.
 * Does not block. Use a batch from one thread at a time.
 */
size_t quorate_batch_len(const struct quorate_batch_t *batch);

/**
 * Writes an id made from the record at `index`, counted from 0, its consumer group and `number` to
 * the 16 bytes at `id`. It is the same in every delivery, and no other record or group has it.
 *
 * A program that publishes messages about a record gives them this id, and one that writes to a
 * database stores it there as a unique key: then a record that is delivered again changes nothing.
 * `number` distinguishes the messages about one record.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: there is no such record, the batch is not from a consumer
 * group, or `id` is NULL.
 *
 * Preconditions:
 * `id` is NULL or points to 16 bytes.
 */
quorate_status_t quorate_batch_result_id_at(const struct quorate_batch_t *batch,
                                            size_t index,
                                            uint32_t number,
                                            uint8_t *id);

/**
 * As `quorate_batch_result_id_at`, for any batch: `author` names the service in place of a group.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: there is no such record, or `author` or `id` is NULL.
 *
 * Preconditions:
 * `author` is NULL or NUL-terminated. `id` is NULL or points to 16 bytes.
 */
quorate_status_t quorate_batch_derived_id_for_at(const struct quorate_batch_t *batch,
                                                 size_t index,
                                                 const char *author,
                                                 uint32_t number,
                                                 uint8_t *id);

/**
 * As `quorate_batch_derived_id_for_at`, without an author: all readers of the record get the same
 * id. If two services publish to one topic with it, the messages of one are dropped as duplicates.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: there is no such record, or `id` is NULL.
 *
 * Preconditions:
 * `id` is NULL or points to 16 bytes.
 */
quorate_status_t quorate_batch_derived_id_at(const struct quorate_batch_t *batch,
                                             size_t index,
                                             uint32_t number,
                                             uint8_t *id);

/**
 * Writes the id of the topic of the record at `index`, counted from 0, to the 16 bytes at `id`.
 * With partition and offset it identifies a consumer group's record: a topic that is deleted and
 * created again has another id.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: there is no such record, the batch is not from a consumer
 * group, or `id` is NULL.
 *
 * Preconditions:
 * `id` is NULL or points to 16 bytes.
 */
quorate_status_t quorate_batch_topic_id_at(const struct quorate_batch_t *batch,
                                           size_t index,
                                           uint8_t *id);

/**
 * Moves a position past the record at `index`, counted from 0, and returns the new text in
 * `*advanced`. Free it with `quorate_string_free`. `position` is a result of this function, or of
 * `quorate_consumer_position` before the batch was taken from that consumer. So a program that has
 * handled a part of a batch can store its progress. Only the record's partition moves: call it for
 * each record that was handled, in order.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors, with `*advanced` NULL: `QUORATE_E_INVALID_ARGUMENT`: `position` is not a valid position,
 * or there is no such record.
 *
 * Preconditions:
 * `position` is NULL or NUL-terminated. `advanced` is NULL or points to memory for a pointer.
 */
quorate_status_t quorate_position_advance(const char *position,
                                          const struct quorate_batch_t *batch,
                                          size_t index,
                                          char **advanced);

/**
 * Returns the record at `index`, counted from 0, or NULL if there is none. The record and
 * everything it points to stay valid until `quorate_batch_free` or `quorate_batch_advance`.
 * Does not block. Use a batch from one thread at a time.
 */
const struct quorate_record_t *quorate_batch_at(const struct quorate_batch_t *batch, size_t index);

/**
 * Returns the producer's timestamp and the publisher of the record at `index`, or NULL if there is
 * no such record. The result is valid as long as that of `quorate_batch_at`.
 * Does not block. Use a batch from one thread at a time.
 */
const struct quorate_origin_t *quorate_batch_origin_at(const struct quorate_batch_t *batch,
                                                       size_t index);

/**
 * A faster way to take a group's records one at a time: once all records of a batch of
 * `quorate_consumer_next` have an answer, adds the member's next record to it and returns that.
 * The record has the next index, and is answered like any other. The earlier records are freed,
 * except for their `topic` and `broker`. Does not block. Use a batch from one thread at a time.
 * A batch of `quorate_consumer_next_independent` gets the record that such a call would return.
 *
 * Returns NULL and changes nothing if a record has no answer, if no further one has arrived, and
 * always with notices or "group.commit" = "on_next". Continue with `quorate_consumer_next` then,
 * which also returns the member's errors.
 */
const struct quorate_record_t *quorate_batch_advance(struct quorate_batch_t *batch);

/**
 * Does for the records of a consumer group what `quorate_batch_free` does, but keeps their
 * contents until that is called. They cannot be answered any more. Does nothing for another batch.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_CLOSED`: the batch was freed.
 */
quorate_status_t quorate_batch_release(struct quorate_batch_t *batch);

/**
 * Frees a batch and everything its records point to. A consumer group delivers the records that
 * have no answer again, as after `quorate_batch_nack_at`, unless "group.commit" is "on_next". Does
 * nothing if `batch` is NULL or was freed before.
 * Does not block. Call it from any thread.
 */
void quorate_batch_free(struct quorate_batch_t *batch);

/**
 * Acknowledges all records of a group's batch that have no answer yet: they are done, and the
 * group does not deliver them again. "group.commit" and "group.commit_interval_ms" set when this
 * is stored; until then, the records may be delivered again if the process ends.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: `QUORATE_E_STALE_GENERATION`: some records were not acknowledged, and are delivered
 * again: their partition was assigned to another member, or "group.handle_timeout_ms" has passed.
 * `QUORATE_E_CLOSED`: the consumer was closed. `QUORATE_E_INVALID_ARGUMENT`: the batch is not from
 * a consumer group.
 */
quorate_status_t quorate_batch_ack(struct quorate_batch_t *batch);

/**
 * Acknowledges all records of a group's batch that have no answer yet, and waits until a majority
 * of the brokers has stored that.
 * With `timeout_ms` -1, it waits until the records are stored or their partition is lost. Use a
 * batch from one thread at a time, and not from a callback.
 *
 * Errors: those of `quorate_batch_ack`. `QUORATE_E_WAIT_TIMEOUT`: the records are acknowledged,
 * but it is unknown whether that is stored.
 */
quorate_status_t quorate_batch_ack_wait(struct quorate_batch_t *batch, int32_t timeout_ms);

/**
 * Acknowledges the record at `index`, counted from 0, as `quorate_batch_ack` does.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: those of `quorate_batch_ack`. `QUORATE_E_INVALID_ARGUMENT`: there is no such record, or
 * it was answered before.
 */
quorate_status_t quorate_batch_ack_at(struct quorate_batch_t *batch, size_t index);

/**
 * Acknowledges the record at `index`, and waits as `quorate_batch_ack_wait` does. Use a batch from
 * one thread at a time, and not from a callback.
 *
 * Errors: those of `quorate_batch_ack_at` and `quorate_batch_ack_wait`.
 */
quorate_status_t quorate_batch_ack_wait_at(struct quorate_batch_t *batch,
                                           size_t index,
                                           int32_t timeout_ms);

/**
 * Reports a failed attempt for the record at `index`: the group redelivers it after `delay_ms`, or
 * after its own backoff ("group.retry_backoff_ms") if `delay_ms` is -1. Until then, it delivers no
 * further records of the same partition; those that the program already has are not affected.
 * After "group.retry_attempts_max" attempts the record is parked.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: those of `quorate_batch_ack_at`.
 */
quorate_status_t quorate_batch_nack_at(struct quorate_batch_t *batch,
                                       size_t index,
                                       int64_t delay_ms);

/**
 * As `quorate_batch_nack_at`. `why` is the reason, which is stored with the failure, and which a
 * dead letter carries. With `delay_ms` -1 it is also logged, at most once a second.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: those of `quorate_batch_ack_at`.
 *
 * Preconditions:
 * `why` is NULL or NUL-terminated.
 */
quorate_status_t quorate_batch_nack_because_at(struct quorate_batch_t *batch,
                                               size_t index,
                                               const char *why,
                                               int64_t delay_ms);

/**
 * Returns 1 if an answer for the record at `index` would still count. Returns 0 if the record is
 * delivered again whatever the answer is, so that a long handler may give up; also if it was
 * answered, or there is no such record.
 * Does not block. Use a batch from one thread at a time.
 */
uint8_t quorate_batch_is_owned_at(const struct quorate_batch_t *batch, size_t index);

/**
 * Extends the lease of the record at `index`: restarts "group.handle_timeout_ms".
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: `QUORATE_E_STALE_GENERATION`: another member gets the record, whatever the answer is.
 * `QUORATE_E_CLOSED`: the consumer was closed. `QUORATE_E_INVALID_ARGUMENT`: the batch is not from
 * a consumer group, there is no such record, or it was answered before.
 */
quorate_status_t quorate_batch_extend_at(struct quorate_batch_t *batch, size_t index);

/**
 * Rejects the record at `index`, which can never be handled: the group parks it and continues.
 * `why` is the reason, which is stored with the failure, and which a dead letter carries.
 * Does not block. Use a batch from one thread at a time.
 *
 * Errors: those of `quorate_batch_ack_at`.
 *
 * Preconditions:
 * `why` is NULL or NUL-terminated.
 */
quorate_status_t quorate_batch_reject_at(struct quorate_batch_t *batch,
                                         size_t index,
                                         const char *why);

/**
 * Gives the record at `index` back without counting an attempt, for a program that is shutting
 * down or whose handler was cancelled. The group delivers it again at once, perhaps to this
 * member. Does not block. Use a batch from one thread at a time.
 *
 * Errors: those of `quorate_batch_ack_at`.
 */
quorate_status_t quorate_batch_requeue_at(struct quorate_batch_t *batch, size_t index);

/**
 * Makes a member of a consumer group report its assigned and revoked partitions: besides
 * records, `quorate_consumer_next` then returns batches that have no records but a notice; see
 * `quorate_batch_notice`. Call it before the first records are taken. A work queue has no notices.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a group.
 */
quorate_status_t quorate_consumer_enable_notices(struct quorate_consumer_t *consumer);

/**
 * Returns the notice of a batch, or NULL if it has none. It is valid until `quorate_batch_free`,
 * which confirms it. Until then, no record of an assigned partition is delivered, so the program
 * can load its state; a revoked partition is not released, so the program can commit; and no
 * other notice comes. The group waits for that at most "group.session_timeout_ms".
 * Does not block. Use a batch from one thread at a time.
 */
const struct quorate_notice_t *quorate_batch_notice(const struct quorate_batch_t *batch);

/**
 * Reads a compacted topic into memory, and follows it afterwards. The memory grows with the number
 * of keys. Free the table with `quorate_table_close`.
 * Waits until the table has everything that was acknowledged before. Call it from any thread, but
 * not from a callback.
 *
 * Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_INVALID_ARGUMENT` if the topic
 * is not compacted, `QUORATE_E_WAIT_TIMEOUT`, `QUORATE_E_CLOSED`, or the reason why no broker
 * answered.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_table_open(struct quorate_client_t *client,
                                    const char *topic,
                                    int32_t timeout_ms,
                                    struct quorate_table_t **out);

/**
 * Looks up the newest record of a key in memory. Free the batch with `quorate_batch_free`; it has
 * one record, or none if the key has no message, is deleted or has expired.
 * Does not block. Call it from any thread.
 *
 * Errors, with `*out` NULL: `QUORATE_E_CLOSED`: the table or its client was closed. Others: why
 * the table does not follow its topic at present, as for `quorate_table_changed`.
 *
 * Preconditions:
 * `key` points to `key_len` bytes. `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_table_get(struct quorate_table_t *table,
                                   const void *key,
                                   size_t key_len,
                                   struct quorate_batch_t **out);

/**
 * Returns all records of a table, in the order of their keys. Free the batch with
 * `quorate_batch_free`.
 * Does not block. Call it from any thread.
 *
 * Errors: those of `quorate_table_get`.
 *
 * Preconditions:
 * `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_table_records(struct quorate_table_t *table, struct quorate_batch_t **out);

/**
 * Returns the number of keys, with those that have expired, or 0 if the handle is invalid.
 * Does not block. Call it from any thread.
 */
size_t quorate_table_len(struct quorate_table_t *table);

/**
 * Waits until the table has changed since the last call. Changes may be coalesced, and the initial
 * load counts as one. With `timeout_ms` 0 it does not wait, with -1 without a limit. Call it from
 * any thread; each change is reported to one caller.
 *
 * Errors: `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: nothing has changed. Others: the
 * table does not follow the topic, for example because the topic was deleted or the cluster
 * refuses this client. The error is repeated until the table has read the topic again.
 */
quorate_status_t quorate_table_changed(struct quorate_table_t *table, int32_t timeout_ms);

/**
 * Returns a file descriptor that is readable while `quorate_table_changed` has a change or a
 * failure to report, for `poll` or `epoll`. It belongs to the library until the table is closed.
 * Does not block. Call it from any thread.
 *
 * Errors: returns -1; `quorate_last_error()` has the reason.
 */
int32_t quorate_table_event_fd(struct quorate_table_t *table);

/**
 * Closes a table and frees it. Batches stay valid until they are freed. Calls that are waiting in
 * other threads return `QUORATE_E_CLOSED`. Does nothing if `table` is NULL.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_CLOSED`: the table was closed before.
 */
quorate_status_t quorate_table_close(struct quorate_table_t *table);

/**
 * Opens a requester, which receives the replies to its requests through `reply_topic`. It reads
 * all replies in that topic, so give each application that gets many replies its own topic. Free
 * it with `quorate_requester_close`. Waits for the brokers, at most `client.request_timeout_ms`.
 * Call it from any thread, but not from a callback.
 *
 * Errors, with `*out` NULL: those of `quorate_subscribe`.
 *
 * Preconditions:
 * `reply_topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle.
 */
quorate_status_t quorate_requester_open(struct quorate_client_t *client,
                                        const char *reply_topic,
                                        struct quorate_requester_t **out);

/**
 * Publishes a request to `topic` and returns its reply as a batch of one record. Free the batch
 * with `quorate_batch_free`. The request expires with the time limit, unless the message has
 * an expiry of its own. Waits for the reply. The time limit is `timeout_ms`, or with -1
 * `client.request_timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors, with `*out` NULL: those of `quorate_publish`. `QUORATE_E_WAIT_TIMEOUT`, or
 * `QUORATE_E_TIMEOUT` with `timeout_ms` -1: no reply has arrived; the request may have been
 * handled.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated. `message` is as for `quorate_producer_send`. `out` is NULL or
 * points to memory for a handle.
 */
quorate_status_t quorate_request(struct quorate_requester_t *requester,
                                 const char *topic,
                                 const struct quorate_message_t *message,
                                 int32_t timeout_ms,
                                 struct quorate_batch_t **out);

/**
 * Publishes the reply to the request at `index` of a batch, to the topic that the request names in
 * its header "quorate-reply-to". If requests come from applications with fewer rights than this
 * one, check that header first. `out` is as for `quorate_publish`.
 * Waits as `quorate_publish` does. Call it from any thread, but not from a callback.
 *
 * Errors: those of `quorate_publish`. `QUORATE_E_INVALID_ARGUMENT`: there is no such record, or it
 * is not a request.
 *
 * Preconditions:
 * As for `quorate_publish`.
 */
quorate_status_t quorate_reply(struct quorate_client_t *client,
                               const struct quorate_batch_t *batch,
                               size_t index,
                               const struct quorate_message_t *message,
                               int32_t timeout_ms,
                               struct quorate_delivery_t *out);

/**
 * Closes a requester and frees it. Requests that are waiting return `QUORATE_E_CLOSED`. Does
 * nothing if `requester` is NULL.
 * Does not block. Call it from any thread.
 *
 * Errors: `QUORATE_E_CLOSED`: the requester was closed before.
 */
quorate_status_t quorate_requester_close(struct quorate_requester_t *requester);

/**
 * Creates a topic. If `config` is NULL, the client's `topic.*` options apply; otherwise the
 * `topic.*` options of `config` override them, such as "topic.partitions" or
 * "topic.retention_bytes", and its other sections are ignored. Waits for the cluster.
 * `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
 * any thread, but not from a callback. It needs the right `create` even if the topic exists, so a
 * program that may lack that right calls `quorate_topic_describe` first.
 *
 * Errors: `QUORATE_E_ALREADY_EXISTS`, `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or
 * the reason why no broker answered. If `quorate_last_error_outcome()` is
 * `QUORATE_OUTCOME_UNKNOWN`, the topic may have been created; `quorate_topic_describe` shows
 * whether it exists.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated.
 */
quorate_status_t quorate_topic_create(struct quorate_client_t *client,
                                      const char *topic,
                                      const struct quorate_config_t *config,
                                      int32_t timeout_ms);

/**
 * Changes the `topic.*` options of a topic that `config` names, such as "topic.retention_time_ms",
 * and nothing else. If `dry_run` is not 0, the change is only checked. If `json` is not NULL, it
 * receives the settings and the side effects of the change, for example which records it deletes,
 * in the format of `quorate topic set --json`. Free it with `quorate_string_free`. Waits for the
 * cluster. `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call
 * it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_INVALID_ARGUMENT`, also if
 * `config` names no option of a topic, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker
 * answered. If `quorate_last_error_outcome()` is `QUORATE_OUTCOME_UNKNOWN`, the topic may have
 * been changed; `quorate_topic_describe` shows its settings.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_topic_alter(struct quorate_client_t *client,
                                     const char *topic,
                                     const struct quorate_config_t *config,
                                     int32_t dry_run,
                                     int32_t timeout_ms,
                                     char **json);

/**
 * Deletes the records of a topic before a position such as "-30d" or "offset:1000"; "latest"
 * deletes all. `partition` -1: in all partitions. If `dry_run` is not 0, nothing is deleted. If
 * `json` is not NULL, it receives the deleted offsets in the format of `quorate topic
 * delete-records --json`. Free it with `quorate_string_free`. Waits for the cluster.
 * `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
 * any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_INVALID_ARGUMENT`, also if the
 * topic is compacted, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered. Some records
 * may have been deleted then: the call can be repeated.
 *
 * Preconditions:
 * `topic` and `before` are NULL or NUL-terminated. `json` is NULL or points to memory for a
 * string.
 */
quorate_status_t quorate_topic_delete_records(struct quorate_client_t *client,
                                              const char *topic,
                                              const char *before,
                                              int64_t partition,
                                              int32_t dry_run,
                                              int32_t timeout_ms,
                                              char **json);

/**
 * Deletes a topic with all its records. Waits for the cluster. `client.request_timeout_ms` limits
 * each request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker
 * answered. If `quorate_last_error_outcome()` is `QUORATE_OUTCOME_UNKNOWN`, the topic may have
 * been deleted; `quorate_topic_describe` shows whether it exists.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated.
 */
quorate_status_t quorate_topic_delete(struct quorate_client_t *client,
                                      const char *topic,
                                      int32_t timeout_ms);

/**
 * Returns all topics in `*json`, in the format of `quorate topic list --json`. Free it with
 * `quorate_string_free`. Waits for a broker. `client.request_timeout_ms` limits each request, also
 * with a longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
 *
 * Preconditions:
 * `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_topic_list(struct quorate_client_t *client,
                                    int32_t timeout_ms,
                                    char **json);

/**
 * Returns a topic and its partitions in `*json`, in the format of `quorate topic describe --json`.
 * Free it with `quorate_string_free`. Waits for a broker. `client.request_timeout_ms` limits each
 * request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_WAIT_TIMEOUT`, or the reason
 * why no broker answered.
 *
 * Preconditions:
 * `topic` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_topic_describe(struct quorate_client_t *client,
                                        const char *topic,
                                        int32_t timeout_ms,
                                        char **json);

/**
 * Returns the status of the cluster in `*json`, in the format of `quorate cluster status --json`.
 * Free it with `quorate_string_free`. Waits for a broker. `client.request_timeout_ms` limits each
 * request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_AUTHORIZATION_FAILED`, `QUORATE_E_WAIT_TIMEOUT`, or the
 * reason why no broker answered.
 *
 * Preconditions:
 * `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_cluster_status(struct quorate_client_t *client,
                                        int32_t timeout_ms,
                                        char **json);

/**
 * Returns all consumer groups in `*json`, in the format of `quorate group list --json`. Free it
 * with `quorate_string_free`. Waits for the brokers. `client.request_timeout_ms` limits each
 * request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
 *
 * Preconditions:
 * `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_group_list(struct quorate_client_t *client,
                                    int32_t timeout_ms,
                                    char **json);

/**
 * Returns the members of a consumer group and its position in each partition in `*json`, in the
 * format of `quorate group describe --json`. Free it with `quorate_string_free`. Waits for the
 * brokers. `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call
 * it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_WAIT_TIMEOUT`, or the reason
 * why no broker answered.
 *
 * Preconditions:
 * `group` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_group_describe(struct quorate_client_t *client,
                                        const char *group,
                                        int32_t timeout_ms,
                                        char **json);

/**
 * Creates a consumer group before its first member joins, with the `group.*` options of `config`
 * that all members share, such as "group.order". `config` may be NULL. A group that exists with
 * these settings is left as it is. If `json` is not NULL, it receives the settings in the format
 * of `quorate group create --json`. Free it with `quorate_string_free`. Waits for the cluster.
 * `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
 * any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_ALREADY_EXISTS`: the group has other settings;
 * `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
 * The call can be repeated.
 *
 * Preconditions:
 * `group` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_group_create(struct quorate_client_t *client,
                                      const char *group,
                                      const struct quorate_config_t *config,
                                      int32_t timeout_ms,
                                      char **json);

/**
 * Changes the settings of a consumer group that `config` names, such as
 * "group.retry_attempts_max". Connected members continue with the new ones. "group.order" and
 * "group.from" cannot change. If `json` is not NULL, it receives the settings in the format of
 * `quorate group set --json`. Free it with `quorate_string_free`. Waits for the cluster.
 * `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
 * any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`,
 * `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
 * The call can be repeated.
 *
 * Preconditions:
 * `group` is NULL or NUL-terminated. `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_group_alter(struct quorate_client_t *client,
                                     const char *group,
                                     const struct quorate_config_t *config,
                                     int32_t timeout_ms,
                                     char **json);

/**
 * Returns the first 1,024 records that a consumer group has parked in `*json`, in the format of
 * `quorate group parked --json`. Free it with `quorate_string_free`. If `topic` is NULL, those of
 * all topics. Waits for the brokers. `client.request_timeout_ms` limits each request, also with a
 * longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
 * `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
 *
 * Preconditions:
 * `group` and `topic` are NULL or NUL-terminated. `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_group_aside(struct quorate_client_t *client,
                                     const char *group,
                                     const char *topic,
                                     int32_t timeout_ms,
                                     char **json);

/**
 * Redelivers the parked records of a consumer group. If `topic` is NULL, those of all topics. If
 * `dry_run` is not 0, they are only counted. If `records` is not NULL, it receives their number.
 * Waits for the brokers. `client.request_timeout_ms` limits each request, also with a longer
 * `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_WAIT_TIMEOUT`, or the
 * reason why no broker answered. Some records may be delivered again; the call can be repeated.
 *
 * Preconditions:
 * `group` and `topic` are NULL or NUL-terminated. `records` is NULL or points to memory for a
 * number.
 */
quorate_status_t quorate_group_redrive(struct quorate_client_t *client,
                                       const char *group,
                                       const char *topic,
                                       int32_t dry_run,
                                       int32_t timeout_ms,
                                       uint64_t *records);

/**
 * Pauses a consumer group for `time_ms`, or with -1 until `quorate_group_resume`. Running jobs
 * finish, the brokers give out no further ones, and no attempt is used. Waits for the cluster.
 * `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
 * any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or
 * the reason why no broker answered. The call can be repeated.
 *
 * Preconditions:
 * `group` is NULL or NUL-terminated.
 */
quorate_status_t quorate_group_pause(struct quorate_client_t *client,
                                     const char *group,
                                     int64_t time_ms,
                                     int32_t timeout_ms);

/**
 * Ends the pause of a consumer group. Waits for the cluster. `client.request_timeout_ms` limits
 * each request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or
 * the reason why no broker answered. The call can be repeated.
 *
 * Preconditions:
 * `group` is NULL or NUL-terminated.
 */
quorate_status_t quorate_group_resume(struct quorate_client_t *client,
                                      const char *group,
                                      int32_t timeout_ms);

/**
 * Deletes a consumer group and its positions. Its members stop with an error. Waits for the
 * cluster. `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call
 * it from any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker
 * answered. If `quorate_last_error_outcome()` is `QUORATE_OUTCOME_UNKNOWN`, the group may have
 * been deleted; `quorate_group_list` shows whether it exists.
 *
 * Preconditions:
 * `group` is NULL or NUL-terminated.
 */
quorate_status_t quorate_group_delete(struct quorate_client_t *client,
                                      const char *group,
                                      int32_t timeout_ms);

/**
 * Returns a page of the unfinished records of a consumer group in `*json`, oldest first, in the
 * format of `quorate group jobs --json`. Free it with `quorate_string_free`. `states` selects from
 * "running,retrying,delayed,parked", and `after` is the field `next` of the previous page. These
 * two and `topic` may be NULL. A `limit` of 0 selects 100. If the result lacks some partitions,
 * its field `incomplete` says why. Waits for the brokers. `client.request_timeout_ms` limits each
 * request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
 * `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
 *
 * Preconditions:
 * The texts are NULL or NUL-terminated. `json` is NULL or points to memory for a string.
 */
quorate_status_t quorate_group_jobs(struct quorate_client_t *client,
                                    const char *group,
                                    const char *topic,
                                    const char *states,
                                    const char *after,
                                    size_t limit,
                                    int32_t timeout_ms,
                                    char **json);

/**
 * Makes an unfinished record of a consumer group, such as "jobs/0@17", due now. A running record
 * is taken from its member, whose handler is not interrupted. If `json` is not NULL, it receives
 * an object whose field `was` is the earlier state. Free it with `quorate_string_free`. Waits for
 * the brokers. `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`.
 * Call it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_PRECONDITION_FAILED`: the record is done or not stored;
 * `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_LEADER_UNKNOWN`,
 * `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
 *
 * Preconditions:
 * `group` and `record` are NULL or NUL-terminated. `json` is NULL or points to memory for a
 * string.
 */
quorate_status_t quorate_group_retry_job(struct quorate_client_t *client,
                                         const char *group,
                                         const char *record,
                                         int32_t timeout_ms,
                                         char **json);

/**
 * Marks an unfinished record of a consumer group as done, so that it gets no further attempt. The
 * arguments and the result are those of `quorate_group_retry_job`. Waits for the brokers.
 * `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
 * any thread, but not from a callback.
 *
 * Errors: those of `quorate_group_retry_job`.
 *
 * Preconditions:
 * `group` and `record` are NULL or NUL-terminated. `json` is NULL or points to memory for a
 * string.
 */
quorate_status_t quorate_group_finish_job(struct quorate_client_t *client,
                                          const char *group,
                                          const char *record,
                                          int32_t timeout_ms,
                                          char **json);

/**
 * Moves a consumer group to another position: "earliest", "latest", "offset:N", "time:T" or
 * "last:N". Its members may be connected; they continue there at once. If `topic` is NULL, the
 * positions in all topics that the group has consumed are moved. If `dry_run` is not 0, nothing is
 * changed. If `json` is not NULL, it receives the old and new positions, in the format of `quorate
 * group reset --json`, to be freed with `quorate_string_free`. All records before the position
 * count as done, also parked and delayed ones; the JSON counts them. Waits for the brokers.
 * `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
 * any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
 * `QUORATE_E_INVALID_ARGUMENT`: `start` is not a position; `QUORATE_E_OFFSET_OUT_OF_RANGE`,
 * `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered. Some positions may have been
 * moved; the call can be repeated.
 *
 * Preconditions:
 * `group`, `topic` and `start` are NULL or NUL-terminated. `json` is NULL or points to memory for
 * a string.
 */
quorate_status_t quorate_group_reset(struct quorate_client_t *client,
                                     const char *group,
                                     const char *topic,
                                     const char *start,
                                     int32_t dry_run,
                                     int32_t timeout_ms,
                                     char **json);

/**
 * Like `quorate_group_reset`, for one partition of `topic`. `partition` -1: all partitions. Free
 * `*json` with `quorate_string_free`. Waits for the brokers. `client.request_timeout_ms` limits
 * each request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
 * `QUORATE_E_INVALID_ARGUMENT`: `start` is not a position; `QUORATE_E_OFFSET_OUT_OF_RANGE`,
 * `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered. Some positions may have been
 * moved; the call can be repeated.
 *
 * Preconditions:
 * `group`, `topic` and `start` are NULL or NUL-terminated. `json` is NULL or points to memory for
 * a string.
 */
quorate_status_t quorate_group_reset_partition(struct quorate_client_t *client,
                                               const char *group,
                                               const char *topic,
                                               int64_t partition,
                                               const char *start,
                                               int32_t dry_run,
                                               int32_t timeout_ms,
                                               char **json);

/**
 * Delivers the records from `start` on again. Unlike a reset, it gives up nothing: earlier records
 * stay waiting, delayed or parked. The arguments are those of `quorate_group_reset_partition`.
 * Free `*json` with `quorate_string_free`. Waits for the brokers. `client.request_timeout_ms`
 * limits each request, also with a longer `timeout_ms`. Call it from any thread, but not from a
 * callback.
 *
 * Errors, with `*json` NULL: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
 * `QUORATE_E_INVALID_ARGUMENT`: `start` is not a position; `QUORATE_E_OFFSET_OUT_OF_RANGE`,
 * `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered. Some positions may have been
 * moved; the call can be repeated.
 *
 * Preconditions:
 * `group`, `topic` and `start` are NULL or NUL-terminated. `json` is NULL or points to memory for
 * a string.
 */
quorate_status_t quorate_group_replay(struct quorate_client_t *client,
                                      const char *group,
                                      const char *topic,
                                      int64_t partition,
                                      const char *start,
                                      int32_t dry_run,
                                      int32_t timeout_ms,
                                      char **json);

/**
 * As `quorate_group_aside`, with up to `limit` records (at most 1,024, which 0 selects) after the
 * record `after`, such as "jobs/0@17". If `after` is NULL, from the first. The field `next` of the
 * result is `after` for the next page, or null. Waits for the brokers. `client.request_timeout_ms`
 * limits each request, also with a longer `timeout_ms`. Call it from any thread, but not from a
 * callback.
 *
 * Errors, with `*json` NULL: as for `quorate_group_aside`, and `QUORATE_E_INVALID_ARGUMENT`.
 *
 * Preconditions:
 * `group`, `topic` and `after` are NULL or NUL-terminated. `json` is NULL or points to memory for
 * a string.
 */
quorate_status_t quorate_group_aside_page(struct quorate_client_t *client,
                                          const char *group,
                                          const char *topic,
                                          const char *after,
                                          size_t limit,
                                          int32_t timeout_ms,
                                          char **json);

/**
 * Marks parked records of a consumer group as done. `records` names them, separated by commas:
 * "jobs/0@17,jobs/2@5". If `count` is not NULL, it receives their number. Waits for the brokers.
 * `client.request_timeout_ms` limits each request, also with a longer `timeout_ms`. Call it from
 * any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_PRECONDITION_FAILED`: one of them is not parked, and none was dropped;
 * `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_UNKNOWN_TOPIC`,
 * `QUORATE_E_LEADER_UNKNOWN`, `QUORATE_E_WAIT_TIMEOUT`, or the reason why no broker answered.
 *
 * Preconditions:
 * `group` and `records` are NULL or NUL-terminated. `count` is NULL or points to memory for a
 * number.
 */
quorate_status_t quorate_group_drop(struct quorate_client_t *client,
                                    const char *group,
                                    const char *records,
                                    int32_t timeout_ms,
                                    uint64_t *count);

/**
 * Publishes the dead letters of a consumer group to the topics that they came from, each once.
 * Other groups skip the copies. Subscribers get them, and so do groups of a compacted topic. If
 * `dry_run` is not 0, they are only counted. If `count` is not NULL, it receives their number.
 * Waits for the brokers. `client.request_timeout_ms` limits each request, also with a longer
 * `timeout_ms`. Call it from any thread, but not from a callback.
 *
 * Errors: `QUORATE_E_UNKNOWN_GROUP`, `QUORATE_E_INVALID_ARGUMENT`: the group has no dead-letter
 * topic; `QUORATE_E_WAIT_TIMEOUT`, or the reason why a letter was not read or published. Some
 * letters may have been moved; the call can be repeated.
 *
 * Preconditions:
 * `group` is NULL or NUL-terminated. `count` is NULL or points to memory for a number.
 */
quorate_status_t quorate_group_redrive_dead_letters(struct quorate_client_t *client,
                                                    const char *group,
                                                    int32_t dry_run,
                                                    int32_t timeout_ms,
                                                    uint64_t *count);

/**
 * Frees a string that this library returned. Does nothing if `text` is NULL, was freed before or
 * is another string.
 * Does not block. Call it from any thread.
 */
void quorate_string_free(char *text);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#endif  /* QUORATE_H */
