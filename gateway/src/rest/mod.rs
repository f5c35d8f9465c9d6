//! Endpoints that answer each request with one response.

mod body;
mod cluster;
mod compatibility;
mod etag;
mod groups;
mod health;
mod keys;
mod message;
mod openapi;
mod page_slots;
mod parameters;
mod publish;
mod read;
mod read_range;
mod settings;
mod topics;
mod work;
mod work_stream;

use crate::routes::Routes;

pub(crate) use crate::rest::body::BodyBudget;
pub(crate) use crate::rest::message::RecordHeaders;
pub(crate) use crate::rest::message::with_ttl;
pub(crate) use crate::rest::page_slots::PageSlots;
pub(crate) use crate::rest::parameters::QueryParameters;
pub(crate) use crate::rest::read_range::ReadRange;

/// The paths of this module.
pub(crate) fn routes() -> Routes {
    compatibility::routes()
        .merge(health::routes())
        .merge(cluster::routes())
        .merge(topics::routes())
        .merge(groups::routes())
        .merge(keys::routes())
        .merge(work::routes())
        .merge(read::routes())
        .merge(openapi::routes())
}
