//! Live events of topics over WebSocket and as server-sent events.

mod close_reason;
mod event_stream;
mod frame;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod joined_groups;
mod large_message;
mod message_assembler;
mod message_id;
mod pattern_subscribers;
mod pending_requests;
pub(crate) mod reply_writer;
pub(crate) mod request;
mod sent_record;
mod session;
mod socket_stream;
mod socket_timer;
mod socket_worker;
mod subscribe;
mod subscribers;
mod unsent_jobs;
mod upgrade;
mod worker_window;

use crate::routes::{Guard, Routes};

pub(crate) use crate::live::event_stream::events;

/// The paths of this module.
pub(crate) fn routes() -> Routes {
    Routes::default()
        .get("/ws", Guard::Authenticated, upgrade::socket)
        .get("/v1/ws", Guard::Authenticated, upgrade::socket)
}
