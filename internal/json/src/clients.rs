//! The connections of clients.

use quorate::admin::ClientReport;
use serde::Serialize;

/// What the brokers have seen during one second.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClientListView {
    /// The matching connections with the most traffic, in that order. With `waiting`, those with
    /// the longest mean wait.
    clients: Vec<ClientConnectionView>,
    /// How many connections match, including those beyond the limit.
    matching: u64,
    /// The waits of all publishes, whatever the filter is.
    publish_waits: Vec<PublishWaitView>,
    /// The brokers whose connections are missing.
    unanswered: Vec<UnansweredBrokerView>,
}

/// A connection to a broker or its gateway.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct ClientConnectionView {
    broker: u16,
    /// `quic` or `http`.
    transport: String,
    principal: String,
    /// The option `client.client_id`. Brokers do not verify it.
    client_id: String,
    /// The client's library, or its `User-Agent`. Brokers do not verify it.
    version: String,
    address: String,
    age_ms: u64,
    /// `null` for HTTP.
    round_trip_us: Option<u64>,
    /// From the client.
    received_bytes_per_second: u64,
    /// To the client.
    sent_bytes_per_second: u64,
    /// The cause of its longest waits, such as `quota` or `disk`; `null` if none is unusual.
    waits_for: Option<String>,
    /// The mean of those waits, within the measured second.
    mean_wait_us: Option<u64>,
}

/// The waits for one cause on one broker.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct PublishWaitView {
    broker: u16,
    cause: String,
    /// The mean number of batches that were waiting.
    batches: f64,
}

/// A broker that has not listed its connections.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct UnansweredBrokerView {
    broker: u16,
    reason: String,
}

impl From<&ClientReport> for ClientListView {
    fn from(report: &ClientReport) -> Self {
        let clients = report.clients.iter();
        let clients = clients.map(|(broker, client, mean_wait_us)| ClientConnectionView {
            broker: broker.get(),
            transport: client.transport.to_string(),
            principal: client.principal.to_string(),
            client_id: client.client_id.to_string(),
            version: client.version.to_string(),
            address: client.address.to_string(),
            age_ms: client.age_ms,
            round_trip_us: client.round_trip_us,
            received_bytes_per_second: client.received,
            sent_bytes_per_second: client.sent,
            waits_for: client.waits_for.as_ref().map(ToString::to_string),
            mean_wait_us: *mean_wait_us,
        });

        let waits = report.publish_waits.iter();
        let waits = waits.map(|(broker, cause, time)| PublishWaitView {
            broker: broker.get(),
            cause: cause.clone(),
            batches: time.as_secs_f64(),
        });

        let unanswered = report.unanswered.iter();
        let unanswered = unanswered.map(|(broker, error)| UnansweredBrokerView {
            broker: broker.get(),
            reason: error.to_string(),
        });

        Self {
            clients: clients.collect(),
            matching: report.matching,
            publish_waits: waits.collect(),
            unanswered: unanswered.collect(),
        }
    }
}
