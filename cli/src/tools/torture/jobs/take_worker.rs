//! Workers that get their jobs from `take`, by polling or as an event stream, and answer with
//! `settle`.

use std::convert::Infallible;

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::tools::torture::http::client::{GatewayClient, ResumedStream};
use crate::tools::torture::http::error::AttemptError;
use crate::tools::torture::http::gateways::{GatewayRequest, Gateways};
use crate::tools::torture::jobs::group::WorkerGroup;
use crate::tools::torture::jobs::job::{POLL_INTERVAL, SLOTS};
use crate::tools::torture::jobs::running::{HOLD_MS, JobHold, RunningJobs};

/// How long a `take` waits for a job: half of the time for an attempt.
const WAIT_MS: u64 = 5_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum TakeMode {
    Polling,
    EventStream,
}

/// Runs jobs for ever.
pub(super) async fn work(gateways: Gateways, group: WorkerGroup, worker: usize, mode: TakeMode) {
    let client = |number| GatewayClient::new(&gateways, group.calls.clone(), number);
    let running = Mutex::new(RunningJobs::new(group.clone(), worker));
    let taker = JobTaker {
        group: &group,
        running: &running,
        mode,
    };

    // Any gateway must accept the answers, so they begin at another one.
    let settling = settle(client(worker + 1), &group, &running);
    tokio::join!(client(worker).keep_streaming(taker), settling);
}

async fn settle(mut client: GatewayClient, group: &WorkerGroup, running: &Mutex<RunningJobs>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(answers) = running.lock().collect_answers() else {
            continue;
        };

        let path = format!("/v1/groups/{}/settle", group.name);
        let request = GatewayRequest::json(path, &answers.request().into());
        if let Some(SettledFields { lost }) = client.call(&request).await {
            running.lock().apply_reply(&answers, &lost);
        }
    }
}

#[derive(Deserialize)]
struct SettledFields {
    lost: Vec<String>,
}

#[derive(Deserialize)]
struct TakenFields {
    records: Vec<Value>,
}

struct JobTaker<'a> {
    group: &'a WorkerGroup,
    running: &'a Mutex<RunningJobs>,
    mode: TakeMode,
}

impl ResumedStream for JobTaker<'_> {
    fn name(&self) -> &'static str {
        "take"
    }

    async fn run(
        &mut self,
        client: &mut GatewayClient,
        has_progressed: &mut bool,
    ) -> Result<Infallible, AttemptError> {
        let ended = match self.mode {
            TakeMode::Polling => self.poll(client, has_progressed).await,
            TakeMode::EventStream => self.stream(client, has_progressed).await,
        };
        self.running.lock().end_connection();
        ended
    }
}

impl JobTaker<'_> {
    async fn poll(
        &self,
        client: &mut GatewayClient,
        has_progressed: &mut bool,
    ) -> Result<Infallible, AttemptError> {
        let WorkerGroup { name, topic, .. } = self.group;
        loop {
            let free = SLOTS.saturating_sub(self.running.lock().count());
            if free == 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }

            let body =
                json!({"topics": [topic], "max": free, "wait_ms": WAIT_MS, "hold_ms": HOLD_MS});
            let request = GatewayRequest::json(format!("/v1/groups/{name}/take"), &body);
            let since = client.calls.now();
            let TakenFields { records } = client.attempt(&request).await?;
            *has_progressed = true;

            for record in &records {
                self.running
                    .lock()
                    .start(record, JobHold::Lease { since })?;
            }
        }
    }

    async fn stream(
        &self,
        client: &GatewayClient,
        has_progressed: &mut bool,
    ) -> Result<Infallible, AttemptError> {
        let WorkerGroup { name, topic, .. } = self.group;
        let path = format!("/v1/groups/{name}/take?topics={topic}&max={SLOTS}&hold_ms={HOLD_MS}");

        let hold = JobHold::Lease {
            since: client.calls.now(),
        };

        let mut events = client.open_events(GatewayRequest::get(path)).await?;
        loop {
            let event = events.next().await?;
            self.running.lock().start(&event.data, hold)?;
            *has_progressed = true;
        }
    }
}
