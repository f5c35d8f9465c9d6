//! Connections to the other brokers: identity checks, message lanes, requests, failure detection.
//!
//! A broker sends its messages and requests on the connection that it dialled, with one ordered
//! stream per lane. Every queue is bounded, and a slow peer does not delay another one. This module
//! knows neither Raft nor topics: it delivers messages to the [`MessageReceiver`] of their channel.
//!
//! Brokers send each other a packet at least every 3 s, give a connection attempt 2 s, and reset a
//! stream that is not read for 10 s. The largest broker heartbeat has 983 kB, and its frame may
//! have 1 MiB (`largest_broker_heartbeat_fits_its_frame`). The protocol's lists of brokers have 64
//! entries, which limits the size of a cluster.

mod accept;
mod addresses;
mod connection;
mod control;
mod dial;
mod fault;
mod greeting;
mod handle;
mod hub;
mod interface;
mod lanes;
mod monitor;
mod own_stall;
mod peer;
mod process_history;
mod queue;
mod samples;
mod serve;
mod settings;
mod snapshot_slot;
mod snapshots;
mod starts;
mod states;

pub use crate::peers::handle::Peers;
pub use crate::peers::interface::{
    BoxFuture, Channel, HeartbeatFrame, Lane, MessageReceiver, PeerError, RequestHandler,
    SnapshotServer,
};
pub use crate::peers::settings::{Config, Environment, Member, Timings};
pub use crate::peers::states::{PeerState, PeerStates, Reach};
