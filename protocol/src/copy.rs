//! Copies of topics: the requests that create and promote them, and the frames of COPY and
//! COPY_STATE streams.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::admin::CreateTopic;
use crate::batch::RecordBatch;
use crate::bounded::{Blob, Bounded, Text};
use crate::consumer_group::GroupSetting;
use crate::frame::{Flags, FrameHeader};
use crate::group_control::PauseTimes;
use crate::group_position::{GroupPosition, PositionError};
use crate::ids::{ClusterId, Offset, Term, TopicId};
use crate::kind::Kind;
use crate::message::{bodies, messages};

/// A batch on a COPY stream may be so much longer than `limits.batch_bytes_max`, like one that is
/// published.
pub const COPY_BATCH_EXTRA_BYTES: usize = 4_080;
const PIECE_BYTES: usize = 60_000;

/// Asks for a read-only topic that is filled through COPY streams.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateCopy {
    /// The new topic. `if_not_exists` accepts only a read-only copy of the same source.
    pub topic: CreateTopic,
    /// The topic that it is a copy of.
    pub source: TopicId,
}

/// Asks to end the read-only state of a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromoteCopy {
    /// Name of the copy.
    pub name: Text<128>,
    /// Id of the copy.
    pub id: TopicId,
}

/// The reply to [`PromoteCopy`]. The partitions follow shortly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPromoted {
    /// Number of partitions.
    pub partitions: u32,
}

/// Asks for the topics that were created as copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListCopies {
    /// Only those whose names come after this one.
    pub after: Text<128>,
}

/// The reply to [`ListCopies`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyList {
    /// The copies, ordered by name.
    pub copies: Bounded<ListedCopy, 1000>,
    /// Whether there are more.
    pub more: bool,
}

/// A topic that was created as a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedCopy {
    /// Name of the copy.
    pub name: Text<128>,
    /// Id of the copy.
    pub id: TopicId,
    /// The topic that it is a copy of.
    pub source: TopicId,
    /// It was not promoted.
    pub read_only: bool,
}

/// Asks to store up to when read-only copies are complete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkCopies {
    /// Ids of the copies. Those that were promoted or deleted are ignored.
    pub copies: Bounded<TopicId, 1000>,
    /// It replaces their earlier marks.
    pub mark: CopyMark,
}

/// Up to when a copy is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyMark {
    /// The copy has the records and positions that its source had at this time of the source's
    /// cluster, in microseconds since the Unix epoch.
    pub complete_until_us: u64,
    /// The cluster that a mirror has read; `None` for a restore.
    pub mirrored_from: Option<ClusterId>,
}

/// A tagged field of the replies that describe copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyMarks {
    /// The marks of the copies in the reply, by their ids. A copy that was never complete has none.
    pub marks: Bounded<(TopicId, CopyMark), 1000>,
    /// The cluster is fenced.
    pub fenced: bool,
}

impl MarkCopies {
    /// The most copies in one request.
    pub const COPIES_MAX: usize = 1000;

    /// A request for these copies.
    pub const fn new(copies: Bounded<TopicId, 1000>, mark: CopyMark) -> Self {
        Self { copies, mark }
    }
}

impl CopyMark {
    /// A mark with these fields.
    pub const fn new(complete_until_us: u64, mirrored_from: Option<ClusterId>) -> Self {
        Self {
            complete_until_us,
            mirrored_from,
        }
    }
}

impl CopyMarks {
    /// A field with these values.
    pub const fn new(marks: Bounded<(TopicId, CopyMark), 1000>, fenced: bool) -> Self {
        Self { marks, fenced }
    }
}

/// Asks for the consumer groups as the metadata has them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListDefinedGroups {
    /// Only those whose names come after this one.
    pub after: Text<128>,
}

/// The reply to [`ListDefinedGroups`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinedGroups {
    /// The groups, ordered by name.
    pub groups: Bounded<DefinedGroup, 200>,
    /// Whether there are more.
    pub more: bool,
}

/// The pauses of a page of [`DefinedGroups`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPauses {
    /// In the order of the page; `None` for a group that is not paused now.
    pub pauses: Bounded<Option<PauseTimes>, 200>,
}

