//! Endpoints with the paths and JSON members of common small in-memory pub/sub servers.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Request;
use axum::extract::State;
use axum::http::StatusCode;
use quorate::Storage;
use quorate::TopicSummary;
use quorate_protocol::Access;
use quorate_protocol::rpc;
use serde::Deserialize;
use serde::Serialize;

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body;
use crate::request::body::DOCUMENT_BYTES_MAX;
use crate::request::parameters::TopicPath;
use crate::routes::Guard;
use crate::routes::Routes;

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
struct NewTopic {
    name: String,
}

#[derive(Serialize)]
struct TopicChange {
    status: &'static str,
    topic: String,
}

#[derive(Serialize)]
struct TopicList {
    topics: Vec<TopicEntry>,
}

#[derive(Serialize)]
struct TopicEntry {
    name: String,
    subscribers: u64,
}

#[derive(Serialize)]
struct ClusterSummary {
    uptime_sec: u64,
    topics: usize,
    subscribers: u64,
}

#[derive(Serialize)]
struct Stats {
    topics: BTreeMap<String, TopicCounts>,
}

#[derive(Serialize)]
struct TopicCounts {
    messages: u64,
    subscribers: u64,
}

async fn create(
    State(app): State<App>,
    caller: Caller,
    request: Request,
) -> Result<(StatusCode, Json<TopicChange>), Problem> {
    let NewTopic { name } = body::json(request, app.body_budget(), DOCUMENT_BYTES_MAX).await?;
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

async fn remove(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
) -> Result<Json<TopicChange>, Problem> {
    app.admin_for(&caller).delete_topic(&topic).await?;
    let status = "deleted";
    Ok(Json(TopicChange { status, topic }))
}

async fn list(State(app): State<App>, caller: Caller) -> Result<Json<TopicList>, Problem> {
    let line = |topic: TopicSummary| TopicEntry {
        name: topic.name,
        subscribers: topic.subscribers,
    };
    let topics = app.visible_topics(&caller).await?;
    let topics = topics.into_iter().map(line).collect();
    Ok(Json(TopicList { topics }))
}

/// Needs no login, so it uses cached totals: it queries the cluster at most once a second.
async fn health(State(app): State<App>) -> Result<Json<ClusterSummary>, Problem> {
    let totals = app.totals().await?;
    Ok(Json(ClusterSummary {
        uptime_sec: app.clock().monotonic().as_secs(),
        topics: totals.topics,
        subscribers: totals.subscribers,
    }))
}

async fn stats(State(app): State<App>, caller: Caller) -> Result<Json<Stats>, Problem> {
    let counts = |topic: TopicSummary| {
        let (messages, subscribers) = (topic.records, topic.subscribers);
        let counts = TopicCounts {
            messages,
            subscribers,
        };
        (topic.name, counts)
    };
    let topics = app.visible_topics(&caller).await?;
    let topics = topics.into_iter().map(counts).collect();
    Ok(Json(Stats { topics }))
}
