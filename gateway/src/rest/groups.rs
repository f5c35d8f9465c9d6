//! Creates, lists, describes, changes, redrives and deletes consumer groups, and lists and
//! drops their parked records.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use quorate::admin::{ConfigureGroup, ConfiguredGroup, ParkedRecords, RecordAddress};
use quorate_json::{
    ConfiguredGroupView, DropView, GroupDetailsView, GroupListView, ParkedView, RedriveView,
};
use quorate_protocol::{Access, Permission, rpc};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::parameters::{GroupPath, QueryParameters};
use crate::request::settings::GroupSettingsBody;
use crate::response::json_response::JsonResponse;
use crate::routes::{Guard, Routes};

/// The action name in the audit log.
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
            list_parked,
        )
        .post(
            "/v1/groups/{name}/drop",
            Guard::request(rpc::DROP_PARKED).with_topic_in_body(),
            drop_parked,
        )
        .post(
            "/v1/groups/{name}/redrive",
            Guard::request_named(rpc::CHANGE_GROUP, REDRIVE).with_topic_in_body(),
            redrive,
        )
}

/// Unknown parameters are ignored, because existing clients may send them.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct DescriptionQuery {
    /// Leave out partitions without a leader instead of responding with 503.
    partial: Option<bool>,
}

impl DescriptionQuery {
    fn check(&self, missing: Option<quorate::Error>) -> Result<(), Problem> {
        let missing = missing.filter(|_| self.partial != Some(true));
        missing.map_or(Ok(()), |missing| Err(missing.into()))
    }
}

/// Lists all consumer groups.
///
/// * status 200: The groups, sorted by name.
async fn list(
    State(app): State<App>,
    caller: Caller,
    QueryParameters(wanted): QueryParameters<DescriptionQuery>,
) -> Result<Json<GroupListView>, Problem> {
    let groups = app.admin_for(&caller).partial_groups().await?;
    let view = GroupListView::from(&groups);
    wanted.check(groups.missing)?;
    Ok(Json(view))
}

/// Describes a consumer group, its members and its position in each partition.
///
/// * status 200: The group.
async fn describe(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    QueryParameters(wanted): QueryParameters<DescriptionQuery>,
) -> Result<Json<GroupDetailsView>, Problem> {
    let group = app.admin_for(&caller).partial_group(&group).await?;
    let view = GroupDetailsView::from(&group);
    wanted.check(group.missing)?;
    Ok(Json(view))
}

/// Creates a consumer group before its first member joins. Repeating the request has no effect.
///
/// If the group exists with other settings, the status is 409.
///
/// * status 200: The group already existed with these settings.
/// * status 201: The group was created, or has gained a topic.
async fn create(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<GroupSettingsBody>,
) -> Result<(StatusCode, JsonResponse<ConfiguredGroupView<'static>>), Problem> {
    let wanted = app.admin_for(&caller).create_group(&group);
    let group = configure(&app, &caller, &group, wanted, body).await?;
    let status = if group.changed {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    Ok((status, JsonResponse::new(ConfiguredGroupView::from(&group))))
}

/// Changes the settings of a consumer group that the body names. Its members may be connected.
///
/// * status 200: The settings.
async fn alter(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<GroupSettingsBody>,
) -> Result<JsonResponse<ConfiguredGroupView<'static>>, Problem> {
    let wanted = app.admin_for(&caller).alter_group(&group);
    let group = configure(&app, &caller, &group, wanted, body).await?;
    Ok(JsonResponse::new(ConfiguredGroupView::from(&group)))
}

