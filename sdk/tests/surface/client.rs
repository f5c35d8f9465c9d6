//! The client and its builder, its state, events and counters.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate::{
    Admin, BrokerId, Client, ClientBuilder, CloseReport, Environment, Error, Event, Events,
    Message, PartitionId, ProducerBuilder, Publish, Read, Result, State, Stats, Subscribe, Term,
};

use crate::{build, has_type, is_copied, is_value, wait};

#[test]
fn client_has_its_released_methods() {
    is_value::<Client>();
    has_type::<fn() -> ClientBuilder>(Client::builder);
    has_type::<fn(&Client, &str) -> ProducerBuilder>(Client::producer);
    has_type::<fn(&Client, &str) -> Subscribe>(Client::subscribe);
    has_type::<fn(&Client, &str) -> Read>(Client::read);
    has_type::<fn(&Client) -> Admin>(Client::admin);
    has_type::<fn(&Client) -> Events>(Client::events);
    has_type::<fn(&Client) -> State>(Client::state);
    has_type::<fn(&Client) -> Stats>(Client::stats);
    let _calls = calls;
}

async fn calls() -> Result<()> {
    has_type::<Client>(wait(Client::connect("")).await?);
    has_type::<Client>(wait(Client::from_env()).await?);
    let client: Client = build(Client::builder()).await?;
    has_type::<Publish>(client.publish("", ""));
    has_type::<Publish>(client.publish("", String::new()));
    has_type::<Publish>(client.publish("", Message::empty()));
    has_type::<CloseReport>(wait(client.close(Duration::ZERO)).await?);
    Ok(())
}

#[test]
fn client_builder_has_its_released_methods() {
    is_value::<ClientBuilder>();
    has_type::<fn(ClientBuilder, &str, &str) -> ClientBuilder>(ClientBuilder::set);
    has_type::<fn(&mut ClientBuilder, &str, &str) -> Result<()>>(ClientBuilder::try_set);
    has_type::<fn(ClientBuilder, &str) -> ClientBuilder>(ClientBuilder::servers);
    has_type::<fn(ClientBuilder, Duration) -> ClientBuilder>(ClientBuilder::connect_timeout);
    has_type::<fn(ClientBuilder, Duration) -> ClientBuilder>(ClientBuilder::request_timeout);
    has_type::<fn(ClientBuilder, usize) -> ClientBuilder>(ClientBuilder::in_flight_bytes_max);
    has_type::<fn(ClientBuilder, Environment) -> ClientBuilder>(ClientBuilder::environment);
    let builder = Client::builder()
        .ca_file("ca.pem")
        .cert_file(PathBuf::from("cert.pem"))
        .key_file(String::from("key.pem"))
        .client_id("till-7")
        .client_id(String::from("till-7"));
    has_type::<ClientBuilder>(builder);
}

#[test]
fn environment_is_built_from_its_fields() {
    is_value::<Environment>();
    let given = Environment::default();
    let environment = Environment {
        sockets: Arc::clone(&given.sockets),
        crypto: Arc::clone(&given.crypto),
        wall: Some(|| 0),
    };
    has_type::<Option<fn() -> u64>>(environment.wall);
}

#[test]
fn client_figures_have_their_released_fields() {
    is_copied::<Stats>();
    is_copied::<CloseReport>();
    is_copied::<State>();
    let stats = Stats::default();
    has_type::<[u64; 10]>([
        stats.messages_sent,
        stats.batches_sent,
        stats.batches_resent,
        stats.messages_acked,
        stats.duplicates,
        stats.messages_failed,
        stats.bytes_sent,
        stats.records_received,
        stats.bytes_received,
        stats.in_flight_bytes,
    ]);
    let report = CloseReport::default();
    has_type::<[u64; 2]>([report.flushed, report.abandoned]);
    has_type::<[State; 4]>([
        State::Connected,
        State::Reconnecting,
        State::Refused,
        State::Closed,
    ]);
}

#[test]
fn events_have_their_released_fields() {
    is_value::<Event>();
    let _calls = read_events;
    let _fields = read_event;
}

async fn read_events(mut events: Events) {
    has_type::<Option<Event>>(events.next().await);
    let stream: Box<dyn futures_core::Stream<Item = Event> + Send + Unpin> = Box::new(events);
    has_type::<&dyn std::fmt::Debug>(&stream.size_hint());
}

fn read_event(event: Event) {
    type Place = (Arc<str>, PartitionId);
    match event {
        Event::Connected { address, broker } => has_type::<(Arc<str>, BrokerId)>((address, broker)),
        Event::Disconnected { address, error } => has_type::<(Arc<str>, Error)>((address, error)),
        Event::Reconnecting { attempt, error } => has_type::<(u32, Error)>((attempt, error)),
        Event::LeaderChanged {
            topic,
            partition,
            broker,
            term,
        } => has_type::<(Place, BrokerId, Term)>(((topic, partition), broker, term)),
        Event::DeliveryFailed {
            topic,
            partition,
            messages,
            error,
        } => has_type::<(Place, u64, Error)>(((topic, partition), messages, error)),
        Event::Throttled {
            topic,
            partition,
            error,
        }
        | Event::Unavailable {
            topic,
            partition,
            error,
        } => has_type::<(Place, Error)>(((topic, partition), error)),
        Event::Lagging {
            topic,
            partition,
            lag,
        } => has_type::<(Place, u64)>(((topic, partition), lag)),
        Event::CertificateExpiring { address } | Event::Draining { address } => {
            has_type::<Arc<str>>(address);
        }
        Event::Closed => {}
        _ => {}
    }
}

#[test]
fn client_variables_are_recognized() {
    has_type::<fn(&str) -> Option<String>>(quorate::option_of_variable);
}
