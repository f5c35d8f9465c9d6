//! Endpoints that answer each request with one response.

mod cluster;
mod compatibility;
mod etag;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod group_effects;
mod group_moves;
mod group_pause;
mod groups;
mod health;
mod ingest;
mod jobs;
mod keys;
mod openapi;
mod publish;
mod quotas;
mod read;
mod search;
mod topics;
mod work;
mod work_stream;

use crate::routes::Routes;

/// The paths of this module.
pub(crate) fn routes() -> Routes {
    compatibility::routes()
        .merge(health::routes())
        .merge(cluster::routes())
        .merge(topics::routes())
        .merge(groups::routes())
        .merge(group_effects::routes())
        .merge(group_moves::routes())
        .merge(group_pause::routes())
        .merge(jobs::routes())
        .merge(ingest::routes())
        .merge(keys::routes())
        .merge(work::routes())
        .merge(quotas::routes())
        .merge(read::routes())
        .merge(openapi::routes())
}
