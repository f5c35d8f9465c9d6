//! Endpoints with the paths and JSON fields of common small in-memory pub/sub servers.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use quorate::Storage;
use quorate::admin::TopicSummary;
use quorate_protocol::{Access, rpc};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::parameters::TopicPath;
use crate::routes::{Guard, Routes};

/// The most bytes that a topic in memory keeps, in addition to its limit on records.
const MEMORY_BYTES: u64 = 64 << 20;

pub(super) fn routes() -> Routes {
    Routes::default()
        .get("/topics", Guard::request(rpc::LIST_TOPICS), list)
        .post("/topics", Guard::request(rpc::CREATE_TOPIC), create)
        .delete("/topics/{name}", Guard::request(rpc::DELETE_TOPIC), remove)
        .get("/health", Guard::Public, health)
        .get("/stats", Guard::request(rpc::LIST_TOPICS), stats)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct NewTopic {
    name: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct TopicChange {
    #[cfg_attr(test, schemars(extend("enum" = ["created", "deleted"])))]
    status: &'static str,
    topic: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct TopicList {
    topics: Vec<TopicEntry>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct TopicEntry {
    name: String,
    subscribers: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct ClusterSummary {
    uptime_sec: u64,
    topics: usize,
    subscribers: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Stats {
    topics: BTreeMap<String, TopicCounts>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct TopicCounts {
    messages: u64,
    subscribers: u64,
}

/// Creates a topic (compatibility endpoint).
///
/// * status 201: The topic was created.
async fn create(
    State(app): State<App>,
    caller: Caller,
    body: JsonBody<NewTopic>,
) -> Result<(StatusCode, Json<TopicChange>), Problem> {
    let (NewTopic { name }, _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
    let spec = rpc::CREATE_TOPIC.spec;
    app.authorize(
        &caller,
        spec.audit_name,
        Access::to(spec.permission).on(&name),
    )?;
    let mut wanted = app.admin_for(&caller).create_topic(&name);
    if app.topics_in_memory() {
        wanted = wanted
            .storage(Storage::Memory)
            .retention_bytes(MEMORY_BYTES);
    }
    let created = wanted.await?;
    let changed = TopicChange {
        status: "created",
        topic: created.topic,
    };
    Ok((StatusCode::CREATED, Json(changed)))
}

/// Deletes a topic (compatibility endpoint).
///
/// * status 200: The topic was deleted.
async fn remove(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
) -> Result<Json<TopicChange>, Problem> {
    app.admin_for(&caller).delete_topic(&topic).await?;
    let status = "deleted";
    Ok(Json(TopicChange { status, topic }))
}

/// Lists topics (compatibility endpoint).
///
/// * status 200: All topics.
async fn list(State(app): State<App>, caller: Caller) -> Result<Json<TopicList>, Problem> {
    let line = |topic: TopicSummary| TopicEntry {
        name: topic.name,
        subscribers: topic.subscribers,
    };
    let topics = app.admin_for(&caller).topics().await?;
    let topics = topics.into_iter().map(line).collect();
    Ok(Json(TopicList { topics }))
}

/// Returns basic totals of the cluster. Needs no login.
///
/// The totals are cached, so the cluster is queried at most once a second.
///
/// * status 200: The cluster responds.
async fn health(State(app): State<App>) -> Result<Json<ClusterSummary>, Problem> {
    let totals = app.totals().await?;
    Ok(Json(ClusterSummary {
        uptime_sec: app.clock().monotonic().as_secs(),
        topics: totals.topics,
        subscribers: totals.subscribers,
    }))
}

/// Returns, for each topic, the messages committed since its creation and its live subscribers.
///
/// * status 200: The counts of each topic.
async fn stats(State(app): State<App>, caller: Caller) -> Result<Json<Stats>, Problem> {
    let counts = |topic: TopicSummary| {
        let messages = topic.records;
        let subscribers = topic.subscribers;
        let counts = TopicCounts {
            messages,
            subscribers,
        };
        (topic.name, counts)
    };
    let topics = app.admin_for(&caller).topics().await?;
    let topics = topics.into_iter().map(counts).collect();
    Ok(Json(Stats { topics }))
}
