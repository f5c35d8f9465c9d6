//! Live events of topics over WebSocket and as server-sent events.
//!
//! All followers of a topic share one subscription, and each record is encoded as JSON once.

mod close_reason;
mod event_format;
mod event_id;
mod event_stream;
mod feed;
mod feeds;
mod follower;
mod frame;
mod history;
mod joined_groups;
mod message_assembler;
mod message_id;
mod notifier;
mod ordered_reader;
mod pattern_subscribers;
mod pending_requests;
mod positions;
mod reply_writer;
mod request;
mod ring;
mod session;
mod socket_stream;
mod socket_timer;
mod subscribers;
mod upgrade;

use crate::routes::Guard;
use crate::routes::Routes;

pub(crate) use crate::live::event_stream::SseChunks;
pub(crate) use crate::live::event_stream::event_stream;
pub(crate) use crate::live::event_stream::events;
pub(crate) use crate::live::event_stream::report_failure;
pub(crate) use crate::live::event_stream::send_failure;
pub(crate) use crate::live::event_stream::wants_events;
pub(crate) use crate::live::event_stream::write_failure;
pub(crate) use crate::live::event_stream::write_sse_event;
pub(crate) use crate::live::feeds::TopicFeeds;

/// The paths of this module.
pub(crate) fn routes() -> Routes {
    Routes::default()
        .get("/ws", Guard::Authenticated, upgrade::socket)
        .get("/v1/ws", Guard::Authenticated, upgrade::socket)
}
