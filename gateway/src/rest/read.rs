//! Reads a partition's history page by page, and deletes its beginning.

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::http::header;
use axum::response::IntoResponse;
use axum::response::Response;
use quorate_json::DeletedRecordsView;
use quorate_json::PageView;
use quorate_protocol::Permission;
use quorate_protocol::rpc;
use serde::Deserialize;

use crate::app::App;
use crate::host::Caller;
use crate::live;
use crate::problem::Problem;
use crate::request::parameters::QueryParameters;
use crate::request::parameters::TopicPath;
use crate::request::read_range::ReadRange;
use crate::response::sse;
use crate::rest::publish;
use crate::routes::Guard;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .events(
            "/v1/topics/{name}/records",
            Guard::stream(Permission::Read),
            read,
        )
        .post(
            "/v1/topics/{name}/records",
            Guard::stream(Permission::Publish),
            publish::publish,
        )
        .delete(
            "/v1/topics/{name}/records",
            Guard::request(rpc::DELETE_RECORDS),
            delete,
        )
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteParameters {
    before: Option<String>,
    partition: Option<u32>,
    #[serde(default)]
    dry_run: bool,
}

/// Deletes the records before a position.
async fn delete(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
    QueryParameters(wanted): QueryParameters<DeleteParameters>,
) -> Result<Response, Problem> {
    let before = wanted.before.ok_or_else(|| {
        Problem::invalid("`before` is missing: the first records that stay, such as -30d or latest")
    })?;
    let before = before
        .parse()
        .map_err(|problem| Problem::invalid(format!("`before`: {problem}")))?;
    let mut request = app.admin_for(&caller).delete_records(&topic, before);
    if let Some(partition) = wanted.partition {
        request = request.partition(partition);
    }
    if wanted.dry_run {
        request = request.dry_run();
    }
    let deleted = request.await?;
    Ok(Json(DeletedRecordsView::new(&topic, !wanted.dry_run, &deleted)).into_response())
}

async fn read(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
    headers: HeaderMap,
    QueryParameters(range): QueryParameters<ReadRange>,
) -> Result<Response, Problem> {
    if sse::wants_events(&headers) {
        return live::events(&app, &caller, &topic, &headers, range).await;
    }
    let read = range.apply(app.client_for(&caller).read(&topic))?;
    let slot = app.page_slots().acquire().await?;
    let page = read.await?;
    let text = serde_json::to_vec(&PageView::from(&page))
        .map_err(|error| Problem::internal(error.to_string()))?;
    let kind = [(header::CONTENT_TYPE, "application/json")];
    Ok((kind, slot.body(text)).into_response())
}
