//! Lists the unfinished records of a consumer group, and retries or finishes one of them.

use axum::Json;
use axum::extract::State;
use quorate::admin::{JobQuery, RecordAddress};
use quorate_json::{JobChangeView, JobsView};
use quorate_protocol::{Access, OpSpec, rpc};
use serde::Deserialize;

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::parameters::{GroupPath, QueryParameters};
use crate::rest::groups::{address, named};
use crate::routes::{Guard, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .get(
            "/v1/groups/{name}/jobs",
            Guard::request(rpc::LIST_JOB_DETAILS),
            list,
        )
        .post(
            "/v1/groups/{name}/retry",
            Guard::request(rpc::RETRY_JOB).with_topic_in_body(),
            retry,
        )
        .post(
            "/v1/groups/{name}/done",
            Guard::request(rpc::FINISH_JOB).with_topic_in_body(),
            finish,
        )
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct JobParameters {
    /// Only the records in these states, separated by commas: running, retrying, delayed, parked.
    state: Option<String>,
    /// Only this topic.
    topic: Option<String>,
    /// `next` of the page before.
    after: Option<String>,
    /// The maximum number of records in the page.
    #[cfg_attr(test, schemars(range(min = 1, max = quorate::admin::JobPage::LIMIT_MAX), extend("default" = JobQuery::default().limit)))]
    limit: Option<usize>,
    /// Leave out partitions that cannot list their jobs instead of responding with an error.
    partial: Option<bool>,
}

impl JobParameters {
    fn query(&self) -> Result<JobQuery, Problem> {
        let mut query = JobQuery::default();
        query.topic = named(self.topic.as_deref())?.map(str::to_owned);
        let states = self.state.iter().flat_map(|states| states.split(','));
        query.states = states
            .map(str::parse)
            .collect::<Result<_, String>>()
            .map_err(|problem| Problem::invalid(format!("`state`: {problem}")))?;
        let after = self.after.as_deref().map(str::parse).transpose();
        query.after = after.map_err(|problem| Problem::invalid(format!("`after`: {problem}")))?;
        query.limit = self.limit.unwrap_or(query.limit);
        Ok(query)
    }
}

/// A topic is looked up with the broker's rights, which would reveal whether it exists.
fn authorize_topic(
    app: &App,
    caller: &Caller,
    request: OpSpec,
    group: &str,
    topic: &str,
) -> Result<(), Problem> {
    let access = Access::to(request.permission).in_group(group).on(topic);
    app.authorize(caller, request.audit_name, access)
}

/// Lists the running, retrying, delayed and parked records of a consumer group, oldest first.
///
/// Keys and reasons are left out unless the caller may read the topic.
///
/// * status 200: A page of the records.
async fn list(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    QueryParameters(wanted): QueryParameters<JobParameters>,
) -> Result<Json<JobsView>, Problem> {
    let query = wanted.query()?;
    if let Some(topic) = &query.topic {
        authorize_topic(&app, &caller, rpc::LIST_JOB_DETAILS.spec, &group, topic)?;
    }
    let page = app.admin_for(&caller).jobs(&group, &query).await?;
    match page.missing {
        Some(missing) if wanted.partial != Some(true) => Err(missing.into()),
        _ => Ok(Json(JobsView::new(&group, &page))),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct RecordToChange {
    /// The record, as TOPIC/PARTITION@OFFSET.
    record: String,
}

async fn read_record(body: JsonBody<RecordToChange>) -> Result<RecordAddress, Problem> {
    let (wanted, _permit) = body.read(DOCUMENT_BYTES_MAX).await?;
    address("record", &wanted.record)
}

/// Makes one unfinished record of a consumer group due now.
///
/// A running handler is not interrupted. If the record is done or not stored, the status is 409.
///
/// * status 200: The record, with its state before the change.
async fn retry(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<RecordToChange>,
) -> Result<Json<JobChangeView>, Problem> {
    let record = read_record(body).await?;
    authorize_topic(&app, &caller, rpc::RETRY_JOB.spec, &group, &record.topic)?;
    let was = app.admin_for(&caller).retry_job(&group, &record).await?;
    Ok(Json(JobChangeView::retried(&group, &record, was)))
}

/// Marks one unfinished record of a consumer group as done.
///
/// A running handler is not interrupted. If the record is done or not stored, the status is 409.
///
/// * status 200: The record, with its state before the change.
async fn finish(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<RecordToChange>,
) -> Result<Json<JobChangeView>, Problem> {
    let record = read_record(body).await?;
    authorize_topic(&app, &caller, rpc::FINISH_JOB.spec, &group, &record.topic)?;
    let was = app.admin_for(&caller).finish_job(&group, &record).await?;
    Ok(Json(JobChangeView::finished(&group, &record, was)))
}
