//! Sends messages without waiting for each receipt, and prints the receipts in order.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use quorate::{Delivery, ErrorCode, Producer, Receipt};
use quorate_json::ReceiptView;
use tokio::sync::{mpsc, oneshot};

use crate::commands::publish::source::ValueSource;
use crate::commands::publish::template::Template;
use crate::failure::{Exit, Failure};
use crate::input::values::Rate;
use crate::output::{Output, encoding};
use crate::process::clock;
use crate::process::clock::Instant;
use crate::process::signals::Stop;

/// The most messages without a printed receipt. The client limits their bytes.
const UNREPORTED_MAX: usize = 65_536;

/// The results of a run.
#[derive(Debug)]
pub(super) struct Outcomes {
    pub(super) acked: u64,
    /// The acknowledged messages that the topic had already.
    pub(super) duplicates: u64,
    pub(super) failed: u64,
    /// Why the input was not read to its end.
    pub(super) bad_input: Option<Failure>,
    pub(super) interrupted: bool,
    /// The exit status of the last failure.
    pub(super) last_exit: Exit,
}

/// Publishes all values of a source.
#[derive(Debug)]
pub(super) struct Pipeline {
    pub(super) source: ValueSource,
    pub(super) template: Template,
    pub(super) rate: Option<Rate>,
}

/// What is printed for each message.
#[derive(Clone, Copy)]
struct ReceiptStyle {
    /// There are several messages, so failures are printed with their index.
    many: bool,
    /// Receipts are printed.
    shown: bool,
}

struct SentMessage {
    index: u64,
    line: Option<u64>,
    at: Instant,
    delivery: Result<Delivery, quorate::Error>,
    /// Notifies a waiting sender that the message is stored. Dropped if it is not.
    stored: Option<oneshot::Sender<()>>,
}

impl Pipeline {
    /// Publishes until the source ends, a signal arrives or the producer fails, then waits for the
    /// receipts. A signal during this wait ends it.
    pub(super) async fn run(
        self,
        producer: &Producer,
        output: &Output,
        stop: &mut Stop,
    ) -> Result<Outcomes, Failure> {
        let many = !self.template.single;
        // On a terminal, a progress bar replaces the receipts of a file's messages.
        let watched = self.source.has_progress() && output.is_terminal();
        let style = ReceiptStyle {
            many,
            shown: output.is_json() || !(watched || output.is_quiet()),
        };
        let (queue, sent) = mpsc::channel(UNREPORTED_MAX);
        let mut reporting = pin!(report_all(sent, output, style));
        let sent = tokio::select! {
            sent = self.send_all(producer, output, queue, stop) => sent,
            outcomes = &mut reporting => {
                // Receipts cannot be printed any more. Accepted messages are still published.
                tokio::select! {
                    flushed = producer.flush() => if let Err(error) = flushed {
                        output.failure(&Failure::from(error));
                    },
                    () = stop.requested() => return Err(without_receipts(producer)),
                }
                return outcomes;
            }
        };
        let outcomes = tokio::select! {
            outcomes = reporting => outcomes?,
            () = stop.requested() => return Err(without_receipts(producer)),
        };
        Ok(Outcomes {
            interrupted: matches!(sent, Ok(true)),
            bad_input: sent.err(),
            ..outcomes
        })
    }

    /// Sends until the source ends; returns whether a signal arrived first.
    async fn send_all(
        mut self,
        producer: &Producer,
        output: &Output,
        queue: mpsc::Sender<SentMessage>,
        stop: &mut Stop,
    ) -> Result<bool, Failure> {
        let progress = self.source.progress(output);
        let start = clock::now();
        let mut interrupted = false;
        for index in 0.. {
            let sent = tokio::select! {
                sent = self.send_next(producer, start, index) => sent?,
                () = stop.requested() => {
                    interrupted = true;
                    None
                }
            };
            let Some(mut sent) = sent else { break };
            let (stored, is_stored) = self.template.is_chained().then(oneshot::channel).unzip();
            sent.stored = stored;
            let finished = sent
                .delivery
                .as_ref()
                .is_err_and(|error| !is_about_one_message(error));
            if queue.send(sent).await.is_err() || finished {
                break;
            }
            if let Some(is_stored) = is_stored {
                let is_stored = tokio::select! {
                    stored = is_stored => stored.is_ok(),
                    () = stop.requested() => {
                        interrupted = true;
                        break;
                    }
                };
                if !is_stored {
                    output.note("no later message was sent, because of --expect-end");
                    break;
                }
            }
            self.source.update_progress(&progress, index);
        }
        progress.finish_and_clear();
        Ok(interrupted)
    }

