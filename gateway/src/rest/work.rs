//! Leases records of a work queue to callers, and settles them.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use quorate::{ErrorCode, LoanReceipt};
use quorate_json::{InheritedView, RecordView};
use quorate_protocol::{Access, Permission, rpc};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::clients::queue_members::{MemberKey, TakenBatch, TakenRecord};
use crate::host::Caller;
use crate::live::reply_writer::TopicGap;
use crate::problem::Problem;
use crate::request::body::{DOCUMENT_BYTES_MAX, JsonBody};
use crate::request::parameters::GroupPath;
use crate::request::settlement::Settle;
use crate::request::worker::CallerAddress;
use crate::response::json_response::JsonResponse;
use crate::rest::work_stream;
use crate::routes::{Guard, Routes};

/// Records in one response.
pub(super) const RECORDS_MAX: usize = 1_000;
pub(super) const RECORDS_DEFAULT: u64 = 10;
/// The body of `settle`: enough for the records of one response, each with a reason.
const SETTLE_BYTES_MAX: usize = 2 << 20;
const WAIT_DEFAULT_MS: u64 = 10_000;
const WAIT_MAX_MS: u64 = 60_000;
pub(super) const HOLD_DEFAULT_MS: u64 = 60_000;
pub(super) const HOLD_MIN_MS: u64 = 1_000;
pub(super) const HOLD_MAX_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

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
            Guard::request(rpc::ANSWER_DELIVERIES),
            settle,
        )
}

/// Which records of a work queue to take.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Take {
    /// Names, in which `*` stands for any characters.
    #[cfg_attr(test, schemars(length(min = 1, max = 64)))]
    pub(super) topics: Vec<String>,
    /// The maximum number of records.
    #[cfg_attr(test, schemars(extend("default" = RECORDS_DEFAULT), range(min = 1, max = RECORDS_MAX)))]
    pub(super) max: Option<usize>,
    /// How long to wait for the first record.
    #[cfg_attr(test, schemars(extend("default" = WAIT_DEFAULT_MS), range(max = WAIT_MAX_MS)))]
    pub(super) wait_ms: Option<u64>,
    /// The lease time: a record that is not settled within it is redelivered.
    #[cfg_attr(test, schemars(extend("default" = HOLD_DEFAULT_MS), range(min = HOLD_MIN_MS, max = HOLD_MAX_MS)))]
    pub(super) hold_ms: Option<u64>,
    /// `key` keeps the records of each key in order. Default: the order of the group; `none` for a
    /// new one.
    #[cfg_attr(test, schemars(extend("enum" = ["none", "key"])))]
    pub(super) order: Option<String>,
    /// The name of the worker in the list of jobs, at most 128 bytes.
    pub(super) name: Option<String>,
}

impl Take {
    /// Checks everything but the wait. Returns the key of the group member that receives the
    /// records, and how many the caller wants at once.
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
        let max = self.max.map(|max| max as u64);
        let max = between("max", max, RECORDS_DEFAULT, (1, 1_000))?;
        let hold = (HOLD_MIN_MS, HOLD_MAX_MS);
        let hold = between("hold_ms", self.hold_ms, HOLD_DEFAULT_MS, hold)?;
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

/// A record of a work queue that is leased to the caller.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(extend("without" = ["late"])))]
pub(super) struct TakenView<'a> {
    #[serde(flatten)]
    record: RecordView<'a>,
    /// How many times the record was delivered, this time included.
    #[cfg_attr(test, schemars(range(min = 1)))]
    attempt: u32,
    /// Like result_id, but the same for all groups: if two of them publish with it to one topic,
    /// the messages of one are dropped as duplicates.
    #[cfg_attr(test, schemars(extend("format" = "uuid")))]
    derived_id: String,
    /// The same in every delivery of this record to this group, and unique to both: an id for a
    /// message about the record, or a unique key in a database.
    #[cfg_attr(test, schemars(extend("format" = "uuid")))]
    result_id: String,
    /// With partition and offset, identifies the record. A topic that is created again has another
    /// id.
    #[cfg_attr(test, schemars(extend("format" = "uuid")))]
    topic_id: String,
    /// Identifies this delivery when it is settled.
    receipt: String,
}

