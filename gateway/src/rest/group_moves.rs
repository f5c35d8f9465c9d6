//! Resets and replays consumer groups.

use axum::Json;
use axum::extract::State;
use quorate::Start;
use quorate::admin::ResetGroup;
use quorate_json::GroupMoveView;
use quorate_protocol::rpc;
use serde::Deserialize;

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::parameters::GroupPath;
use crate::rest::groups::{changing, named};
use crate::routes::{Guard, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .post(
            "/v1/groups/{name}/reset",
            Guard::request(rpc::RESET_GROUP).with_topic_in_body(),
            reset,
        )
        .post(
            "/v1/groups/{name}/replay",
            Guard::request(rpc::REPLAY_GROUP).with_topic_in_body(),
            replay,
        )
}

/// The fields are named like the options of `quorate group reset`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct NewPosition {
    /// Where the group continues: earliest, latest, offset:N, time:T or last:N.
    to: String,
    /// Only this topic. Default: all topics that the group has consumed.
    topic: Option<String>,
    /// Only this partition of the topic.
    partition: Option<u32>,
    /// Only return the positions and counts, change nothing.
    dry_run: Option<bool>,
}

/// Moves a consumer group to another position, and gives up the unfinished work before it.
///
/// * status 200: The positions that were moved, or would be.
async fn reset(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<NewPosition>,
) -> Result<Json<GroupMoveView>, Problem> {
    let (wanted, _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
    let topic = named(wanted.topic.as_deref())?;
    app.authorize(
        &caller,
        rpc::RESET_GROUP.spec.audit_name,
        changing(&group, topic),
    )?;
    let reset = app
        .admin_for(&caller)
        .reset_group(&group, reset_position(&wanted.to)?);
    respond(
        &group,
        restrict(reset, topic, wanted.partition),
        wanted.dry_run,
    )
    .await
}

/// The fields are named like the options of `quorate group replay`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct ReplayRequest {
    /// The first record to repeat: earliest, offset:N, time:T or last:N.
    from: String,
    /// Only this topic. Default: all topics that the group has consumed.
    topic: Option<String>,
    /// Only this partition of the topic.
    partition: Option<u32>,
    /// Only return the positions and counts, change nothing.
    dry_run: Option<bool>,
}

/// Delivers the records from a position on again, and keeps all unfinished work of the group.
///
/// * status 200: The positions that were moved, or would be.
async fn replay(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<ReplayRequest>,
) -> Result<Json<GroupMoveView>, Problem> {
    let (wanted, _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
    let topic = named(wanted.topic.as_deref())?;
    app.authorize(
        &caller,
        rpc::REPLAY_GROUP.spec.audit_name,
        changing(&group, topic),
    )?;
    let from = wanted
        .from
        .parse()
        .map_err(|problem| Problem::invalid(format!("`from`: {problem}")))?;
    let replay = app.admin_for(&caller).replay_group(&group, from);
    respond(
        &group,
        restrict(replay, topic, wanted.partition),
        wanted.dry_run,
    )
    .await
}

/// A reset gives up the work before its position, so a time needs its unit.
pub(super) fn reset_position(to: &str) -> Result<Start, Problem> {
    Start::parse_with_unit(to).map_err(|problem| Problem::invalid(format!("`to`: {problem}")))
}

pub(super) fn restrict(
    mut request: ResetGroup,
    topic: Option<&str>,
    partition: Option<u32>,
) -> ResetGroup {
    if let Some(topic) = topic {
        request = request.topic(topic);
    }
    if let Some(partition) = partition {
        request = request.partition(partition);
    }
    request
}

async fn respond(
    group: &str,
    request: ResetGroup,
    dry_run: Option<bool>,
) -> Result<Json<GroupMoveView>, Problem> {
    let dry_run = dry_run.unwrap_or_default();
    let moved = if dry_run { request.dry_run() } else { request }.await?;
    Ok(Json(GroupMoveView::new(group, !dry_run, &moved)))
}