/// A consumer group without its positions. A principal that is not known is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinedGroup {
    /// Name of the group.
    pub name: Text<128>,
    /// When it was created, in microseconds since the Unix epoch.
    pub created_us: u64,
    /// Its settings.
    pub settings: Bounded<GroupSetting, 16>,
    /// The principal that created it.
    pub creator: Text<160>,
    /// The principal that last set `release`.
    pub release_author: Text<160>,
    /// The principal that last set `dead_letter`.
    pub dead_letter_author: Text<160>,
}

/// Asks to create a consumer group as another cluster has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreGroup {
    /// The group.
    pub group: DefinedGroup,
    /// If it exists, change the settings that can change.
    pub overwrite: bool,
}

/// Parameters of a COPY_STATE stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStateParams {
    /// Send the positions of consumer groups.
    pub positions: bool,
    /// Wait until the copy is promoted here, and report the end that it had then.
    pub promoted: bool,
}

/// The last frame of a COPY_STATE stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyState {
    /// First offset in the log.
    pub log_start: Offset,
    /// First uncommitted offset.
    pub end: Offset,
    /// Term of the leader.
    pub term: Term,
    /// The partition belongs to a copy that was not promoted.
    pub read_only: bool,
}

/// Moves the start or the end of a copy's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStep {
    /// The end that the log must have.
    pub expected: Offset,
    /// If this is above the end, the log continues here.
    pub to: Offset,
    /// The records below `to` are deleted. Set unless the topic is compacted.
    pub deletes: bool,
}

/// A part of the bytes of a [`GroupPosition`]. No bytes at all remove the position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionPiece {
    /// Name of the group.
    pub group: Text<128>,
    /// On a COPY stream, the end that the log must have. On a COPY_STATE stream, the end of the
    /// log, or the lower offset at which a position was cut because it is too large.
    pub expected: Offset,
    /// The next bytes.
    pub bytes: Blob<PIECE_BYTES>,
    /// They are the last ones.
    pub last: bool,
}

/// The oldest unanswered items of a COPY stream are committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copied {
    /// How many. A batch, a step and a whole position each count as one.
    pub items: u32,
}

messages! {
    CopyState: COPY_STATE v 1,
    CopyStep: COPY_STEP v 1,
    PositionPiece: POSITION_PIECE v 1,
    Copied: COPIED v 1,
}

bodies! {
    CreateCopy,
    PromoteCopy,
    CopyPromoted,
    ListCopies,
    CopyList,
    MarkCopies,
    CopyMarks,
    ListDefinedGroups,
    DefinedGroups,
    GroupPauses,
    RestoreGroup,
    CopyStateParams,
}

/// The header of the COPY_BATCH frame whose body is this batch. The log must end at the batch's
/// first offset.
pub fn copy_batch_prefix(batch: &RecordBatch) -> Bytes {
    let header = FrameHeader {
        body_len: u32::try_from(batch.len()).unwrap_or(u32::MAX),
        kind: Kind::COPY_BATCH,
        flags: Flags::CRITICAL,
        version: 1,
    };
    Bytes::copy_from_slice(&header.encode())
}

impl PositionPiece {
    /// The pieces of these bytes: at least one.
    pub fn all<'a>(
        group: &'a Text<128>,
        expected: Offset,
        bytes: &'a Bytes,
    ) -> impl Iterator<Item = Self> + 'a {
        (0..bytes.len().max(1))
            .step_by(PIECE_BYTES)
            .map(move |from| {
                let to = bytes.len().min(from + PIECE_BYTES);
                Self {
                    group: group.clone(),
                    expected,
                    bytes: Blob::new(bytes.slice(from..to)).unwrap_or_default(),
                    last: to == bytes.len(),
                }
            })
    }
}

/// Joins the pieces of one position after the other.
#[derive(Debug, Default)]
pub struct PositionPieces(Vec<u8>);

impl PositionPieces {
    /// After the last piece, returns the name of the group and its position, unless that is
    /// removed.
    ///
    /// # Errors
    /// The pieces are not a position.
    pub fn add(
        &mut self,
        piece: &PositionPiece,
    ) -> Result<Option<(String, Option<GroupPosition>)>, PositionError> {
        self.0.extend_from_slice(piece.bytes.as_bytes());
        if self.0.len() > GroupPosition::BYTES_MAX {
            return Err(PositionError::Malformed);
        }
        if !piece.last {
            return Ok(None);
        }
        let bytes = std::mem::take(&mut self.0);
        let position = (!bytes.is_empty()).then(|| GroupPosition::from_bytes(&bytes));
        Ok(Some((piece.group.to_string(), position.transpose()?)))
    }
}
