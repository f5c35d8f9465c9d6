//! `GET /dashboard/rights`: what the caller may do with one topic or one consumer group. The page
//! offers only those actions.

use axum::Json;
use axum::extract::State;
use axum::routing::MethodFilter;
use quorate::ErrorCode;
use quorate_protocol::Permission;
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::parameters::QueryParameters;
use crate::routes::{Guard, Routes};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RightsQuery {
    topic: Option<String>,
    group: Option<String>,
}

/// Each is false unless the query has named a topic, or a group.
#[derive(Serialize)]
struct Rights {
    may_read: bool,
    may_publish: bool,
    may_delete: bool,
    may_change_group: bool,
}

pub(super) fn routes() -> Routes {
    let path = "/dashboard/rights";
    Routes::default().undocumented(MethodFilter::GET, path, Guard::Authenticated, rights)
}

async fn rights(
    State(app): State<App>,
    caller: Caller,
    QueryParameters(RightsQuery { topic, group }): QueryParameters<RightsQuery>,
) -> Result<Json<Rights>, Problem> {
    let topic = topic.as_deref();
    let may = |permission| topic.is_some() && app.host().check(&caller, permission, topic).is_ok();
    Ok(Json(Rights {
        may_read: may(Permission::Read),
        may_publish: may(Permission::Publish),
        may_delete: may(Permission::Delete),
        may_change_group: match group {
            Some(group) => may_change_group(&app, &caller, &group).await?,
            None => false,
        },
    }))
}

/// Only the brokers know the owner and the topics of a group. They count a refusal, so they are not
/// asked for a caller who may change no group at all.
async fn may_change_group(app: &App, caller: &Caller, group: &str) -> Result<bool, Problem> {
    if app
        .host()
        .check(caller, Permission::ManageGroup, None)
        .is_err()
    {
        return Ok(false);
    }
    match app.admin_for(caller).check_group_deletion(group).await {
        Ok(()) => Ok(true),
        Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED => Ok(false),
        Err(error) => Err(error.into()),
    }
}
