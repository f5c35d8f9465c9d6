//! `GET /dashboard/pulse`: the cluster's current state in one response, as far as the caller may
//! see it. An open page requests it every two seconds.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::MethodFilter;
use axum::{Extension, Json};
use quorate::Error;
use quorate_json::{ClusterView, TopicView};
use quorate_protocol::Permission;
use serde::Serialize;

use crate::app::App;
use crate::dashboard::last_hour::ChartSample;
use crate::dashboard::recorder::ActivityRecorder;
use crate::dashboard::snapshot::Snapshot;
use crate::dashboard::viewer::Viewer;
use crate::host::{BrokerCounters, Caller};
use crate::problem::Problem;
use crate::routes::{Guard, Routes};

/// With more partitions than this, they are counted but not listed: the page would be too long to
/// read.
const LISTED_MAX: u32 = 512;

/// The response: what this caller may see of snapshots that all callers share, and its permissions.
#[derive(Serialize)]
struct PulseResponse<'a> {
    caller: CallerPermissions<'a>,
    cluster_name: &'a str,
    /// `None` without the right `monitor`.
    cluster: Option<&'a ClusterView>,
    topics: Vec<TopicLine<'a>>,
    rates: ChartSample,
    /// The time of the newest sample in `/dashboard/charts`.
    sampled_at: Option<u64>,
    /// Empty without the right `monitor`.
    #[serde(rename = "figures")]
    counters: &'a [BrokerCounters],
}

#[derive(Serialize)]
struct TopicLine<'a> {
    #[serde(flatten)]
    topic: &'a TopicView,
    /// Published records per second; `None`: unknown.
    rate: Option<f32>,
}

/// Decides which views the page offers. A topic permission is true if it holds for at least one
/// topic.
#[derive(Serialize)]
struct CallerPermissions<'a> {
    name: &'a str,
    /// It has a login that it can end, and not a token or certificate.
    has_login: bool,
    #[serde(flatten)]
    may: BTreeMap<&'static str, bool>,
}

const OFFERED: [(&str, Permission); 4] = [
    ("may_administer", Permission::ManageCluster),
    ("may_create", Permission::Create),
    ("may_monitor", Permission::DescribeCluster),
    ("may_see_groups", Permission::DescribeGroup),
];

pub(super) fn routes() -> Routes {
    let last = Arc::<Snapshot<ClusterView>>::default();
    let pulse =
        async move |State(app): State<App>,
                    Extension(recorder): Extension<Arc<ActivityRecorder>>,
                    caller: Caller| pulse(&app, &caller, &recorder, &last).await;
    Routes::default().undocumented(
        MethodFilter::GET,
        "/dashboard/pulse",
        Guard::Authenticated,
        pulse,
    )
}

async fn pulse(
    app: &App,
    caller: &Caller,
    recorder: &ActivityRecorder,
    last: &Snapshot<ClusterView>,
) -> Result<Response, Problem> {
    let may = |permission| app.host().check(caller, permission, None).is_ok();
    let viewer = Viewer::new(app, caller);
    let cluster = if viewer.monitors {
        Some(last.get(app.clock(), query_cluster(app)).await?)
    } else {
        None
    };
    let now = recorder.present(app).await?;
    let visible = now
        .topics
        .iter()
        .filter(|topic| viewer.sees_topic(&topic.name));
    let rates = now.rates.topics.as_ref();
    let topics = visible.map(|topic| TopicLine {
        topic,
        rate: rates.map(|rates| rates.get(&topic.name).copied().unwrap_or(0.0)),
    });
    let pulse = PulseResponse {
        caller: CallerPermissions {
            name: caller.principal(),
            has_login: caller.login().is_some(),
            may: OFFERED
                .map(|(name, permission)| (name, may(permission)))
                .into(),
        },
        cluster_name: app.cluster(),
        cluster: cluster.as_deref(),
        topics: topics.collect(),
        rates: viewer.sample(&now),
        sampled_at: recorder.last_hour().time(0),
        counters: if viewer.monitors {
            now.reading.counters.as_slice()
        } else {
            &[]
        },
    };
    Ok(Json(pulse).into_response())
}

async fn query_cluster(app: &App) -> Result<ClusterView, Error> {
    let admin = app.unrestricted_client().admin();
    let status = admin.cluster_status().await?;
    let partitions = match status.partitions.total {
        0..=LISTED_MAX => admin.cluster_partitions().await?,
        _ => Vec::new(),
    };
    Ok(ClusterView::new(&status, &partitions))
}
