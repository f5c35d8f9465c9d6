//! `GET /dashboard/groups`: all consumer groups, with more about those that are furthest behind. An open list of
//! groups requests it every two seconds.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::response::Response;
use quorate::Error;
use quorate::ErrorCode;
use quorate::GroupDescription;
use quorate_json::GroupView;
use quorate_json::GroupsView;
use quorate_protocol::rpc;
use serde::Serialize;

use crate::app::App;
use crate::dashboard::snapshot::Snapshot;
use crate::problem::Problem;
use crate::routes::Guard;
use crate::routes::Routes;

/// Groups that one answer describes, and partitions in these descriptions: each takes a request to every broker,
/// which reads a record of each partition.
const DESCRIBED_MAX: usize = 100;
const PARTITIONS_MAX: usize = 2_000;

#[derive(Debug, Serialize)]
struct GroupLines {
    groups: Vec<GroupLine>,
    /// Which partitions are left out, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    incomplete: Option<String>,
}

/// One group. What only a description says is `None` for groups that were not described.
#[derive(Debug, Serialize)]
struct GroupLine {
    #[serde(flatten)]
    group: GroupView,
    /// The age of the oldest record that is not settled.
    lag_seconds: Option<f64>,
    /// Records that were set aside.
    aside: Option<u64>,
}

impl From<GroupView> for GroupLine {
    fn from(group: GroupView) -> Self {
        Self {
            group,
            lag_seconds: None,
            aside: None,
        }
    }
}

impl GroupLine {
    fn describe(&mut self, group: &GroupDescription) {
        let partitions = group.partitions.iter();
        let oldest = partitions.clone().map(|at| at.lag_time).max();
        self.lag_seconds = Some(oldest.unwrap_or_default().as_secs_f64());
        self.aside = Some(partitions.map(|at| at.aside).sum());
    }
}

pub(super) fn routes() -> Routes {
    let last = Arc::<Snapshot<GroupLines>>::default();
    let groups = async move |State(app): State<App>| groups(&app, &last).await;
    Routes::default().get(
        "/dashboard/groups",
        Guard::request(rpc::CLUSTER_STATUS),
        groups,
    )
}

async fn groups(app: &App, last: &Snapshot<GroupLines>) -> Result<Response, Problem> {
    let groups = last.get(app.clock(), query(app)).await?;
    Ok(Json(&*groups).into_response())
}

async fn query(app: &App) -> Result<GroupLines, Error> {
    let admin = app.unrestricted_client().admin();
    let GroupsView {
        groups,
        mut incomplete,
    } = GroupsView::from(&admin.partial_groups().await?);
    let mut groups: Vec<GroupLine> = groups.into_iter().map(GroupLine::from).collect();
    let mut furthest: Vec<&mut GroupLine> = groups.iter_mut().collect();
    furthest.sort_by_key(|line| Reverse(line.group.lag));
    let mut partitions = 0;
    for line in furthest.into_iter().take(DESCRIBED_MAX) {
        // Each description would wait for the missing leaders.
        if partitions > PARTITIONS_MAX || incomplete.is_some() {
            break;
        }
        match admin.partial_group(&line.group.name).await {
            Ok(group) => {
                partitions += group.found.partitions.len();
                line.describe(&group.found);
                incomplete = group.missing.map(|missing| missing.to_string());
            }
            // It was deleted meanwhile.
            Err(error) if error.code() == ErrorCode::UNKNOWN_GROUP => {}
            Err(error) => return Err(error),
        }
    }
    Ok(GroupLines { groups, incomplete })
}
