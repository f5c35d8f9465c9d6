//! Creates, lists, describes, changes, resets, redrives and deletes consumer groups, and lists and drops what they have parked.

use std::str::FromStr;

use axum::Json;
use axum::extract::Request;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::response::Response;
use quorate::AsideRecords;
use quorate::ConfigureGroup;
use quorate::ConfiguredGroup;
use quorate::RecordAddress;
use quorate::Start;
use quorate_json::AsideView;
use quorate_json::ConfiguredGroupView;
use quorate_json::DropView;
use quorate_json::GroupDescriptionView;
use quorate_json::GroupsView;
use quorate_json::RedriveView;
use quorate_json::ResetView;
use quorate_protocol::Access;
use quorate_protocol::Permission;
use quorate_protocol::rpc;
use serde::Deserialize;
use serde::Serialize;

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body;
use crate::request::body::DOCUMENT_BYTES_MAX;
use crate::request::parameters::GroupPath;
use crate::request::parameters::QueryParameters;
use crate::request::settings::Settings;
use crate::routes::Guard;
use crate::routes::Routes;

/// Kinds of change in the audit log.
const RESET: &str = "group.reset";
const REDRIVE: &str = "group.redrive";

pub(super) fn routes() -> Routes {
    Routes::default()
        .get("/v1/groups", Guard::request(rpc::LIST_GROUP_PAGE), list)
        .get(
            "/v1/groups/{name}",
            Guard::request(rpc::DESCRIBE_GROUP_WORK),
            describe,
        )
        .put(
            "/v1/groups/{name}",
            Guard::request_named(rpc::SET_GROUP, "group.create"),
            create,
        )
        .patch("/v1/groups/{name}", Guard::request(rpc::SET_GROUP), alter)
        .delete(
            "/v1/groups/{name}",
            Guard::request_named(rpc::CHANGE_GROUP, "group.delete"),
            remove,
        )
        .get(
            "/v1/groups/{name}/aside",
            Guard::request(rpc::LIST_PARKED),
            aside,
        )
        .post(
            "/v1/groups/{name}/drop",
            Guard::request(rpc::DROP_PARKED).with_topic_in_body(),
            drop_aside,
        )
        .post(
            "/v1/groups/{name}/reset",
            Guard::request_named(rpc::CHANGE_GROUP, RESET).with_topic_in_body(),
            reset,
        )
        .post(
            "/v1/groups/{name}/redrive",
            Guard::request_named(rpc::CHANGE_GROUP, REDRIVE).with_topic_in_body(),
            redrive,
        )
}

/// Other parameters are ignored: programs may send them.
#[derive(Deserialize)]
struct DescriptionQuery {
    /// Whether an answer may leave out partitions without a leader.
    partial: Option<bool>,
}

impl DescriptionQuery {
    fn check(&self, missing: Option<quorate::Error>) -> Result<(), Problem> {
        let missing = missing.filter(|_| self.partial != Some(true));
        missing.map_or(Ok(()), |missing| Err(missing.into()))
    }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    QueryParameters(wanted): QueryParameters<DescriptionQuery>,
) -> Result<Json<GroupsView>, Problem> {
    let groups = app.admin_for(&caller).partial_groups().await?;
    let view = GroupsView::from(&groups);
    wanted.check(groups.missing)?;
    Ok(Json(view))
}

async fn describe(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    QueryParameters(wanted): QueryParameters<DescriptionQuery>,
) -> Result<Json<GroupDescriptionView>, Problem> {
    let group = app.admin_for(&caller).partial_group(&group).await?;
    let view = GroupDescriptionView::from(&group);
    wanted.check(group.missing)?;
    Ok(Json(view))
}

/// Repeating the request is harmless: it answers 201 first, then 200. If the group exists with other settings, it answers 409.
async fn create(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    request: Request,
) -> Result<Response, Problem> {
    let wanted = app.admin_for(&caller).create_group(&group);
    let group = configure(&app, wanted, request).await?;
    let status = match group.changed {
        true => StatusCode::CREATED,
        false => StatusCode::OK,
    };
    Ok((status, Json(ConfiguredGroupView::from(&group))).into_response())
}

/// Changes the settings that the body names.
async fn alter(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    request: Request,
) -> Result<Response, Problem> {
    let wanted = app.admin_for(&caller).alter_group(&group);
    let group = configure(&app, wanted, request).await?;
    Ok(Json(ConfiguredGroupView::from(&group)).into_response())
}