async fn configure(
    app: &App,
    caller: &Caller,
    group: &str,
    mut wanted: ConfigureGroup,
    body: JsonBody<GroupSettingsBody>,
) -> Result<ConfiguredGroup, Problem> {
    let (GroupSettingsBody { settings, topics }, _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
    for (name, value) in settings {
        wanted = wanted.set(&name, &value);
    }
    for topic in &topics {
        // The topic is looked up with the broker's rights, which would reveal whether it exists.
        let action = rpc::ADD_GROUP_TOPIC.spec.audit_name;
        app.authorize(caller, action, changing(group, Some(topic)))?;
        wanted = wanted.topic(topic);
    }
    Ok(wanted.await?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct ParkedQuery {
    /// Only this topic.
    topic: Option<String>,
    /// Only the records after this one: TOPIC/PARTITION@OFFSET.
    after: Option<String>,
    /// The maximum number of records in the page.
    #[cfg_attr(test, schemars(range(min = 1, max = ParkedRecords::PAGE_MAX), extend("default" = ParkedRecords::PAGE_MAX)))]
    limit: Option<usize>,
}

pub(super) fn address(field: &str, text: &str) -> Result<RecordAddress, Problem> {
    text.parse()
        .map_err(|problem| Problem::invalid(format!("`{field}`: {problem}")))
}

/// Lists the records that a consumer group has parked.
///
/// * status 200: A page of the records.
async fn list_parked(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    QueryParameters(wanted): QueryParameters<ParkedQuery>,
) -> Result<JsonResponse<ParkedView<'static>>, Problem> {
    let topic = named(wanted.topic.as_deref())?;
    if let Some(topic) = topic {
        // The topic is looked up with the broker's rights, which would reveal whether it exists.
        let spec = rpc::LIST_PARKED.spec;
        let access = Access::to(spec.permission).in_group(&group).on(topic);
        app.authorize(&caller, spec.audit_name, access)?;
    }
    let after = wanted
        .after
        .map(|after| address("after", &after))
        .transpose()?;
    let limit = wanted.limit.unwrap_or(ParkedRecords::PAGE_MAX);
    let admin = app.admin_for(&caller);
    let parked = admin
        .list_parked_page(&group, topic, after.as_ref(), limit)
        .await?;
    Ok(JsonResponse::new(ParkedView::new(&group, &parked)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct RecordsToDrop {
    /// Each record as TOPIC/PARTITION@OFFSET.
    #[cfg_attr(test, schemars(length(min = 1)))]
    records: Vec<String>,
}

/// Marks parked records of a consumer group as done. If one is not parked, none is dropped.
///
/// * status 200: How many records were dropped.
async fn drop_parked(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<RecordsToDrop>,
) -> Result<JsonResponse<DropView<'static>>, Problem> {
    let (wanted, _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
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
    let records = app.admin_for(&caller).drop_parked(&group, &records).await?;
    Ok(JsonResponse::new(DropView {
        name: &group,
        records,
    }))
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct GroupDeletion {
    group: String,
    deleted: bool,
}

/// Deletes a consumer group and its positions. Its members are stopped.
///
/// * status 200: The group was deleted.
async fn remove(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
) -> Result<Json<GroupDeletion>, Problem> {
    app.admin_for(&caller).delete_group(&group).await?;
    let deleted = true;
    Ok(Json(GroupDeletion { group, deleted }))
}

/// The access needed to change a consumer group in one topic, or in all.
pub(super) const fn changing<'a>(group: &'a str, topic: Option<&'a str>) -> Access<'a> {
    Access {
        topic,
        ..Access::to(Permission::ManageGroup).in_group(group)
    }
}

/// The topic that a request names; `None`: all topics of the group.
pub(super) fn named(topic: Option<&str>) -> Result<Option<&str>, Problem> {
    match topic {
        Some("") => Err(Problem::invalid(
            "`topic` is empty: leave it out for all topics of the group",
        )),
        topic => Ok(topic),
    }
}

/// The fields are named like the options of `quorate group redrive`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct RecordsToRedrive {
    /// Publish the dead letters of the group to the topics that they came from. Other groups skip
    /// the copies, but plain subscribers and all groups of a
    /// compacted topic get them too.
    dead_letters: Option<bool>,
    /// Only this topic. Default: all topics that the group has consumed.
    topic: Option<String>,
    /// Only count the records, change nothing.
    dry_run: Option<bool>,
}

/// A dry run publishes nothing that a broker could refuse, so the permissions for the topics are
/// also checked here.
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
    let app = app.clone();
    let caller = caller.clone();
    let letters = admin
        .redrive_dead_letters(group)
        .check_topics(move |topic| {
            let checked = app.authorize_stream(&caller, Access::to(Permission::Publish).on(topic));
            checked.map_err(|problem| problem.detail().to_owned())
        });
    Ok(if dry_run { letters.dry_run() } else { letters }.await?)
}

/// Redelivers the records that a consumer group has parked, or its dead letters.
///
/// * status 200: How many records are redelivered, or would be.
async fn redrive(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<RecordsToRedrive>,
) -> Result<JsonResponse<RedriveView<'static>>, Problem> {
    let (wanted, _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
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
        (false, true) => admin.count_parked(&group, topic).await?,
        (false, false) => admin.redrive_group(&group, topic).await?,
    };
    Ok(JsonResponse::new(RedriveView::new(
        &group, dry_run, records,
    )))
}
