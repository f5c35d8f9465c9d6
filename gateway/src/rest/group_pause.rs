//! Pauses and resumes a consumer group.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use quorate_json::PauseChangeView;
use quorate_protocol::rpc;
use serde::Deserialize;

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::parameters::GroupPath;
use crate::routes::{Guard, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .post(
            "/v1/groups/{name}/pause",
            Guard::request(rpc::PAUSE_GROUP),
            pause,
        )
        .post(
            "/v1/groups/{name}/resume",
            Guard::request(rpc::RESUME_GROUP),
            resume,
        )
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct PauseRequest {
    /// End the pause after this many milliseconds. Default: when the group is resumed.
    #[cfg_attr(test, schemars(range(min = 1)))]
    for_ms: Option<u64>,
}

/// An empty object.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct ResumeRequest {}

/// Gives the members of a consumer group no further records. Running jobs finish.
///
/// If the group is paused already, this replaces the end of its pause.
///
/// * status 200: The group is paused.
async fn pause(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<PauseRequest>,
) -> Result<Json<PauseChangeView>, Problem> {
    let (wanted, _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
    let time = wanted.for_ms.map(Duration::from_millis);
    app.admin_for(&caller).pause_group(&group, time).await?;
    Ok(Json(PauseChangeView::paused(&group)))
}

/// Ends the pause of a consumer group, if it has one.
///
/// * status 200: The group is not paused.
async fn resume(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<ResumeRequest>,
) -> Result<Json<PauseChangeView>, Problem> {
    let (ResumeRequest {}, _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
    app.admin_for(&caller).resume_group(&group).await?;
    Ok(Json(PauseChangeView::resumed(&group)))
}
