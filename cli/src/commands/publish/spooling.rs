//! `quorate pub --spool`: writes the messages to a spool, then forwards it while a broker answers.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use quorate::{ErrorCode, Message, MessageRef, Spool};
use quorate_json::SpoolView;
use quorate_protocol::{DELIVER_AT_HEADER, EXPIRES_HEADER};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use crate::client::settings::Settings;
use crate::commands::publish::draft::Draft;
use crate::commands::publish::pipeline::Pipeline;
use crate::commands::publish::template::Template;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::output::encoding::counted;
use crate::output::spool_notes::{warn_of_exceptions, warn_of_waiting};
use crate::process::clock;
use crate::process::signals::Stop;

/// The most bytes that are read ahead while the spool flushes. They are written with one call.
const AHEAD_BYTES: u64 = 1 << 20;
/// What a message takes besides its value, key and headers.
const MESSAGE_BYTES: usize = 128;
/// How often the end of the command checks for progress.
const PROGRESS_WAIT: Duration = Duration::from_millis(250);
/// Without progress, it ends after this long if no broker is reachable...
const OFFLINE_WAIT: Duration = Duration::from_secs(2);
/// ...and otherwise after this long.
const STALLED_WAIT: Duration = Duration::from_secs(15);
/// The bytes of only this many attempts count as progress until a message is stored.
const TRANSFERS_MAX: usize = 3;

/// A message that was read.
struct ReadMessage<'a> {
    index: u64,
    line: Option<u64>,
    message: Message,
    /// Its share of the bytes that may be read ahead.
    _share: SemaphorePermit<'a>,
}

/// The spool of a `pub` command.
#[derive(Debug)]
pub(super) struct SpoolTarget {
    pub(super) directory: PathBuf,
    pub(super) topic: String,
    pub(super) drain_timeout: Option<Duration>,
}

impl SpoolTarget {
    /// Waiting messages do not change the exit status: a script that took it for a failure would
    /// publish them again.
    pub(super) async fn publish(
        self,
        pipeline: Pipeline,
        settings: &Settings,
        output: &Output,
    ) -> Result<Exit, Failure> {
        let mut stop = Stop::listen()?;
        let spool = settings
            .open_spool(&self.directory, &self.topic, |opening| opening)
            .await?;
        let before = spool.status().await?;
        let mut ended = accept(pipeline, &spool, before.bytes_max, output, &mut stop).await;
        // The records before an invalid one are forwarded, as they are without a spool.
        let has_bad_record = ended
            .as_ref()
            .is_err_and(|failure| failure.has_line() && failure.exit() == Exit::Usage);
        if has_bad_record || matches!(ended, Ok(Exit::Done | Exit::Partly)) {
            let limit = self.drain_timeout.unwrap_or(Duration::MAX);
            tokio::select! {
                _ = tokio::time::timeout(limit, drain_while_answered(&spool)) => {}
                () = stop.requested() => ended = ended.and(Ok(Exit::Interrupted)),
            }
        }
        let closed = spool.close().await;
        let now = spool.status().await?;
        let accepted = now.accepted.saturating_sub(before.accepted);
        let missing = warn_of_exceptions(output, &self.directory, &before, &now);
        warn_of_waiting(output, &self.directory, &now);
        if output.is_json() {
            output.object(&SpoolView::from(&now))?;
        }
        let waits = if now.waiting == 0 {
            ", nothing waits"
        } else {
            ""
        };
        let messages = counted(accepted, "message");
        output.note(format_args!("{messages} accepted by the spool{waits}"));
        match ended.and_then(|exit| Ok(closed.map(|()| exit)?)) {
            Err(failure) if accepted > 0 => {
                output.failure(&failure.with_cause(format!("accepted before: {messages}")));
                Ok(Exit::Partly)
            }
            Ok(Exit::Done) if missing > 0 => Ok(Exit::Partly),
            Ok(Exit::Partly) if accepted == 0 => Ok(Exit::Failed),
            ended => ended,
        }
    }
}

/// Writes the messages until the input ends or a signal arrives. Then it writes what it has read,
/// unless another signal arrives.
async fn accept(
    pipeline: Pipeline,
    spool: &Spool,
    bytes_max: u64,
    output: &Output,
    stop: &mut Stop,
) -> Result<Exit, Failure> {
    let ahead = u32::try_from(AHEAD_BYTES.min(bytes_max / 8)).unwrap_or(u32::MAX);
    let room = Semaphore::new(ahead as usize);
    let (queue, read) = mpsc::channel(ahead as usize / MESSAGE_BYTES);
    let mut writing = pin!(write_all(spool, read, output));
    let input = tokio::select! {
        written = &mut writing => return written,
        input = read_all(pipeline, spool, queue, &room, ahead, output) => input.map(|()| None),
        () = stop.requested() => Ok(Some(Exit::Interrupted)),
    };
    tokio::select! {
        written = writing => written.and_then(|exit| Ok(input?.unwrap_or(exit))),
        () = stop.requested() => Ok(Exit::Interrupted),
    }
}

