//! Client connections: Hello, control stream, PRODUCE, SUBSCRIBE, READ, GROUP and ADMIN streams, and
//! credit.
//!
//! This module does not know how records are stored or how frames are transported. The only records
//! in its memory are the batch that is being appended and the page that is being sent.

mod access;
mod admin;
mod connection;
mod contact;
mod control;
mod credit;
mod cursor;
mod deadline;
mod diagnostics;
mod dispatch;
mod filter;
mod greet;
mod group;
mod hello;
mod leader_changes;
mod leader_watch;
mod lifetime;
mod log_limits;
mod metrics;
mod newest;
mod open;
mod page;
mod produce;
mod read;
mod requests;
mod service;
mod stream;
mod subscribe;
mod throttling;
mod time_marks;
mod topology_updates;
mod trace;

pub use crate::session::service::Service;
pub use crate::session::service::ServiceParts;
pub use diagnostics::DebugFuture;
pub use diagnostics::Diagnostics;