    async fn send_next(
        &mut self,
        producer: &Producer,
        start: Instant,
        index: u64,
    ) -> Result<Option<SentMessage>, Failure> {
        let Some(draft) = self.source.next().await? else {
            return Ok(None);
        };
        if let Some(rate) = self.rate {
            tokio::time::sleep_until(start + rate.due(index)).await;
        }
        let line = draft.line;
        let message = self.template.message(index, draft);
        let at = clock::now();
        let delivery = producer.send(message).await;
        Ok(Some(SentMessage {
            index,
            line,
            at,
            delivery,
            stored: None,
        }))
    }
}

/// The error if the command ends before all receipts arrived.
pub(super) fn without_receipts(producer: &Producer) -> Failure {
    let messages = producer.in_flight();
    if messages == 0 {
        return Failure::silent(Exit::Interrupted);
    }
    let messages = encoding::counted(messages, "message");
    let message = format!("interrupted: no receipt for {messages}; publishing may have succeeded");
    Failure::new(ErrorCode::CANCELLED, Exit::Interrupted, message)
        .with_unknown_outcome()
        .with_help("repeat the whole input with the same --id: a topic stores each id once")
}

/// Whether the error concerns one message only, so that later ones can succeed.
fn is_about_one_message(error: &quorate::Error) -> bool {
    let code = error.code();
    let codes = [
        ErrorCode::BATCH_TOO_LARGE,
        ErrorCode::INVALID_ARGUMENT,
        ErrorCode::UNKNOWN_PARTITION,
    ];
    codes.contains(&code)
}

async fn report_all(
    mut sent: mpsc::Receiver<SentMessage>,
    output: &Output,
    style: ReceiptStyle,
) -> Result<Outcomes, Failure> {
    let mut outcomes = Outcomes {
        acked: 0,
        duplicates: 0,
        failed: 0,
        bad_input: None,
        interrupted: false,
        last_exit: Exit::Done,
    };
    let mut closed = pin!(output.closed());
    loop {
        let next = tokio::select! {
            biased;
            next = sent.recv() => next,
            // Before the first receipt, a message may be in flight, and is published regardless.
            () = &mut closed, if style.shown && outcomes.acked > 0 => return Err(output_closed()),
        };
        let Some(SentMessage {
            index,
            line,
            at,
            delivery,
            stored,
        }) = next
        else {
            break;
        };
        let result = match delivery {
            Ok(delivery) => settle(delivery, output).await?,
            Err(error) => Err(error),
        };
        match result {
            Ok(receipt) => {
                outcomes.acked += 1;
                outcomes.duplicates += u64::from(receipt.duplicate);
                let _ = stored.map(|stored| stored.send(()));
                if style.shown {
                    print(&receipt, at, output).map_err(stopped)?;
                }
            }
            Err(error) => {
                outcomes.failed += 1;
                let failure = Failure::from(error).with_line(line);
                let numbered = style.many || output.is_json();
                let failure = if numbered {
                    failure.with_index(index)
                } else {
                    failure
                };
                outcomes.last_exit = failure.exit();
                output.failure(&failure);
            }
        }
        if sent.is_empty() {
            output.flush().map_err(stopped)?;
        }
    }
    Ok(outcomes)
}

/// If the reader of standard output is gone, publishing stops, which is reported as an error.
fn stopped(failure: Failure) -> Failure {
    if failure.is_silent() {
        output_closed()
    } else {
        failure
    }
}

fn output_closed() -> Failure {
    let message = "standard output was closed: messages accepted before are published, later ones are \
                   not";
    Failure::new(ErrorCode::CANCELLED, Exit::Partly, message)
}

/// Waits for one receipt. Flushes the output first if the receipt is not there yet.
async fn settle(
    delivery: Delivery,
    output: &Output,
) -> Result<Result<Receipt, quorate::Error>, Failure> {
    let mut delivery = pin!(delivery);
    let early = poll_fn(|context| Poll::Ready(delivery.as_mut().poll(context))).await;
    if let Poll::Ready(result) = early {
        return Ok(result);
    }
    output.flush().map_err(stopped)?;
    Ok(delivery.await)
}

pub(super) fn print(receipt: &Receipt, sent: Instant, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(&ReceiptView::from(receipt));
    }
    let Receipt {
        topic, partition, ..
    } = receipt;
    let offset = receipt.offset.map(|offset| format!("@{offset}"));
    let term = receipt.term.map(|term| format!(" term {term}"));
    let offset = offset.unwrap_or_default();
    let term = term.unwrap_or_default();
    let level = receipt.level.as_str();
    let duplicate = if receipt.duplicate { " duplicate" } else { "" };
    let waited = clock::since(sent).as_secs_f64() * 1000.0;
    output.line(format_args!(
        "{topic}/{partition}{offset}{term} {level}{duplicate} {waited:.1} ms"
    ))
}