async fn read_all<'a>(
    mut pipeline: Pipeline,
    spool: &Spool,
    queue: mpsc::Sender<ReadMessage<'a>>,
    room: &'a Semaphore,
    ahead: u32,
    output: &Output,
) -> Result<(), Failure> {
    let (template, start) = (&pipeline.template, clock::now());
    let headers = template
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len() + 8);
    let common =
        MESSAGE_BYTES + template.key.as_ref().map_or(0, String::len) + headers.sum::<usize>();
    let progress = pipeline.source.progress(output);
    for index in 0.. {
        let Some(draft) = pipeline.source.next().await? else {
            break;
        };
        check_record(spool, &draft, template)?;
        pipeline.source.update_progress(&progress, index);
        if let Some(rate) = pipeline.rate {
            tokio::time::sleep_until(start + rate.due(index)).await;
        }
        // A large message takes all the room, and so is written alone.
        let bytes = u32::try_from(common + draft.bytes()).unwrap_or(u32::MAX);
        let Ok(share) = room.acquire_many(bytes.min(ahead)).await else {
            break;
        };
        let read = ReadMessage {
            index,
            line: draft.line,
            message: template.message(index, draft),
            _share: share,
        };
        if queue.send(read).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Lets the spool check the times and the id of one record without writing it. Its error for a
/// whole group would not say which record is invalid.
fn check_record(spool: &Spool, draft: &Draft, template: &Template) -> Result<(), Failure> {
    let mut times = Vec::new();
    for (name, value) in &draft.headers {
        let is_kept_time = match name.as_str() {
            EXPIRES_HEADER => template.ttl.is_none(),
            DELIVER_AT_HEADER => template.delay.is_none(),
            _ => false,
        };
        if is_kept_time {
            times.push((name.as_str(), value.as_deref()));
        }
    }
    if times.is_empty() && draft.id.is_none() {
        return Ok(());
    }

    let checked = spool.messages().push(&MessageRef {
        headers: &times,
        id: draft.id,
        ..MessageRef::default()
    });
    checked.map_err(|error| Failure::from(error).with_line(draft.line))
}

/// A message that is too large is reported and left out. Any other error ends the command.
async fn write_all(
    spool: &Spool,
    mut read: mpsc::Receiver<ReadMessage<'_>>,
    output: &Output,
) -> Result<Exit, Failure> {
    let (mut exit, mut group) = (Exit::Done, Vec::new());
    while read.recv_many(&mut group, usize::MAX).await > 0
        && let Some(&ReadMessage { index, line, .. }) = group.first()
    {
        let count = group.len();
        let named = |error: quorate::Error| Failure::from(error).with_index(index).with_line(line);
        match spool
            .send_all(group.drain(..).map(|read| read.message))
            .await
        {
            Ok(_) => {}
            Err(error) if count == 1 && error.code() == ErrorCode::BATCH_TOO_LARGE => {
                output.failure(&named(error));
                exit = Exit::Partly;
            }
            Err(error) => return Err(named(error)),
        }
    }
    Ok(exit)
}

/// Tells whether a spool makes progress. One batch can take minutes on a narrow link.
#[derive(Debug, Default)]
struct ForwardProgress {
    waiting: Option<u64>,
    busy: Duration,
    /// The attempts that have sent bytes since a message was stored.
    transfers: BTreeSet<u64>,
}

impl ForwardProgress {
    /// Returns whether there was progress since the last call.
    fn update(&mut self, waiting: u64, (attempt, busy): (u64, Duration)) -> bool {
        let has_sent = busy > std::mem::replace(&mut self.busy, busy);
        if self
            .waiting
            .replace(waiting)
            .is_none_or(|before| waiting < before)
        {
            self.transfers.clear();
            return true;
        }
        if has_sent {
            self.transfers.insert(attempt);
        }
        has_sent && self.transfers.len() <= TRANSFERS_MAX
    }
}

/// Returns when nothing waits, the spool is blocked, or it makes no progress.
async fn drain_while_answered(spool: &Spool) {
    let (mut progress, mut since) = (ForwardProgress::default(), clock::now());
    while spool
        .drain(PROGRESS_WAIT)
        .await
        .is_err_and(|error| error.code() == ErrorCode::WAIT_TIMEOUT)
    {
        // The caller reads the status again, and reports an error.
        let Ok(status) = spool.status().await else {
            return;
        };
        if progress.update(status.waiting, spool.transfer()) {
            since = clock::now();
        }
        let is_offline = status
            .error
            .is_some_and(|error| error.code() == ErrorCode::CONNECT);
        if status.blocked
            || clock::since(since)
                >= if is_offline {
                    OFFLINE_WAIT
                } else {
                    STALLED_WAIT
                }
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_an_unfinished_batch_are_progress() {
        let mut progress = ForwardProgress::default();
        let mut update =
            |waiting, attempt, busy| progress.update(waiting, (attempt, Duration::from_secs(busy)));
        assert!((0..100).all(|busy| update(9, 1, busy)));
        assert!(!update(9, 1, 99));
        let repeated = [2, 3, 4].map(|attempt| update(9, attempt, 100 + attempt));
        assert_eq!(repeated, [true, true, false]);
        assert!(update(8, 4, 104) && update(8, 4, 105));
    }
}
