//! COPY streams write a partition of a read-only copy. COPY_STATE streams report the state of any
//! partition. Both are for administrators.
//!
//! A COPY stream ends with the first item that fails. The client learns from the next stream where
//! the log ends.

use std::collections::VecDeque;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_net::clients::ListedConnection;
use quorate_net::memory::Purpose;
use quorate_protocol::{
    Access, ConsumerGroupId, Copied, CopyState, CopyStateParams, CopyStep, Credit, ErrorCode, Kind,
    Message, Permission, PositionPiece, PositionPieces, RecordBatch, StreamAccept, StreamOpen,
    Text,
};
use tokio::time::timeout;

use crate::partition::{AppendError, CopyEntry, Partition};
use crate::quotas::{AppendTurn, BatchPermits};
use crate::session::connection::access::HeldGrant;
use crate::session::connection::{Session, open};
use crate::session::stream::{Refusal, Stream, StreamError};
use crate::transport::ReceivedFrame;

/// What an item counts against the credit besides its bytes.
const ITEM_BYTES: u64 = 128;
/// How long a stream waits for a change of the metadata that another broker has already applied.
const METADATA_WAIT: Duration = Duration::from_secs(2);

/// Serves one COPY_STATE stream.
pub(super) async fn serve_state(
    session: &Arc<Session>,
    opened: &StreamOpen,
    stream: &mut Stream,
) -> Result<(), StreamError> {
    let params: CopyStateParams = open::params(opened)?;
    let _backup = open::target(session, opened, Permission::Backup).await?;
    let (partition, _grant) = led_partition(session, opened).await?;
    if params.promoted {
        let mut changes = session.service().metadata().registry().leadership_changes();
        let promoted = changes.wait_for(|_| !partition.is_read_only()).map(drop);
        timeout(METADATA_WAIT, promoted).await.map_err(|_| {
            Refusal::new(
                ErrorCode::LEADER_NOT_READY,
                "the partition has not recorded its promotion yet",
            )
        })?;
    }
    let (mut state, cursors) = partition
        .copy_state(params.positions)
        .await
        .map_err(Refusal::from)?;
    let promoted_at = partition.copy_status().promoted_at();
    state.end = promoted_at.filter(|_| params.promoted).unwrap_or(state.end);
    stream.send(&accept(&state, 0)).await?;
    let topology = session.service().topology();
    for (group, cursor) in cursors {
        // The cursor of a deleted group stays for a few seconds.
        let known = topology.consumer_group_by_id(group);
        let Some(name) = known.map(|known| Text::clipped(&known.name)) else {
            continue;
        };
        let position = cursor.position().clamp(state.end);
        let is_cut = position.reach() < cursor.reach().min(state.end);
        let whole_until = if is_cut { position.reach() } else { state.end };
        let bytes = position.to_bytes();
        for piece in PositionPiece::all(&name, whole_until, &bytes) {
            stream.send(&piece).await?;
        }
    }
    stream.send(&state).await?;
    stream.finish().await
}

/// Serves one COPY stream until either side ends it.
pub(super) async fn serve(
    session: &Arc<Session>,
    opened: &StreamOpen,
    stream: &mut Stream,
) -> Result<(), StreamError> {
    let check = || ready(session.check_stream(Access::to(Permission::ManageCluster)));
    let _managing = session.confirmed(check).await?;
    let (partition, _grant) = led_partition(session, opened).await?;
    let (state, _) = partition.copy_state(false).await.map_err(Refusal::from)?;
    let copying = partition.copy_status().check_copying();
    copying.map_err(|refusal| Refusal::new(refusal.code, refusal.detail))?;
    let lease = session.lease();
    session.allow_unread_batches();
    stream.send(&accept(&state, lease.window())).await?;
    let copying = CopyStream {
        session,
        partition,
        pieces: PositionPieces::default(),
        in_flight: VecDeque::new(),
        bytes: 0,
    };
    copying.run(stream, lease.window()).await
}

async fn led_partition<'a>(
    session: &'a Arc<Session>,
    opened: &StreamOpen,
) -> Result<(Partition, HeldGrant<'a>), Refusal> {
    let (partition, grant) = open::target(session, opened, Permission::Read).await?;
    open::await_leader(session, &partition, opened.deadline_ms).await?;
    Ok((partition, grant))
}

const fn accept(state: &CopyState, credit: u64) -> StreamAccept {
    StreamAccept {
        start: state.end,
        log_start: state.log_start,
        high_watermark: state.end,
        credit: Credit::new(credit),
    }
}

/// One open COPY stream.
struct CopyStream<'a> {
    session: &'a Session,
    partition: Partition,
    pieces: PositionPieces,
    /// The outcome of each item that was queued, and the credit that it uses.
    in_flight: VecDeque<(BoxFuture<'static, Result<(), AppendError>>, u64)>,
    bytes: u64,
}

