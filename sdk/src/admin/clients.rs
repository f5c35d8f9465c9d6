//! The connections of clients to all brokers.

use std::cmp::Reverse;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_net::clients::MEASURED_TIME;
use quorate_protocol::{
    BrokerId, ClientList, ClientMeanWaits, LISTED_CLIENTS_MAX, ListClients, ListedClient, Text, rpc,
};

use crate::admin::{Admin, malformed};
use crate::error::{Error, Result};

/// Which connections to list.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct ClientQuery {
    /// A part of their principal, client id, version or address.
    pub filter: String,
    /// Only those that wait.
    pub waiting: bool,
    /// The most to list.
    pub limit: u16,
}

impl ClientQuery {
    /// The usual `limit`.
    pub const LIMIT_DEFAULT: u16 = 100;
    /// The highest `limit`.
    pub const LIMIT_MAX: u16 = LISTED_CLIENTS_MAX;

    fn request(&self) -> Result<ListClients> {
        if !(1..=Self::LIMIT_MAX).contains(&self.limit) {
            let message = format!("the limit must be 1 to {}", Self::LIMIT_MAX);
            return Err(Error::invalid(message).with_help("a filter finds the other connections"));
        }

        let filter = Text::try_from(self.filter.as_str());
        Ok(ListClients {
            filter: filter.map_err(|error| Error::invalid(format!("the filter: {error}")))?,
            waiting: self.waiting,
            limit: self.limit,
        })
    }
}

/// What the brokers have seen during one second.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct ClientReport {
    /// The first matching connections, each with its mean wait in microseconds, if its broker has
    /// one.
    pub clients: Vec<(BrokerId, ListedClient, Option<u64>)>,
    /// How many connections match.
    pub matching: u64,
    /// For each broker and cause, the time per second that publishes have waited.
    pub publish_waits: Vec<(BrokerId, String, Duration)>,
    /// The brokers whose connections are missing.
    pub unanswered: Vec<(BrokerId, Error)>,
}

impl Admin {
    /// Lets all brokers watch their connections for a second.
    ///
    /// If this future is dropped, the requests are cancelled.
    ///
    /// # Errors
    /// The query is invalid, no broker answers, or this client is not authorized.
    #[doc(hidden)]
    pub async fn clients(&self, query: &ClientQuery) -> Result<ClientReport> {
        let request = &query.request()?;
        let core = &self.handle.core;
        let limit = core.options.client.request_timeout + MEASURED_TIME;

        let brokers = core.current_brokers().await?;
        let ask = |id| self.ask_broker_with_fields(limit, id, rpc::LIST_CLIENTS, request);
        let ids: Vec<_> = brokers.iter().map(|broker| broker.id).collect();
        let answers = join_all(ids.clone().into_iter().map(ask)).await;

        let mut report = ClientReport::default();
        for (broker, answer) in ids.into_iter().zip(answers) {
            match answer {
                Ok((list, fields)) => report.add(broker, list, fields.get().map_err(malformed)?),
                Err(error) => report.unanswered.push((broker, error)),
            }
        }
        if report.unanswered.len() == brokers.len() {
            // A refusal says more than the silence of a broker that is down.
            let errors = report.unanswered.into_iter().map(|(_, error)| error);
            let error = errors.min_by_key(Error::is_retryable);
            return Err(error.unwrap_or_else(|| core.pool.no_answer()));
        }

        let clients = &mut report.clients;
        clients.sort_by_key(|(_, client, mean_us)| Reverse(client.rank(*mean_us, request)));
        clients.truncate(query.limit.into());
        Ok(report)
    }
}

impl ClientReport {
    fn add(&mut self, broker: BrokerId, list: ClientList, waits: Option<ClientMeanWaits>) {
        let mut means = waits.into_iter().flat_map(|waits| waits.mean_us.into_vec());

        self.matching += u64::from(list.matching);
        for client in list.clients.into_vec() {
            self.clients.push((broker, client, means.next().flatten()));
        }
        for (cause, micros) in list.publish_waits.into_vec() {
            let time = Duration::from_micros(micros);
            self.publish_waits.push((broker, cause.into_string(), time));
        }
    }
}
