//! Live events over WebSocket and as server-sent events.

mod ending;
mod events;
mod groups;
mod invalid_input;
mod leader;
mod leases;
mod order;
mod quota;
mod removed;
mod slow_subscriber;
pub(crate) mod socket;
mod subscribe;

use quorate::{Client, ClientBuilder};
use quorate_tests::with_long_timeouts;

use crate::server::TestServer;

/// A native client of the server's broker.
pub(crate) async fn client(server: &TestServer) -> Client {
    client_builder(server).await.unwrap()
}

fn client_builder(server: &TestServer) -> ClientBuilder {
    let admin = &server.files.certificates.admin;
    with_long_timeouts(Client::builder())
        .servers(&server.broker.client_address().to_string())
        .ca_file(&admin.ca_file)
        .cert_file(&admin.cert_file)
        .key_file(admin.key_file.as_ref().unwrap())
}
