//! Holds a subscription at the start of a stretch, until its reader is done with the earlier
//! records in other partitions. `protocol/src/boundaries.rs` has the rule.

use std::time::Duration;

use quorate_protocol::internal::Backoff;
use quorate_protocol::{Boundary, Bounded, Offset, PartitionId, PassBoundary};

use crate::partition::Partition;
use crate::session::connection::Session;
use crate::session::stream::{Stream, StreamError};

/// The shortest and the longest pause between two looks at the metadata, or at a group.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));

/// Which stretch a subscription may read.
#[derive(Debug, Default)]
pub(super) struct BoundaryGate {
    /// The number of partitions of the last stretch that it has entered.
    entered: u32,
    hold: Option<Box<Hold>>,
}

#[derive(Debug)]
struct Hold {
    /// The parents that the subscriber knows of.
    announced: Vec<(PartitionId, Offset)>,
    /// Those in which its group may have records left.
    unfinished: Vec<(PartitionId, Offset)>,
    answer: Option<PassBoundary>,
    pauses: Backoff,
}

impl BoundaryGate {
    /// Up to where records from `from` on may be sent. Without a result, the subscription is held.
    pub(super) fn limit(
        &mut self,
        session: &Session,
        partition: &Partition,
        from: Offset,
    ) -> Option<Offset> {
        let stretch = session.service().metadata().stretch(partition, from);
        if let Some(stretch) = stretch.filter(|stretch| stretch.partitions <= self.entered) {
            return Some(stretch.end);
        }

        self.hold = Some(Box::new(Hold {
            announced: Vec::new(),
            unfinished: Vec::new(),
            answer: None,
            pauses: Backoff::new(PAUSES.0, PAUSES.1),
        }));
        None
    }

    pub(super) const fn is_holding(&self) -> bool {
        self.hold.is_some()
    }

    /// An answer can be late, if a lowered boundary has ended the hold.
    pub(super) fn take_answer(&mut self, answer: PassBoundary) {
        if let Some(hold) = &mut self.hold {
            hold.answer = Some(answer);
            hold.pauses.reset();
        }
    }

    /// Ends the hold at the offset `next` if it can. Otherwise returns when to try again.
    pub(super) async fn advance(
        &mut self,
        session: &Session,
        partition: &Partition,
        next: Offset,
        stream: &mut Stream,
    ) -> Result<Option<Duration>, StreamError> {
        let Some(hold) = &mut self.hold else {
            return Ok(None);
        };
        let metadata = session.service().metadata();
        let Some(stretch) = metadata.stretch(partition, next) else {
            return Ok(Some(hold.pauses.next_wait()));
        };

        let parents = metadata.parents(partition, stretch);
        if parents != hold.announced {
            hold.unfinished.clone_from(&parents);
            hold.announced.clone_from(&parents);
            let parents = Bounded::clipped(parents);
            stream.send(&Boundary { parents }).await?;
        }
        if !hold.announced.is_empty() {
            // A group whose position is within the stretch has passed this boundary before.
            let is_first = next <= stretch.start.max(partition.describe().log_start);
            if !hold.is_over(session, partition, is_first).await {
                return Ok(Some(hold.pauses.next_wait()));
            }
            let parents = Bounded::empty();
            stream.send(&Boundary { parents }).await?;
        }

        self.entered = stretch.partitions;
        self.hold = None;
        Ok(None)
    }
}

impl Hold {
    async fn is_over(&mut self, session: &Session, partition: &Partition, is_first: bool) -> bool {
        let Some(PassBoundary { group }) = &self.answer else {
            return false;
        };
        if group.is_empty() || !is_first {
            return true;
        }

        let groups = session.service().consumer_groups();
        // This broker may not know the group yet. If it is deleted, the member ends the stream.
        let Ok(group) = groups.group(group.as_str()) else {
            return false;
        };
        let topic = partition.spec().topic;
        let older = groups.older_keys(group.id, topic, &mut self.unfinished);
        older.await.is_some_and(|keys| keys.is_empty())
    }
}
