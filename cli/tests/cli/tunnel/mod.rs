//! Clients that reach all brokers through the TCP port of a gateway.

mod clients;
mod cluster;
mod forwarder;
mod gateways;
mod relay;
mod target;
