//! Lists, describes, creates, changes and deletes topics.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use quorate::admin::{CreateTopic, TopicSummary};
use quorate::{ErrorCode, Flush, TopicSettings};
use quorate_json::{AlteredView, CreatedView, KeyPartitionView, TopicDetailsView, TopicsView};
use quorate_protocol::{Access, TopicSetting, partition_of_key, rpc};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::parameters::{QueryParameters, TopicPath, bytes_parameter};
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
            Guard::request(rpc::CREATE_TOPIC).admitting_users_of_topic(),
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
    let topics = app.admin_for(&caller).topics().await?;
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
    let KeyParameters { key, key_base64 } = parameters;
    let key = bytes_parameter("key", key.as_deref(), key_base64.as_deref())?
        .ok_or_else(|| Problem::invalid("give either `key` as UTF-8, or `key_base64`"))?;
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
/// If the topic exists with another value of a setting that the body names, the status is 409. A
/// caller that publishes to an existing topic or consumes it needs no right to create it.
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
    let named: Vec<_> = settings.into_iter().collect();
    let request = app.admin_for(&caller).create_topic(&topic);

    let spec = rpc::CREATE_TOPIC.spec;
    let access = Access::to(spec.permission).on(&topic);
    let exists = match app.authorize(&caller, spec.audit_name, access) {
        Ok(()) => match with_named(request.clone(), &named).await {
            Ok(created) => return Ok((StatusCode::CREATED, Json(CreatedView::from(&created)))),
            Err(error) if error.code() == ErrorCode::ALREADY_EXISTS => error,
            Err(error) => return Err(error.into()),
        },
        // The guard admits this caller because it uses the topic. A dry run checks the settings.
        Err(denial) => {
            let probe = app.unrestricted_client().admin().create_topic(&topic);
            match with_named(probe, &named).dry_run().await {
                Err(error) if error.code() == ErrorCode::ALREADY_EXISTS => error,
                Err(error)
                    if error.is_retryable() || error.code() == ErrorCode::INVALID_ARGUMENT =>
                {
                    return Err(error.into());
                }
                _ => return Err(denial),
            }
        }
    };

    let found = app.unrestricted_client().admin().topic(&topic).await?;
    let differences = differences(request, &named, &found.summary);
    if differences.is_empty() {
        return Ok((StatusCode::OK, Json(CreatedView::existing(&found))));
    }
    if !app.may_see(&caller, &topic) {
        return Err(exists.into());
    }

    let detail = format!(
        "the topic {topic} already exists with {}: leave out what differs, or see `quorate topic set`",
        differences.join("; ")
    );
    Err(Problem::of(exists.code(), detail))
}

/// Unknown parameters are ignored, because existing clients may send them.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct ChangeQuery {
    /// Only report the effects of the change.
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

fn with_named(request: CreateTopic, named: &[(String, String)]) -> CreateTopic {
    named.iter().fold(request, |request, (name, value)| {
        request.set(&format!("topic.{name}"), value)
    })
}

/// The named settings that have another value in the topic. An operator may have changed the
/// others, so they are not compared with their defaults.
fn differences(
    request: CreateTopic,
    named: &[(String, String)],
    found: &TopicSummary,
) -> Vec<String> {
    let wanted = with_named(request, named);
    let (partitions, replicas) = match wanted.shape() {
        // The default depends on how many brokers there were when the topic was created.
        (partitions, 0) => (partitions, found.replicas),
        shape => shape,
    };
    let mut settings = wanted.settings();
    // At an earlier feature level, a request without a cap got this one.
    if (settings.dedup_ids_max, found.settings.dedup_ids_max)
        == (TopicSettings::NO_DEDUP_CAP, TopicSettings::LEGACY_DEDUP_CAP)
    {
        settings.dedup_ids_max = found.settings.dedup_ids_max;
    }
    let is_named = |name: &str| named.iter().any(|(given, _)| given == name);
    setting_texts(found.partitions, found.replicas, &found.settings)
        .into_iter()
        .zip(setting_texts(partitions, replicas, &settings))
        .filter(|((name, has), (_, wants))| is_named(name) && has != wants)
        .map(|((name, has), (_, wants))| format!("{name} = {has}, not {wants}"))
        .collect()
}

/// The name and the value of every setting.
fn setting_texts(
    partitions: u32,
    replicas: u32,
    settings: &TopicSettings,
) -> [(&'static str, String); TopicSetting::ALL.len()] {
    let millis = |time: Duration| time.as_millis().to_string();
    let flush = match settings.flush {
        Flush::Interval(every) => format!("interval:{every:?}"),
        _ => "batch".to_owned(),
    };
    let cap = match settings.dedup_ids_max {
        TopicSettings::NO_DEDUP_CAP => "none".to_owned(),
        cap => cap.to_string(),
    };
    [
        ("partitions", partitions.to_string()),
        ("replicas", replicas.to_string()),
        ("retention_bytes", settings.retention_bytes.to_string()),
        ("retention_time_ms", millis(settings.retention_time)),
        ("storage", format!("{:?}", settings.storage).to_lowercase()),
        ("flush", flush),
        ("ack", format!("{:?}", settings.ack).to_lowercase()),
        ("dedup_window_ms", millis(settings.dedup_window)),
        ("dedup_ids_max", cap),
        ("segment_age_ms", millis(settings.segment_age)),
        ("record_bytes_max", settings.record_bytes_max.to_string()),
        ("store_publisher", settings.store_publisher.to_string()),
    ]
}
