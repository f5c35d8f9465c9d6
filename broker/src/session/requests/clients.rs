//! Lists the connections of clients.

use std::cmp::Reverse;
use std::net::SocketAddr;

use quorate_net::clients::{ClientNames, MeasuredClient, MeasuredClients};
use quorate_protocol::internal::micros;
use quorate_protocol::{Bounded, ClientList, ClientMeanWaits, ListClients, ListedClient, Text};

use crate::session::requests::running::Running;

pub(super) async fn list(at: &Running<'_>, wanted: &ListClients) -> ClientList {
    let (list, waits) = select(&at.session.service().clients().measure().await, wanted);
    at.fields.lock().mean_waits = Some(waits);
    list
}

fn select(measured: &MeasuredClients, wanted: &ListClients) -> (ClientList, ClientMeanWaits) {
    let filter = wanted.filter.as_str().to_ascii_lowercase();
    let mut matching: Vec<_> = measured
        .clients
        .iter()
        .filter(|client| !wanted.waiting || client.waits_for.is_some())
        .filter(|client| has_text(&client.names, &filter))
        .map(|client| {
            (
                listed(client),
                client.waits_for.map(|(_, mean)| micros(mean)),
            )
        })
        .collect();
    matching.sort_by_key(|(client, mean_us)| Reverse(client.rank(*mean_us, wanted)));

    let count = u32::try_from(matching.len()).unwrap_or(u32::MAX);
    matching.truncate(wanted.limit.into());
    let mean_us = Bounded::clipped(matching.iter().map(|(_, mean_us)| *mean_us));

    let waits = measured.publish_waits.iter();
    let list = ClientList {
        matching: count,
        clients: Bounded::clipped(matching.into_iter().map(|(client, _)| client)),
        publish_waits: Bounded::clipped(
            waits.map(|(cause, time)| (Text::clipped(cause.name()), micros(*time))),
        ),
    };
    (list, ClientMeanWaits { mean_us })
}

fn has_text(names: &ClientNames, lower_case: &str) -> bool {
    let texts = [
        &names.principal,
        &names.client_id,
        &names.version,
        &address(names),
    ];
    texts
        .iter()
        .any(|text| text.to_ascii_lowercase().contains(lower_case))
}

fn address(names: &ClientNames) -> String {
    SocketAddr::new(names.address.ip().to_canonical(), names.address.port()).to_string()
}

/// Escapes what a terminal would execute or hide, and leaves punctuation as it is.
fn plain_text(text: &str) -> String {
    let mut plain = String::new();
    for character in text.chars() {
        if character.is_ascii_graphic() {
            plain.push(character);
        } else {
            plain.extend(character.escape_debug());
        }
    }
    plain
}

fn listed(client: &MeasuredClient) -> ListedClient {
    let names = &client.names;
    ListedClient {
        transport: Text::clipped(names.transport),
        principal: Text::clipped(&names.principal),
        client_id: Text::clipped(&plain_text(&names.client_id)),
        version: Text::clipped(&plain_text(&names.version)),
        address: Text::clipped(&address(names)),
        age_ms: micros(client.age) / 1_000,
        round_trip_us: client.rates.round_trip.map(micros),
        received: client.rates.received,
        sent: client.rates.sent,
        waits_for: client
            .waits_for
            .map(|(cause, _)| Text::clipped(cause.name())),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_net::clients::ClientTraffic;
    use quorate_net::waits::WaitCause;
    use quorate_protocol::{Body, LISTED_CLIENTS_MAX};

    use super::*;

    const CLIENTS: u32 = 10_000;
    const WAITING: u64 = 7;
    /// Waits too, but for a shorter time.
    const BUSY: u64 = 900;

    /// Clients with the longest names, of which each sends as many bytes as its number.
    fn list_of_a_fleet(filter: &str, waiting: bool) -> ClientList {
        let client = |number: u64| MeasuredClient {
            names: ClientNames {
                transport: "quic",
                principal: "p".repeat(200),
                client_id: format!("Till-{number}-{}", "i".repeat(200)),
                version: format!("{} Ann's/{number}.", "v".repeat(200)),
                address: ([0xffff; 8], u16::MAX).into(),
            },
            age: Duration::from_secs(1 << 30),
            rates: ClientTraffic {
                received: number,
                ..ClientTraffic::default()
            },
            waits_for: [WAITING, BUSY]
                .contains(&number)
                .then(|| (WaitCause::Quota, Duration::from_micros(1_000_000 / number))),
        };
        let measured = MeasuredClients {
            clients: (1..=CLIENTS.into()).map(client).collect(),
            publish_waits: Vec::new(),
        };
        let wanted = ListClients {
            filter: Text::clipped(filter),
            waiting,
            limit: LISTED_CLIENTS_MAX + 1,
        };
        select(&measured, &wanted).0
    }

    #[test]
    fn list_of_a_fleet_is_bounded_and_has_the_busiest() {
        let list = list_of_a_fleet("", false);

        assert_eq!(list.matching, CLIENTS);
        assert_eq!(list.clients.len(), usize::from(LISTED_CLIENTS_MAX));
        assert_eq!(list.clients[0].received, u64::from(CLIENTS));
        assert!(list.to_bytes().len() < 512 << 10);
    }

    #[test]
    fn only_invisible_characters_are_escaped() {
        assert_eq!(plain_text("Ann's café\n\u{202e}"), r"Ann's café\n\u{202e}");
    }

    #[test]
    fn filters_find_a_quiet_client_of_a_fleet() {
        for (filter, waiting, matching) in
            [("tILL-7-", false, 1), ("ann's/7.", false, 1), ("", true, 2)]
        {
            let list = list_of_a_fleet(filter, waiting);
            assert_eq!(
                (list.matching, list.clients[0].received),
                (matching, WAITING)
            );
        }
    }
}