impl CopyStream<'_> {
    /// No frame is read while `credit` bytes are in flight, so a client that ignores the credit
    /// only waits.
    async fn run(mut self, stream: &mut Stream, credit: u64) -> Result<(), StreamError> {
        let mut is_open = true;
        while is_open || !self.in_flight.is_empty() {
            let can_read = is_open && self.bytes < credit.max(1);
            let oldest = async {
                match self.in_flight.front_mut() {
                    Some((outcome, _)) => outcome.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                outcome = oldest => self.answer(outcome, stream).await?,
                () = self.session.ending() => return Err(self.session.expiry_reason().into()),
                frame = stream.receiver.next(), if can_read => match frame? {
                    Some(frame) => self.append(frame, credit).await?,
                    None => is_open = false,
                },
            }
        }
        stream.finish().await
    }

    /// Answers for the oldest item, and for those after it whose outcome is known too.
    async fn answer(
        &mut self,
        oldest: Result<(), AppendError>,
        stream: &mut Stream,
    ) -> Result<(), StreamError> {
        let (mut next, mut items) = (Some(oldest), 0);
        while let Some(Ok(())) = next {
            self.bytes -= self.in_flight.pop_front().map_or(0, |(_, bytes)| bytes);
            items += 1;
            next = self
                .in_flight
                .front_mut()
                .and_then(|(outcome, _)| outcome.now_or_never());
        }
        if items > 0 {
            stream.send(&Copied { items }).await?;
        }
        Ok(next.unwrap_or(Ok(())).map_err(refusal)?)
    }

    async fn append(&mut self, frame: ReceivedFrame, credit: u64) -> Result<(), StreamError> {
        let mut published = None;
        let entry = match frame.header.kind {
            Kind::COPY_BATCH if self.session.service().refuses_publishing() => {
                return Err(Refusal::new(ErrorCode::DISK_FULL, "the broker's disk is full").into());
            }
            Kind::COPY_BATCH => {
                let batch = RecordBatch::parse(frame.body.freeze());
                let batch = batch.map_err(|error| Refusal::new(error.code(), error.to_string()))?;
                published = Some((u64::from(batch.record_count()), batch.len() as u64));
                CopyEntry::of_batch(batch, self.partition.spec().topic)
            }
            Kind::COPY_STEP => {
                let CopyStep {
                    expected,
                    to,
                    deletes,
                } = CopyStep::decode_frame(&frame.header, &frame.body)?;
                CopyEntry::Step {
                    expected,
                    to,
                    deletes,
                }
            }
            Kind::POSITION_PIECE => {
                let piece = PositionPiece::decode_frame(&frame.header, &frame.body)?;
                let whole = self.pieces.add(&piece);
                let whole = whole.map_err(|error| {
                    Refusal::new(ErrorCode::INVALID_ARGUMENT, error.to_string())
                })?;
                let Some((name, position)) = whole else {
                    return Ok(());
                };
                let group = group_named(self.session, &name).await?;
                self.partition
                    .position_entry(group, position, piece.expected)
                    .map_err(refusal)?
            }
            kind => return Err(StreamError::unexpected(kind, "COPY")),
        };
        let bytes = (entry.size() as u64).saturating_add(ITEM_BYTES);
        let (session, service) = (self.session, self.session.service());
        // While the item waits, the client can send the rest of its credit into QUIC's window.
        let unread = credit.saturating_sub(self.bytes);
        let mut memory = service.memory().charge(Purpose::Producers, bytes + unread);
        let disks = service.disks().of(self.partition.members().brokers());
        let waits = session.waits().clone();
        let turn = tokio::select! {
            biased;
            turn = disks.turn(session.monotonic(), session.holder(), bytes, waits) => turn,
            () = session.ending() => return Err(session.expiry_reason().into()),
        };
        memory.resize(bytes);
        let held = BatchPermits::new(memory, AppendTurn::OnDisk(turn));
        let outcome = self
            .partition
            .copy(entry, Some(held))
            .await
            .map_err(refusal)?;
        let meter = Arc::clone(self.partition.meter());
        let outcome = outcome.inspect(move |outcome| {
            if let (Ok(()), Some((records, bytes))) = (outcome, published) {
                meter.produced.add(records, bytes);
            }
        });
        self.in_flight.push_back((outcome.boxed(), bytes));
        self.bytes += bytes;
        Ok(())
    }
}

async fn group_named(session: &Session, name: &str) -> Result<ConsumerGroupId, Refusal> {
    let groups = session.service().consumer_groups();
    let find = || ready(groups.group(name).map_err(Refusal::from));
    Ok(session.confirmed(find).await?.id)
}

fn refusal(error: AppendError) -> Refusal {
    Refusal::new(error.code, error.detail).led_by(error.leader)
}
