//! Says how many records a change of a consumer group would delete.

use axum::Json;
use axum::extract::State;
use quorate::admin::RecordAddress;
use quorate_protocol::rpc;
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::parameters::{GroupPath, QueryParameters};
use crate::rest::group_moves::{reset_position, restrict};
use crate::rest::groups::{address, changing, named};
use crate::routes::{Guard, Routes};

pub(super) fn routes() -> Routes {
    Routes::default().get(
        "/v1/groups/{name}/effects",
        Guard::request(rpc::DESCRIBE_GROUP_WORK),
        effects,
    )
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct EffectsQuery {
    /// The change: release, reset, drop, done or delete.
    #[cfg_attr(test, schemars(required))]
    of: Option<String>,
    /// For reset: where the group would continue.
    to: Option<String>,
    /// For reset: only this topic.
    topic: Option<String>,
    /// For reset: only this partition of the topic.
    partition: Option<u32>,
    /// For drop: the parked records, each as TOPIC/PARTITION@OFFSET, separated by commas. For done:
    /// one record.
    records: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct GroupEffects {
    /// What the change would delete, as sentences. Empty if it deletes no record.
    effects: Vec<String>,
}

/// Says how many records `release` would delete after a change of a consumer group. Changes
/// nothing.
///
/// * status 200: The effects.
async fn effects(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    QueryParameters(wanted): QueryParameters<EffectsQuery>,
) -> Result<Json<GroupEffects>, Problem> {
    let admin = app.admin_for(&caller);
    // The previews of the client are empty for a group that does not exist, or that the caller may
    // not see.
    admin.partial_group(&group).await?;
    if wanted.partition.is_some() && wanted.topic.is_none() {
        return Err(Problem::invalid("`partition` needs of=reset and a `topic`"));
    }
    let effects = match (
        wanted.of.as_deref(),
        wanted.to,
        wanted.topic,
        wanted.records,
    ) {
        (Some("release"), None, None, None) => {
            admin
                .alter_group(&group)
                .set("release", "true")
                .effects()
                .await?
        }
        (Some("delete"), None, None, None) => admin.effects_of_group_deletion(&group).await,
        (Some("reset"), Some(to), topic, None) => {
            let reset = admin.reset_group(&group, reset_position(&to)?).dry_run();
            let topic = named(topic.as_deref())?;
            if topic.is_some() {
                // The topic is looked up with the broker's rights, which would reveal whether it
                // exists.
                app.authorize(
                    &caller,
                    rpc::RESET_GROUP.spec.audit_name,
                    changing(&group, topic),
                )?;
            }
            let reset = restrict(reset, topic, wanted.partition);
            admin.effects_of_reset(&group, &reset.await?).await
        }
        (Some("drop"), None, None, Some(records)) => {
            let records: Result<Vec<RecordAddress>, _> =
                records.split(',').map(str::parse).collect();
            let records =
                records.map_err(|problem| Problem::invalid(format!("`records`: {problem}")))?;
            admin.effects_of_drop(&group, &records).await
        }
        (Some("done"), None, None, Some(record)) => {
            admin
                .effects_of_finish(&group, &address("records", &record)?)
                .await
        }
        _ => {
            return Err(Problem::invalid(
                "name the change: of=release, of=delete, of=reset with `to`, or of=drop or of=done with `records`",
            ));
        }
    };
    Ok(Json(GroupEffects { effects }))
}
