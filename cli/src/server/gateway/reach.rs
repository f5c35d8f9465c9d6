//! Finds the brokers that run, but that the gateway cannot reach at their addresses for clients.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::join_all;
use quorate::admin::BrokerState;
use quorate::{BrokerId, Client};
use quorate_broker::metadata::Topology;
use tokio::sync::watch;

/// The pause between two rounds. A round in which no broker is due sends nothing.
const ROUND: Duration = Duration::from_secs(3);
/// A broker that was reached is tried again after this many rounds, which is five minutes. No
/// connection is kept meanwhile: a broker that stops would wait for those of dead gateways.
const ROUNDS_TRUSTED: u32 = 100;
/// Fewer failures in a row may come from a broker that is just starting or stopping.
const FAILURES_MIN: u32 = 3;

/// What is known about the address of another broker.
#[derive(Debug, Default)]
struct Attempts {
    address: String,
    rounds_left: u32,
    failures: u32,
    cause: String,
}

/// The attempts to reach each of the other brokers.
#[derive(Debug, Default)]
struct OtherBrokers(BTreeMap<BrokerId, Attempts>);

impl OtherBrokers {
    /// Begins a round with the current addresses, and returns the brokers to try.
    fn begin_round(&mut self, addresses: BTreeMap<BrokerId, String>) -> Vec<BrokerId> {
        self.0
            .retain(|id, known| addresses.get(id) == Some(&known.address));
        let mut due = Vec::new();
        for (id, address) in addresses {
            let known = self.0.entry(id).or_default();
            known.address = address;
            known.rounds_left = known.rounds_left.saturating_sub(1);
            due.extend((known.rounds_left == 0).then_some(id));
        }
        due
    }

    fn note(&mut self, id: BrokerId, reached: Result<(), String>) {
        let known = self.0.entry(id).or_default();
        match reached {
            Ok(()) => {
                known.rounds_left = ROUNDS_TRUSTED;
                known.failures = 0;
            }
            Err(cause) => {
                known.cause = cause;
                known.failures = known.failures.saturating_add(1);
            }
        }
    }

    fn alarm(&self) -> Option<String> {
        let all = self.0.iter();
        let failing: Vec<_> = all
            .filter(|(_, known)| known.failures >= FAILURES_MIN)
            .collect();
        let cause = &failing.first()?.1.cause;
        let ids: Vec<_> = failing.iter().map(|(id, _)| id.to_string()).collect();
        Some(format!(
            "its gateway cannot reach broker {} at listeners.advertise_client, so HTTP requests \
             for partitions led there fail: {cause}",
            ids.join(", ")
        ))
    }

    async fn try_due(
        &mut self,
        client: &Client,
        own: BrokerId,
        due: &[BrokerId],
    ) -> quorate::Result<()> {
        let status = client.admin().cluster_status_at(own).await?;
        let is_up = |id: &BrokerId| {
            let mut brokers = status.brokers.iter();
            brokers.any(|broker| broker.id == *id && broker.state == BrokerState::Up)
        };
        let (up, others): (Vec<_>, Vec<_>) = due.iter().copied().partition(is_up);
        // The status shows that these do not serve clients.
        self.0.retain(|id, _| !others.contains(id));
        // The answer tells the client the current addresses.
        client.ping().await?;
        // Each connection is closed at once, before a request of the gateway can take it.
        let attempts = up.iter().map(|id| client.connect_to(*id).map_ok(drop));
        for (id, reached) in up.iter().zip(join_all(attempts).await) {
            self.note(*id, reached.map_err(|error| error.to_string()));
        }
        Ok(())
    }
}

/// Keeps the alarm current. `client` is that of the gateway in the broker `own`.
pub(super) async fn watch(
    client: &Client,
    own: BrokerId,
    topology: watch::Receiver<Arc<Topology>>,
    set_alarm: impl Fn(Option<String>),
) -> Infallible {
    let mut others = OtherBrokers::default();
    loop {
        tokio::time::sleep(ROUND).await;
        let topology = Arc::clone(&topology.borrow());
        let brokers = topology.brokers().iter().filter(|(id, _)| **id != own);
        let addresses = brokers.map(|(id, broker)| (*id, broker.client_address.clone()));
        let due = others.begin_round(addresses.collect());
        if !due.is_empty()
            && let Err(error) = Box::pin(others.try_due(client, own, &due)).await
        {
            tracing::debug!(%error, "the gateway cannot check its way to other brokers; will retry");
        }
        set_alarm(others.alarm());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: BrokerId = BrokerId::new(2);

    fn is_due(others: &mut OtherBrokers, address: &str) -> bool {
        others.begin_round([(OTHER, address.to_owned())].into()) == [OTHER]
    }

    #[test]
    fn third_failure_in_a_row_raises_the_alarm() {
        let mut others = OtherBrokers::default();
        for _ in 0..FAILURES_MIN {
            assert!(is_due(&mut others, "a:1") && others.alarm().is_none());
            others.note(OTHER, Err("no answer".to_owned()));
        }
        assert!(others.alarm().unwrap().ends_with("no answer"));
        others.note(OTHER, Ok(()));
        assert_eq!(others.alarm(), None);
    }

    #[test]
    fn broker_is_tried_again_later_or_at_a_new_address() {
        let mut others = OtherBrokers::default();
        assert!(is_due(&mut others, "a:1"));
        others.note(OTHER, Ok(()));
        assert!((1..ROUNDS_TRUSTED).all(|_| !is_due(&mut others, "a:1")));
        assert!(is_due(&mut others, "a:1"));
        others.note(OTHER, Ok(()));
        assert!(is_due(&mut others, "b:1"));
    }
}
