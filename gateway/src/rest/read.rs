//! Reads a topic's history page by page, and deletes its beginning.

use axum::extract::State;
use axum::http::HeaderMap;
use quorate::Start;
use quorate_json::{PageView, RecordDeletionView, RecordView};
use quorate_protocol::{Permission, rpc};
use serde::Deserialize;

use crate::app::App;
use crate::host::Caller;
use crate::live;
use crate::problem::Problem;
use crate::request::parameters::{QueryParameters, TopicPath};
use crate::request::read_range::ReadRange;
use crate::request::search_filter::SearchFilter;
use crate::response::json_response::JsonResponse;
use crate::response::{page, sse};
use crate::rest::publish;
use crate::rest::search::search;
use crate::routes::{Guard, Routes};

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
        .with_dry_run_query()
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct DeleteParameters {
    /// The first records to keep: latest (delete all), offset:N, time:T or last:N; T is RFC 3339 or
    /// -30d.
    #[cfg_attr(test, schemars(required))]
    before: Option<String>,
    /// Only this partition.
    partition: Option<u32>,
    /// Only report what would be deleted.
    #[serde(default)]
    dry_run: bool,
}

/// Deletes the oldest records of a topic.
///
/// * status 200: The deleted offsets of each partition.
async fn delete(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
    QueryParameters(params): QueryParameters<DeleteParameters>,
) -> Result<JsonResponse<RecordDeletionView<'static>>, Problem> {
    let before = params.before.ok_or_else(|| {
        Problem::invalid("`before` is missing: the first records that stay, such as -30d or latest")
    })?;
    let before = Start::parse_with_unit(&before)
        .map_err(|problem| Problem::invalid(format!("`before`: {problem}")))?;
    let admin = app.admin_for(&caller);
    let mut request = admin.delete_records(&topic, before);
    if let Some(partition) = params.partition {
        request = request.partition(partition);
    }

    let view = if params.dry_run {
        let planned = request.dry_run().await?;
        let effects = admin.effects_of_record_deletion(&topic, &planned).await?;
        RecordDeletionView::planned(&topic, &planned, effects)
    } else {
        RecordDeletionView::done(&topic, &request.await?)
    };
    Ok(JsonResponse::new(view))
}

/// Reads a page of a topic's history, one partition after another. With
/// `Accept: text/event-stream`, follows the topic as server-sent events.
///
/// With `key` or `contains`, searches the topic. One request reads only a part of it, so a page may
/// be empty: repeat the request with `cursor` until `next` is null.
///
/// * request header `Last-Event-ID`: With text/event-stream: the `id` of the last event that the
///   client received. The stream continues after it. An id of a topic that was deleted and created
///   again gets 409.
/// * status 200: The records, and the cursor of the next page.
/// * content `text/event-stream`: Unnamed events hold a Record each. Other events are named
///   caught_up, gap or failed. The last event of a failed stream holds a Problem; it is sent as
///   failed and again as error. To resume, send the last `id` as Last-Event-ID.
async fn read(
    State(app): State<App>,
    caller: Caller,
    TopicPath(topic): TopicPath,
    headers: HeaderMap,
    QueryParameters(range): QueryParameters<ReadRange>,
) -> Result<JsonResponse<PageView<'static>>, Problem> {
    if let Some(filter) = SearchFilter::of(&range)? {
        if sse::wants_events(&headers) {
            return Err(Problem::invalid(
                "event streams have no filter: `key` and `contains` are for pages only",
            ));
        }
        return Box::pin(search(&app, &caller, &topic, range, filter)).await;
    }
    if sse::wants_events(&headers) {
        let events = live::events(&app, &caller, &topic, &headers, range).await?;
        return Ok(JsonResponse::raw(events));
    }

    let read = range.apply(app.client_for(&caller).read(&topic))?;
    let (permit, bytes_max) = page::reserve(&app.memory_for(&caller)).await?;
    let mut page = read.bytes_max(bytes_max).await?;

    let records = std::mem::take(&mut page.records);
    let views = records.iter().map(RecordView).collect();
    app.pages()
        .respond(permit, PageView::from(&page), views)
        .await
}
