//! Workers that join their group on a WebSocket.

use std::convert::Infallible;

use serde_json::{Value, json};
use tokio::time::MissedTickBehavior;

use crate::tools::torture::http::client::{GatewayClient, ResumedStream};
use crate::tools::torture::http::error::AttemptError;
use crate::tools::torture::http::gateways::Gateways;
use crate::tools::torture::http::socket::GatewaySocket;
use crate::tools::torture::jobs::group::WorkerGroup;
use crate::tools::torture::jobs::job::{POLL_INTERVAL, SLOTS};
use crate::tools::torture::jobs::running::{JobHold, RunningJobs};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinMode {
    /// The worker joins with `resume`, and keeps its jobs when it reconnects.
    Leases,
    /// Its jobs end with its connection.
    Plain,
}

/// Runs jobs for ever.
pub(super) async fn work(gateways: Gateways, group: WorkerGroup, worker: usize, mode: JoinMode) {
    let client = GatewayClient::new(&gateways, group.calls.clone(), worker);
    let running = RunningJobs::new(group, worker);
    client.keep_streaming(SocketWorker { running, mode }).await;
}

struct SocketWorker {
    running: RunningJobs,
    mode: JoinMode,
}

impl ResumedStream for SocketWorker {
    fn name(&self) -> &'static str {
        "join"
    }

    async fn run(
        &mut self,
        client: &mut GatewayClient,
        has_progressed: &mut bool,
    ) -> Result<Infallible, AttemptError> {
        let mut socket = client.open_socket().await?;
        let hold = self.join(&mut socket).await?;
        *has_progressed = true;

        let ended = self.serve(&mut socket, hold).await;
        self.running.end_connection();
        ended
    }
}

impl SocketWorker {
    /// Returns what holds the jobs of this connection.
    async fn join(&self, socket: &mut GatewaySocket) -> Result<JobHold, AttemptError> {
        let WorkerGroup { name, topic, .. } = &self.running.group;
        let plain = json!({"type": "join", "group": name, "topics": [topic], "max": SLOTS});
        let refuse = |event: &Value| Err(AttemptError::unexpected(event));

        if self.mode == JoinMode::Leases {
            let resume = self.running.receipts();
            let request = json!({
                "type": "join", "group": name, "topics": [topic], "max": SLOTS, "resume": resume,
            });
            let ack = socket.request(&request, refuse).await?;
            return match ack.get("lease_ms") {
                Some(_) => Ok(JobHold::Resumable),
                None => Err(AttemptError::unexpected(ack)),
            };
        }

        socket.request(&plain, refuse).await?;
        Ok(JobHold::Connection)
    }

    async fn serve(
        &mut self,
        socket: &mut GatewaySocket,
        hold: JobHold,
    ) -> Result<Infallible, AttemptError> {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                event = socket.next() => self.running.start(&event?, hold)?,
                _ = ticks.tick() => self.settle(socket, hold).await?,
            }
        }
    }

    async fn settle(
        &mut self,
        socket: &mut GatewaySocket,
        hold: JobHold,
    ) -> Result<(), AttemptError> {
        while let Some(answers) = self.running.collect_answers() {
            let mut request = answers.request();
            request.insert("type".to_owned(), "settle".into());

            let start = |event: &Value| self.running.start(event, hold);
            match socket.request(&request.into(), start).await {
                Ok(_) => self.running.apply_reply(&answers, &[]),
                // A fault may end a session or a lease. The error does not say of which job, so the
                // end of the connection must give back the others.
                Err(error) if error.is_refusal() => {
                    self.running.apply_reply(&answers, &answers.receipts());
                    let calls = &self.running.group.calls;
                    calls.note_timeout(format_args!("settle: {}", error.text));
                    return Err(AttemptError::disconnected("an answer was refused"));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
