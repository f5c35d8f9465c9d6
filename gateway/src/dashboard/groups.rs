//! `GET /dashboard/groups`: the consumer groups that the caller may see, with details of those with
//! the highest lag. An open overview or list of groups requests it every two seconds.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::MethodFilter;
use quorate::admin::{Admin, GroupDescription};
use quorate::{Error, ErrorCode};
use quorate_json::{GroupListView, ListedGroupView};
use quorate_protocol::{Permission, rpc};
use serde::Serialize;

use crate::app::App;
use crate::dashboard::snapshot::Snapshots;
use crate::host::Caller;
use crate::problem::Problem;
use crate::routes::{Guard, Routes};

/// The maximum number of groups that one response describes, and of partitions in them. Each
/// description takes a request to every broker, which reads a record of each partition.
const DESCRIBED_MAX: usize = 100;
const PARTITIONS_MAX: usize = 2_000;

#[derive(Debug, Serialize)]
struct GroupLines {
    groups: Vec<GroupLine>,
    /// Which partitions are left out, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    incomplete: Option<String>,
}

/// One group. The details are `None` for groups that were not described.
#[derive(Debug, Serialize)]
struct GroupLine {
    #[serde(flatten)]
    listed: ListedGroupView,
    /// The age of the oldest record that is not settled.
    lag_seconds: Option<f64>,
    /// Records that were parked.
    aside: Option<u64>,
}

impl From<ListedGroupView> for GroupLine {
    fn from(listed: ListedGroupView) -> Self {
        Self {
            lag_seconds: None,
            aside: listed.parked,
            listed,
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
    let last = Arc::<Snapshots<GroupLines>>::default();
    let groups =
        async move |State(app): State<App>, caller: Caller| groups(&app, &caller, &last).await;
    Routes::default().undocumented(
        MethodFilter::GET,
        "/dashboard/groups",
        Guard::request(rpc::LIST_GROUP_PAGE),
        groups,
    )
}

async fn groups(
    app: &App,
    caller: &Caller,
    last: &Snapshots<GroupLines>,
) -> Result<Response, Problem> {
    // All callers with `monitor` see the same. For the others, the brokers leave out what they may
    // not see.
    let (viewer, admin) = match app.host().check(caller, Permission::DescribeCluster, None) {
        Ok(()) => ("", app.unrestricted_client().admin()),
        Err(_) => (caller.principal(), app.admin_for(caller)),
    };
    let groups = last.of(viewer).get(app.clock(), query(admin)).await?;
    Ok(Json(&*groups).into_response())
}

async fn query(admin: Admin) -> Result<GroupLines, Error> {
    let GroupListView {
        groups,
        mut incomplete,
        ..
    } = GroupListView::from(&admin.partial_groups().await?);
    let mut groups: Vec<GroupLine> = groups.into_iter().map(GroupLine::from).collect();
    let mut furthest: Vec<&mut GroupLine> = groups.iter_mut().collect();
    furthest.sort_by_key(|line| Reverse(line.listed.lag));
    let mut partitions = 0;
    for line in furthest.into_iter().take(DESCRIBED_MAX) {
        // Each description would wait for the missing leaders.
        if partitions > PARTITIONS_MAX || incomplete.is_some() {
            break;
        }
        match admin.partial_group(&line.listed.name).await {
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
