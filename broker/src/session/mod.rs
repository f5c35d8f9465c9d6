//! Client connections, from the Hello to the last stream.
//!
//! `hello` turns a connection into a session, and `dispatch` hands each of its streams to
//! `control`, `produce`, `copy` or `consume`. `connection` is the state of one session, and
//! `service` the state that all sessions share.
//!
//! This module does not know how records are stored or how frames are transported. The only records
//! in its memory are batches that wait for their turn and pages that are being sent, and each has
//! a permit of the account of memory.

mod connection;
mod consume;
mod control;
mod copy;
mod dispatch;
mod hello;
mod produce;
mod requests;
mod service;
mod stream;

pub use crate::session::service::diagnostics::{DebugFuture, Diagnostics};
pub use crate::session::service::{Service, ServiceParts};