async fn configure(
    app: &App,
    mut wanted: ConfigureGroup,
    request: Request,
) -> Result<ConfiguredGroup, Problem> {
    let settings: Settings = body::json(request, app.body_budget(), DOCUMENT_BYTES_MAX).await?;
    for (name, value) in settings {
        wanted = wanted.set(&name, &value.into_text());
    }
    Ok(wanted.await?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AsideQuery {
    topic: Option<String>,
    after: Option<String>,
    limit: Option<usize>,
}

fn address(field: &str, text: &str) -> Result<RecordAddress, Problem> {
    text.parse()
        .map_err(|problem| Problem::invalid(format!("`{field}`: {problem}")))
}

/// Lists the records that the group has parked.
async fn aside(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    QueryParameters(wanted): QueryParameters<AsideQuery>,
) -> Result<Response, Problem> {
    let topic = named(wanted.topic.as_deref())?;
    let after = wanted
        .after
        .map(|after| address("after", &after))
        .transpose()?;
    let limit = wanted.limit.unwrap_or(AsideRecords::PAGE_MAX);
    let admin = app.admin_for(&caller);
    let aside = admin
        .list_aside_page(&group, topic, after.as_ref(), limit)
        .await?;
    Ok(Json(AsideView::new(&group, &aside)).into_response())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordsToDrop {
    records: Vec<String>,
}

/// Counts records as done that the group has parked.
async fn drop_aside(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    request: Request,
) -> Result<Response, Problem> {
    let wanted: RecordsToDrop = body::json(request, app.body_budget(), DOCUMENT_BYTES_MAX).await?;
    let mut records = Vec::new();
    for text in &wanted.records {
        let record = address("records", text)?;
        app.authorize(
            &caller,
            rpc::DROP_PARKED.spec.audit_name,
            changing(&group, Some(&record.topic)),
        )?;
        records.push(record);
    }
    let records = app.admin_for(&caller).drop_aside(&group, &records).await?;
    Ok(Json(DropView {
        name: &group,
        records,
    })
    .into_response())
}

#[derive(Serialize)]
struct GroupDeletion {
    group: String,
    deleted: bool,
}

async fn remove(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
) -> Result<Json<GroupDeletion>, Problem> {
    app.admin_for(&caller).delete_group(&group).await?;
    let deleted = true;
    Ok(Json(GroupDeletion { group, deleted }))
}

/// Named like the options of `quorate group reset`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewPosition {
    to: String,
    topic: Option<String>,
    dry_run: Option<bool>,
}

/// Lets the group continue at another position.
async fn reset(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    request: Request,
) -> Result<Json<ResetView>, Problem> {
    let wanted: NewPosition = body::json(request, app.body_budget(), DOCUMENT_BYTES_MAX).await?;
    let topic = named(wanted.topic.as_deref())?;
    app.authorize(&caller, RESET, changing(&group, topic))?;
    let to = Start::from_str(&wanted.to)
        .map_err(|problem| Problem::invalid(format!("`to`: {problem}")))?;
    let mut reset = app.admin_for(&caller).reset_group(&group, to);
    if let Some(topic) = topic {
        reset = reset.topic(topic);
    }
    let dry_run = wanted.dry_run.unwrap_or_default();
    if dry_run {
        reset = reset.dry_run();
    }
    let positions = reset.await?;
    Ok(Json(ResetView::new(&group, !dry_run, &positions)))
}

/// The access of a change in one topic of a group, or in all.
const fn changing<'a>(group: &'a str, topic: Option<&'a str>) -> Access<'a> {
    Access {
        topic,
        ..Access::to(Permission::ManageGroup).in_group(group)
    }
}

/// The topic that a request names; `None`: all topics of the group.
fn named(topic: Option<&str>) -> Result<Option<&str>, Problem> {
    match topic {
        Some("") => Err(Problem::invalid(
            "`topic` is empty: leave it out for all topics of the group",
        )),
        topic => Ok(topic),
    }
}

/// Named like the options of `quorate group redrive`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RecordsAside {
    dead_letters: Option<bool>,
    topic: Option<String>,
    dry_run: Option<bool>,
}

/// Brokers of version 0.2 do not authorize callers, so the permissions for the topics are also checked here.
async fn redrive_letters(
    app: &App,
    caller: &Caller,
    group: &str,
    dry_run: bool,
) -> Result<u64, Problem> {
    let admin = app.admin_for(caller);
    if let Some(topic) = admin.dead_letter_topic(group).await? {
        app.authorize_stream(caller, Access::to(Permission::Read).on(&topic))?;
    }
    let (app, caller) = (app.clone(), caller.clone());
    let letters = admin
        .redrive_dead_letters(group)
        .check_topics(move |topic| {
            let checked = app.authorize_stream(&caller, Access::to(Permission::Publish).on(topic));
            checked.map_err(|problem| problem.detail().to_owned())
        });
    Ok(if dry_run { letters.dry_run() } else { letters }.await?)
}

/// Delivers the records again that the group has parked, or its dead letters.
async fn redrive(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    request: Request,
) -> Result<Response, Problem> {
    let wanted: RecordsAside = body::json(request, app.body_budget(), DOCUMENT_BYTES_MAX).await?;
    let topic = named(wanted.topic.as_deref())?;
    app.authorize(&caller, REDRIVE, changing(&group, topic))?;
    let dry_run = wanted.dry_run.unwrap_or_default();
    let admin = app.admin_for(&caller);
    let records = match (wanted.dead_letters.unwrap_or_default(), dry_run) {
        (true, _) if topic.is_some() => {
            let detail = "`dead_letters` moves the letters of all topics: leave out `topic`";
            return Err(Problem::invalid(detail));
        }
        (true, _) => redrive_letters(&app, &caller, &group, dry_run).await?,
        (false, true) => admin.count_aside(&group, topic).await?,
        (false, false) => admin.redrive_group(&group, topic).await?,
    };
    Ok(Json(RedriveView::new(&group, dry_run, records)).into_response())
}
