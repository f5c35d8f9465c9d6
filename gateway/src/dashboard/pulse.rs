//! `GET /dashboard/pulse`: the cluster's current state in one response, as far as the caller may
//! see it. An open page requests it every two seconds.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::MethodFilter;
use quorate::Error;
use quorate_json::{TopicView, ZonedClusterView};
use quorate_protocol::Permission;
use serde::Serialize;

use crate::app::App;
use crate::dashboard::snapshot::Snapshot;
use crate::host::{BrokerCounters, Caller};
use crate::problem::Problem;
use crate::routes::{Guard, Routes};

/// With more partitions than this, they are counted but not listed: the page would be too long to read.
const LISTED_MAX: u32 = 512;

/// The response: what this caller may see of snapshots that all callers share, and its permissions.
#[derive(Serialize)]
struct PulseResponse<'a> {
    caller: CallerPermissions<'a>,
    /// `None` without the right `monitor`.
    cluster: Option<&'a ZonedClusterView>,
    topics: Vec<&'a TopicView>,
    /// Empty without the right `monitor`.
    #[serde(rename = "figures")]
    counters: &'a [BrokerCounters],
}

/// Decides which actions the page offers. A topic permission is true if it holds for at least one
/// topic.
#[derive(Serialize)]
struct CallerPermissions<'a> {
    name: &'a str,
    /// It has a login that it can end, and not a token or certificate.
    has_login: bool,
    #[serde(flatten)]
    may: BTreeMap<&'static str, bool>,
}

const OFFERED: [(&str, Permission); 7] = [
    ("may_administer", Permission::ManageCluster),
    ("may_change_groups", Permission::ManageGroup),
    ("may_create", Permission::Create),
    ("may_delete", Permission::Delete),
    ("may_monitor", Permission::DescribeCluster),
    ("may_publish", Permission::Publish),
    ("may_see_groups", Permission::DescribeGroup),
];

#[derive(Debug)]
struct ClusterSnapshot {
    cluster: ZonedClusterView,
    counters: Vec<BrokerCounters>,
}

#[derive(Debug, Default)]
struct PulseSnapshots {
    cluster: Snapshot<ClusterSnapshot>,
    topics: Snapshot<Vec<TopicView>>,
}

pub(super) fn routes() -> Routes {
    let last = Arc::<PulseSnapshots>::default();
    let pulse =
        async move |State(app): State<App>, caller: Caller| pulse(&app, &caller, &last).await;
    Routes::default().undocumented(
        MethodFilter::GET,
        "/dashboard/pulse",
        Guard::Authenticated,
        pulse,
    )
}

async fn pulse(app: &App, caller: &Caller, last: &PulseSnapshots) -> Result<Response, Problem> {
    let may = |permission| app.host().check(caller, permission, None).is_ok();
    let cluster = match may(Permission::DescribeCluster) {
        true => Some(last.cluster.get(app.clock(), query_cluster(app)).await?),
        false => None,
    };
    let topics = last.topics.get(app.clock(), query_topics(app)).await?;
    let pulse = PulseResponse {
        caller: CallerPermissions {
            name: caller.principal(),
            has_login: caller.login().is_some(),
            may: OFFERED
                .map(|(name, permission)| (name, may(permission)))
                .into(),
        },
        cluster: cluster.as_ref().map(|snapshot| &snapshot.cluster),
        topics: topics
            .iter()
            .filter(|topic| app.may_see(caller, &topic.name))
            .collect(),
        counters: cluster.as_ref().map_or(&[], |snapshot| &snapshot.counters),
    };
    Ok(Json(pulse).into_response())
}

async fn query_cluster(app: &App) -> Result<ClusterSnapshot, Error> {
    let admin = app.unrestricted_client().admin();
    let status = admin.cluster_status().await?;
    let partitions = match status.partitions.total {
        0..=LISTED_MAX => admin.cluster_partitions().await?,
        _ => Vec::new(),
    };
    Ok(ClusterSnapshot {
        cluster: ZonedClusterView::new(&status, &partitions),
        counters: app.host().counters().await,
    })
}

async fn query_topics(app: &App) -> Result<Vec<TopicView>, Error> {
    let topics = app.unrestricted_client().admin().topics().await?;
    Ok(topics.iter().map(TopicView::from).collect())
}
