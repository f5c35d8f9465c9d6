//! Clients of the HTTP gateway. They share no code with it, and do what its reference tells a
//! program to do.
//!
//! `gateways` connects, `events` and `socket` read the two kinds of streams, and `client` repeats
//! a call at the next gateway. `publishers` and `subscribers` use them on the topic of a round.

pub(crate) mod client;
pub(crate) mod error;
pub(crate) mod events;
pub(crate) mod gateways;
pub(crate) mod publishers;
pub(crate) mod socket;
pub(crate) mod subscribers;
