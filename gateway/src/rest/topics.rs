//! Lists, describes, creates, changes and deletes topics.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use quorate::{CreateTopic, ErrorCode, TopicDescription, TopicSettings};
use quorate_json::{AlteredView, CreatedView, KeyPartitionView, TopicDetailsView, TopicsView};
use quorate_protocol::{partition_of_key, rpc};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::message::decode;
use crate::request::parameters::{QueryParameters, TopicPath};
use crate::request::settings::TopicSettingsBody;
use crate::routes::{Guard, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .get("/v1/topics", Guard::request(rpc::LIST_TOPICS), list)
        .get(
            "/v1/topics/{name}",
            Guard::request(rpc::DESCRIBE_TOPIC),
            describe,
        )
        .get(
            "/v1/topics/{name}/partition",
            Guard::request(rpc::DESCRIBE_TOPIC),
            partition,
        )
        .put(
            "/v1/topics/{name}",
            Guard::request(rpc::CREATE_TOPIC),
            create,
        )
        .patch("/v1/topics/{name}", Guard::request(rpc::ALTER_TOPIC), alter)
        .with_dry_run_query()
        .delete(
            "/v1/topics/{name}",
            Guard::request(rpc::DELETE_TOPIC),
            remove,
        )
}

/// Lists all topics.
///
/// * status 200: The topics, sorted by name.
async fn list(State(app): State<App>, caller: Caller) -> Result<Json<TopicsView>, Problem> {
    let topics = app.visible_topics(&caller).await?;
    Ok(Json(TopicsView::from(topics.as_slice())))
}

/// Describes a topic and its partitions.
///
/// * status 200: The topic.
async fn describe(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
) -> Result<Json<TopicDetailsView>, Problem> {
    let details = app.admin_for(&caller).topic_details(&topic).await?;
    Ok(Json(TopicDetailsView::from(details)))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct KeyParameters {
    /// The key, if it is UTF-8.
    key: Option<String>,
    /// Any key, in base64.
    key_base64: Option<String>,
}

/// Returns the partition to which messages with a key are published.
///
/// * status 200: The partition.
async fn partition(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
    QueryParameters(parameters): QueryParameters<KeyParameters>,
) -> Result<Json<KeyPartitionView>, Problem> {
    let key = match (parameters.key, parameters.key_base64) {
        (None, Some(encoded)) => decode(&encoded).map_err(Problem::invalid)?,
        // The parser of the query replaces other bytes than UTF-8, which gives another key.
        (Some(key), None) if !key.contains(char::REPLACEMENT_CHARACTER) => key.into(),
        _ => {
            return Err(Problem::invalid(
                "give either `key` as UTF-8, or `key_base64`",
            ));
        }
    };
    let found = app.admin_for(&caller).topic(&topic).await?;
    let partition = partition_of_key(&key, found.summary.partitions);
    Ok(Json(KeyPartitionView { topic, partition }))
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Deleted {
    topic: String,
    deleted: bool,
}

/// Deletes a topic and its records.
///
/// * status 200: The topic was deleted.
async fn remove(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
) -> Result<Json<Deleted>, Problem> {
    app.admin_for(&caller).delete_topic(&topic).await?;
    let deleted = true;
    Ok(Json(Deleted { topic, deleted }))
}

/// Creates a topic. Repeating the request has no effect.
///
/// If the topic exists with other settings, the status is 409.
///
/// * status 201: The topic was created.
/// * status 200: The topic already existed with these settings.
async fn create(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
    body: JsonBody<TopicSettingsBody>,
) -> Result<(StatusCode, Json<CreatedView>), Problem> {
    let (TopicSettingsBody(settings), _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
    let has_replicas = settings.contains_key("replicas");
    let mut wanted = app.admin_for(&caller).create_topic(&topic);
    for (name, value) in settings {
        wanted = wanted.set(&format!("topic.{name}"), &value);
    }
    match wanted.clone().await {
        Ok(created) => {
            let view = CreatedView::from(&created);
            Ok((StatusCode::CREATED, Json(view)))
        }
        Err(error) if error.code() == ErrorCode::ALREADY_EXISTS => {
            // The caller gets only settings that it has named itself.
            let found = app.unrestricted_client().admin().topic(&topic).await?;
            if !is_same(&wanted, has_replicas, &found) {
                return Err(error.into());
            }
            Ok((StatusCode::OK, Json(CreatedView::existing(&found))))
        }
        Err(error) => Err(error.into()),
    }
}

/// Unknown parameters are ignored, because existing clients may send them.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct ChangeQuery {
    /// Only report the effects of the change. Gateways before version 0.4 ignore this, and make the
    /// change.
    dry_run: Option<bool>,
}

/// Changes settings, partitions or replicas of a topic. Settings that the body omits are unchanged.
///
/// * status 200: The topic after the change.
async fn alter(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
    QueryParameters(query): QueryParameters<ChangeQuery>,
    body: JsonBody<TopicSettingsBody>,
) -> Result<Json<AlteredView>, Problem> {
    let (TopicSettingsBody(settings), _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
    let mut wanted = app.admin_for(&caller).alter_topic(&topic);
    for (name, value) in settings {
        wanted = wanted.set(&name, &value);
    }
    if query.dry_run.unwrap_or_default() {
        wanted = wanted.dry_run();
    }
    Ok(Json(AlteredView::from(&wanted.await?)))
}

/// Compares the number of replicas only if the request names one: its default depends on how many
/// brokers there were when the topic was created. The default cap on message ids depends on the
/// feature level at that time.
fn is_same(wanted: &CreateTopic, has_replicas: bool, found: &TopicDescription) -> bool {
    let summary = &found.summary;
    let (partitions, replicas) = wanted.shape();
    let mut settings = wanted.settings();
    if (settings.dedup_ids_max, summary.settings.dedup_ids_max)
        == (TopicSettings::NO_DEDUP_CAP, TopicSettings::LEGACY_DEDUP_CAP)
    {
        settings.dedup_ids_max = summary.settings.dedup_ids_max;
    }
    partitions == summary.partitions
        && (!has_replicas || replicas == summary.replicas)
        && settings == summary.settings
}
