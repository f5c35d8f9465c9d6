//! Values on which brokers, clients and gateways must agree, although no message carries them.
//! Released programs have them built in.

use std::time::Duration;

/// The batches that one producer may have without an answer in one partition.
///
/// Exactly-once publishing depends on it: a client sends again at most so many batches, a session
/// works on at most so many, and a partition remembers so many of each producer. It therefore
/// recognises every batch that is sent again. Checkpoints with more are refused as damaged.
pub const BATCHES_IN_FLIGHT_MAX: usize = 16;

/// The requests of one connection that a broker runs at the same time. It refuses further ones.
pub const CONNECTION_REQUESTS_MAX: usize = 64;

/// The largest `group.in_flight_max`: the records that a member of a consumer group may have.
pub const MEMBER_RECORDS_MAX: usize = 16_384;

/// How long a browser's login is valid, both in its cookie and in the metadata.
pub const LOGIN_LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// The id of a login begins with this. That of a token or a link has only digits.
pub const LOGIN_ID_PREFIX: &str = "login-";
