//! Clients whose timeouts a busy machine does not reach.
//!
//! The connect timeout keeps its default, because it limits one attempt: only the next one tries a
//! new port or address, so a long one delays failover. Requests repeat these attempts.

use quorate::ClientBuilder;
use quorate_certs::Issued;
use quorate_test::parts;

/// Below the deadline, so that a test that waits for a timeout by mistake is slow but ends.
const LONG_TIMEOUT_MS: &str = "120000";
const TIMEOUTS: [&str; 2] = ["client.request_timeout_ms", "producer.delivery_timeout_ms"];

/// Sets long timeouts for requests and deliveries. Later settings override them.
pub fn with_long_timeouts(builder: ClientBuilder) -> ClientBuilder {
    TIMEOUTS.into_iter().fold(builder, |builder, option| {
        builder.set(option, LONG_TIMEOUT_MS)
    })
}

/// The long timeouts as environment variables. They override a context, and `--set` overrides them.
#[must_use]
pub fn long_timeout_variables() -> [(String, String); 2] {
    TIMEOUTS.map(|option| {
        let name = option.to_uppercase().replace('.', "__");
        (format!("QUORATE_{name}"), LONG_TIMEOUT_MS.to_owned())
    })
}

/// A client with this identity and long timeouts, whose options can be changed before it connects.
pub fn client_builder(identity: &Issued, servers: &str) -> ClientBuilder {
    with_long_timeouts(parts::client_builder(identity, servers))
}

/// These options and the long timeouts as environment variables, for other programs.
#[must_use]
pub fn client_variables(options: [(&str, String); 4]) -> Vec<(String, String)> {
    let variables = parts::client_variables(options).into_iter();
    variables.chain(long_timeout_variables()).collect()
}
