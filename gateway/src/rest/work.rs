//! Takes records of a work queue, and takes the answers for them.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::Request;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::response::Response;
use quorate::LoanReceipt;
use quorate_json::InheritedView;
use quorate_json::RecordView;
use quorate_protocol::Access;
use quorate_protocol::Permission;
use quorate_protocol::rpc;
use serde::Deserialize;
use serde::Serialize;

use crate::app::App;
use crate::clients::queue_members::MemberKey;
use crate::clients::queue_members::TakenRecord;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::body;
use crate::request::body::DOCUMENT_BYTES_MAX;
use crate::request::parameters::GroupPath;
use crate::request::settlement::Settle;
use crate::rest::work_stream;
use crate::routes::Guard;
use crate::routes::Routes;

/// Records in one response.
const RECORDS_MAX: usize = 1_000;
/// The body of `settle`: enough for the records of one response, each with a reason.
const ANSWERS_BYTES_MAX: usize = 2 << 20;
const WAIT_MAX_MS: u64 = 60_000;
const HOLD_MIN_MS: u64 = 1_000;
const HOLD_MAX_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

pub(super) fn routes() -> Routes {
    Routes::default()
        .events(
            "/v1/groups/{name}/take",
            Guard::stream(Permission::Subscribe),
            work_stream::stream,
        )
        .post(
            "/v1/groups/{name}/take",
            Guard::stream(Permission::Subscribe),
            take,
        )
        .post(
            "/v1/groups/{name}/settle",
            Guard::request(rpc::ANSWER_LEASES),
            settle,
        )
}

/// Which records a caller wants.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Take {
    pub(super) topics: Vec<String>,
    pub(super) max: Option<usize>,
    pub(super) wait_ms: Option<u64>,
    pub(super) hold_ms: Option<u64>,
    pub(super) order: Option<String>,
}

impl Take {
    /// Checks everything but the wait. Returns the member that gets the records, and how many the caller wants at once.
    pub(super) fn check(
        self,
        app: &App,
        caller: &Caller,
        group: String,
    ) -> Result<(MemberKey, usize), Problem> {
        if self.topics.is_empty() {
            return Err(Problem::invalid("`topics` is empty: name one at least"));
        }
        for topic in &self.topics {
            app.authorize_stream(
                caller,
                Access::to(Permission::Subscribe).on(topic).in_group(&group),
            )?;
        }
        let order = match self.order.as_deref() {
            None => None,
            Some("none") => Some("none"),
            Some("key") => Some("key"),
            Some(other) => {
                let detail = format!(
                    "`order` must be `none` or `key`, not `{other:.32}`: records of a group that keeps the order of partitions \
                     are delivered to connected members"
                );
                return Err(Problem::invalid(detail));
            }
        };
        let max = self.max.map(|max| u64::try_from(max).unwrap_or(u64::MAX));
        let max = between("max", max, 10, (1, 1_000))?;
        let hold = (HOLD_MIN_MS, HOLD_MAX_MS);
        let hold = between("hold_ms", self.hold_ms, 60_000, hold)?;
        let mut topics = self.topics;
        // Their order is the priority, if the group has that setting.
        let mut named = BTreeSet::new();
        topics.retain(|topic| named.insert(topic.clone()));
        let member = MemberKey {
            principal: caller.principal().to_owned(),
            group,
            topics,
            order,
            hold: Duration::from_millis(hold),
        };
        Ok((member, usize::try_from(max).unwrap_or(RECORDS_MAX)))
    }
}

#[derive(Serialize)]
pub(super) struct TakenView<'a> {
    #[serde(flatten)]
    record: RecordView<'a>,
    attempt: u32,
    derived_id: String,
    topic_id: String,
    receipt: String,
}

impl<'a> From<&'a TakenRecord> for TakenView<'a> {
    fn from(taken: &'a TakenRecord) -> Self {
        Self {
            record: RecordView(&taken.record),
            attempt: taken.attempt,
            derived_id: taken.record.derived_id(0).to_string(),
            topic_id: taken.receipt.topic().to_string(),
            receipt: taken.receipt.to_string(),
        }
    }
}