impl<'a> From<&'a TakenRecord> for TakenView<'a> {
    fn from(taken: &'a TakenRecord) -> Self {
        Self {
            record: RecordView(&taken.record),
            attempt: taken.attempt,
            derived_id: taken.record.derived_id(0).to_string(),
            result_id: taken.result_id.to_string(),
            topic_id: taken.receipt.topic().to_string(),
            receipt: taken.receipt.to_string(),
        }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct TakenRecords<'a> {
    records: Vec<TakenView<'a>>,
    /// Jobs that were removed from their topic before the group had finished them. Each gap is in
    /// one response only, which may have no records.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gaps: Vec<TopicGap<'a>>,
    /// Only without records: one for each named topic that does not exist.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// Settings of the group that the request did not ask for, or that have no effect for this
    /// caller.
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
    if (min..=max).contains(&value) {
        Ok(value)
    } else {
        Err(Problem::invalid(format!(
            "`{name}` must be from {min} to {max}, not {value}"
        )))
    }
}

/// Takes records of a work queue. Each comes with a receipt by which it is settled.
///
/// * status 200: The records; none if none arrived in time, or if a gap has ended the wait.
async fn take(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    address: CallerAddress,
    body: JsonBody<Take>,
) -> Result<JsonResponse<TakenRecords<'static>>, Problem> {
    // The checked parameters are small, and a long wait must not hold the memory for acks.
    let (params, _) = body.read(DOCUMENT_BYTES_MAX).await?;
    let wait = between("wait_ms", params.wait_ms, WAIT_DEFAULT_MS, (0, WAIT_MAX_MS))?;
    let worker = address.worker(params.name.as_deref())?;
    let (member, max) = params.check(&app, &caller, group)?;
    let wait = Duration::from_millis(wait);

    let memory = app.memory_for(&caller);
    let TakenBatch {
        records: storing,
        inherited,
        permit,
    } = tokio::select! {
        biased;
        withdrawn = app.access_withdrawn(&caller, &member.topics) => return Err(withdrawn),
        () = app.stop().cancelled() => {
            let detail = "this broker is shutting down: take records at another gateway";
            return Err(Problem::of(ErrorCode::DRAINING, detail));
        }
        taken = app.queue_members().take(&member, &worker, max, wait, &memory) => taken?,
    };

    // Nothing interrupts this, because a lease of which no worker knows delays its record.
    let taken: Vec<_> = storing.await?.into_iter().map(TakenRecord::from).collect();
    if taken.is_empty() {
        app.check_staying(&member.topics)?;
    }
    let records = taken.iter().map(TakenView::from).collect();
    let warnings = if taken.is_empty() {
        app.queue_members().warnings(&member).await
    } else {
        Vec::new()
    };
    let inherited = inherited.iter().map(InheritedView::from).collect();
    // After everything that can fail, so that a failed request leaves the gaps to the next one.
    let gaps = app.queue_members().take_gaps(&member);

    let empty = TakenRecords {
        records: Vec::new(),
        gaps: gaps.iter().map(TopicGap::from).collect(),
        warnings,
        inherited,
    };
    app.pages().respond(permit, empty, records).await
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct SettledView {
    settled: u64,
    /// Receipts of records that were already settled or redelivered.
    lost: Vec<String>,
}

fn receipt(text: &str) -> Result<LoanReceipt, Problem> {
    text.parse::<LoanReceipt>().map_err(Problem::invalid)
}

/// Settles records by their receipts. Any gateway of the cluster accepts them.
///
/// * status 200: What was settled.
async fn settle(
    State(app): State<App>,
    caller: Caller,
    GroupPath(group): GroupPath,
    body: JsonBody<Settle>,
) -> Result<Json<SettledView>, Problem> {
    let (request, _permit) = body.read(SETTLE_BYTES_MAX).await?;
    let mut settling = app.client_for(&caller).settle(&group);
    for text in &request.ack {
        settling = settling.ack(receipt(text)?);
    }
    for nack in &request.nack {
        settling = settling.nack(receipt(&nack.receipt)?, nack.reason(), nack.delay());
    }
    for reject in &request.reject {
        settling = settling.reject(receipt(&reject.receipt)?, reject.reason());
    }
    for text in &request.extend {
        settling = settling.extend(receipt(text)?);
    }
    let settled = settling.await?;
    Ok(Json(SettledView {
        settled: settled.settled,
        lost: settled.lost.iter().map(ToString::to_string).collect(),
    }))
}
