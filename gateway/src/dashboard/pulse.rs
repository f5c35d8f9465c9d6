//! `GET /dashboard/pulse`: the cluster's current state in one response. An open page requests it
//! every two seconds.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::response::Response;
use quorate::Error;
use quorate_json::ClusterView;
use quorate_json::TopicView;
use quorate_protocol::Permission;
use quorate_protocol::rpc;
use serde::Serialize;

use crate::app::App;
use crate::dashboard::snapshot::Snapshot;
use crate::host::BrokerCounters;
use crate::host::Caller;
use crate::problem::Problem;
use crate::routes::Guard;
use crate::routes::Routes;

/// With more partitions than this, they are counted but not listed: listing takes one request per
/// 64 partitions.
const LISTED_MAX: u32 = 512;

/// The response: what this caller may see of a snapshot that all callers share, and its permissions.
#[derive(Serialize)]
struct PulseResponse<'a> {
    caller: CallerPermissions<'a>,
    cluster: &'a ClusterView,
    topics: Vec<&'a TopicView>,
    figures: &'a [BrokerCounters],
}

#[derive(Serialize)]
struct CallerPermissions<'a> {
    name: &'a str,
    may_create: bool,
    may_delete: bool,
    may_publish: bool,
}

#[derive(Debug)]
struct ClusterSnapshot {
    cluster: ClusterView,
    topics: Vec<TopicView>,
    figures: Vec<BrokerCounters>,
}

pub(super) fn routes() -> Routes {
    let last = Arc::<Snapshot<ClusterSnapshot>>::default();
    let pulse =
        async move |State(app): State<App>, caller: Caller| pulse(&app, &caller, &last).await;
    Routes::default().get(
        "/dashboard/pulse",
        Guard::request(rpc::CLUSTER_STATUS),
        pulse,
    )
}

async fn pulse(
    app: &App,
    caller: &Caller,
    last: &Snapshot<ClusterSnapshot>,
) -> Result<Response, Problem> {
    let may = |operation| app.host().check(caller, operation, None).is_ok();
    let snapshot = last.get(app.clock(), query(app)).await?;
    let topics = snapshot.topics.iter();
    let pulse = PulseResponse {
        caller: CallerPermissions {
            name: caller.principal(),
            may_create: may(Permission::Create),
            may_delete: may(Permission::Delete),
            may_publish: may(Permission::Publish),
        },
        cluster: &snapshot.cluster,
        topics: topics
            .filter(|topic| app.may_see(caller, &topic.name))
            .collect(),
        figures: &snapshot.figures,
    };
    Ok(Json(pulse).into_response())
}

async fn query(app: &App) -> Result<ClusterSnapshot, Error> {
    let admin = app.unrestricted_client().admin();
    let status = admin.cluster_status().await?;
    let partitions = match status.partitions.total {
        0..=LISTED_MAX => admin.cluster_partitions().await?,
        _ => Vec::new(),
    };
    let topics = admin.topics().await?;
    Ok(ClusterSnapshot {
        cluster: ClusterView::new(&status, &partitions),
        topics: topics.iter().map(TopicView::from).collect(),
        figures: app.host().counters().await,
    })
}