#[derive(Serialize)]
struct TakenRecords<'a> {
    records: Vec<TakenView<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    inherited: Vec<InheritedView>,
}

/// A number from a request, or its default.
fn between(
    name: &str,
    value: Option<u64>,
    default: u64,
    range: (u64, u64),
) -> Result<u64, Problem> {
    let value = value.unwrap_or(default);
    let (min, max) = range;
    match (min..=max).contains(&value) {
        true => Ok(value),
        false => Err(Problem::invalid(format!(
            "`{name}` must be from {min} to {max}, not {value}"
        ))),
    }
}

async fn take(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    request: Request,
) -> Result<Response, Problem> {
    let wanted: Take = body::json(request, app.body_budget(), DOCUMENT_BYTES_MAX).await?;
    let wait = between("wait_ms", wanted.wait_ms, 10_000, (0, WAIT_MAX_MS))?;
    let (member, max) = wanted.check(&app, &caller, group)?;
    let wait = Duration::from_millis(wait);
    let (taken, inherited) = tokio::select! {
        biased;
        withdrawn = app.access_withdrawn(&caller, &member.topics) => return Err(withdrawn),
        taken = app.queue_members().take(&member, max, wait) => taken?,
    };
    let records = taken.iter().map(TakenView::from).collect();
    let warnings = match taken.is_empty() {
        true => app.queue_members().warnings(&member).await,
        false => Vec::new(),
    };
    let inherited = inherited.iter().map(InheritedView::from).collect();
    Ok(Json(TakenRecords {
        records,
        warnings,
        inherited,
    })
    .into_response())
}

#[derive(Serialize)]
struct SettledView {
    settled: u64,
    lost: Vec<String>,
}

fn receipt(text: &str) -> Result<LoanReceipt, Problem> {
    text.parse::<LoanReceipt>().map_err(Problem::invalid)
}

/// Refuses answers for records of topics that the caller may not use, unless the brokers do. Receipts name topics by their ids.
async fn authorize_answers(app: &App, caller: &Caller, answers: &Settle) -> Result<(), Problem> {
    if app.host().brokers_know_callers() || app.check_following(caller, "*").is_ok() {
        return Ok(());
    }
    let receipts = answers.receipts().map(receipt);
    let ids = receipts.map(|receipt| Ok(receipt?.topic()));
    let ids: BTreeSet<_> = ids.collect::<Result<_, Problem>>()?;
    let topics = app.unrestricted_client().admin().topics().await?;
    // The brokers refuse answers for deleted topics.
    for topic in topics.iter().filter(|topic| ids.contains(&topic.id)) {
        let spec = rpc::ANSWER_LEASES.spec;
        app.authorize(
            caller,
            spec.audit_name,
            Access::to(spec.permission).on(&topic.name),
        )?;
    }
    Ok(())
}

async fn settle(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    request: Request,
) -> Result<Json<SettledView>, Problem> {
    let answers: Settle = body::json(request, app.body_budget(), ANSWERS_BYTES_MAX).await?;
    authorize_answers(&app, &caller, &answers).await?;
    let mut settling = app.client_for(&caller).settle(&group);
    for text in &answers.ack {
        settling = settling.ack(receipt(text)?);
    }
    for nack in &answers.nack {
        settling = settling.nack(receipt(&nack.receipt)?, nack.reason(), nack.delay());
    }
    for reject in &answers.reject {
        settling = settling.reject(receipt(&reject.receipt)?, reject.reason());
    }
    for text in &answers.extend {
        settling = settling.extend(receipt(text)?);
    }
    let settled = settling.await?;
    Ok(Json(SettledView {
        settled: settled.settled,
        lost: settled.lost.iter().map(ToString::to_string).collect(),
    }))
}
