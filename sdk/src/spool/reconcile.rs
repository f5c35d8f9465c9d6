//! Compares the positions that the partitions report with what the spool remembers.
//!
//! Pure. Invariant: a position is trusted only if this directory can have caused it. Otherwise the
//! spool takes another id and sends every waiting message again.

use quorate_protocol::{ClusterId, ErrorCode, ProducerEpoch, SpoolFound, SpoolPosition, TopicId};

use crate::error::{Error, Result};
use crate::spool::state::{SpoolBinding, SpoolEpoch, SpoolState};

/// Epochs whose batches are recognised. Only a batch that arrives late is of an older epoch than
/// the saved positions.
const EPOCHS_MAX: usize = 16;

/// What the brokers have answered.
#[derive(Debug)]
pub(super) struct PositionSurvey {
    pub(super) cluster: String,
    pub(super) cluster_id: Option<ClusterId>,
    /// The spool has forwarded to another cluster before.
    pub(super) moves: bool,
    pub(super) topic: TopicId,
    /// One for each partition.
    pub(super) found: Vec<SpoolFound>,
}

/// The messages to forward next, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ForwardPlan {
    pub(super) spool: u32,
    pub(super) epoch: ProducerEpoch,
    pub(super) binding: SpoolBinding,
    /// The messages from this number on wait for the next plan, which spreads them over more
    /// partitions.
    pub(super) until: u64,
}

impl SpoolState {
    /// Refuses to forward to another cluster than before.
    pub(super) fn check_cluster(&self, name: &str, id: Option<ClusterId>) -> Result<()> {
        let Some(known) = &self.binding else {
            return Ok(());
        };
        let other_id = known
            .cluster_id
            .zip(id)
            .is_some_and(|(known, now)| known != now);
        if known.cluster == name && !other_id {
            return Ok(());
        }
        let describe = |name: &str, id: Option<ClusterId>| match id {
            Some(id) => format!("`{name}` with the id {id}"),
            None => format!("`{name}`"),
        };
        let message = format!(
            "the spool has forwarded to the cluster {}, but this client reaches {}",
            describe(&known.cluster, known.cluster_id),
            describe(name, id)
        );
        Err(Error::new(ErrorCode::WRONG_CLUSTER, message).with_help(
            "use the certificate of the first cluster, run `quorate spool drain DIR --to-this-cluster`, or set spool.to_this_cluster",
        ))
    }

    /// Whether a topic has batches of this directory and no others under its id, as a restored or
    /// mirrored topic has.
    fn continues_in(&self, survey: &PositionSurvey) -> bool {
        let positions = survey.found.iter().map(|found| found.position);
        positions.clone().any(|at| at != SpoolPosition::default())
            && positions
                .enumerate()
                .all(|(partition, at)| self.is_own(partition, at))
    }

    /// Takes the answers. `None`: the spool has a new id, and has to ask again. `inherited`: the
    /// messages below this number were in the directory when it was opened. `random` is not 0.
    pub(super) fn reconcile(
        &mut self,
        survey: PositionSurvey,
        inherited: u64,
        random: u32,
    ) -> Option<ForwardPlan> {
        let producer = survey.found.first()?.producer;
        match &self.binding {
            Some(known)
                if (survey.moves || known.topic != survey.topic) && !self.continues_in(&survey) =>
            {
                let is_unknown = |found: &SpoolFound| {
                    found.maybe_evicted || found.position != SpoolPosition::default()
                };
                // Only an empty position under the same id proves that the topic has none of the
                // waiting messages.
                if known.producer != producer || survey.found.iter().any(is_unknown) {
                    self.doubt(self.sent_below());
                }
                self.exceptions.lost_by_cluster += self.forwarded();
                self.rebind();
            }
            // The producer id includes the principal, so the positions of the earlier one cannot be
            // asked for.
            Some(known) if known.producer != producer => {
                self.doubt(self.sent_below());
                self.rebind();
            }
            _ => {}
        }
        self.count_missing(&survey.found);
        let mut found = survey.found.iter().enumerate();
        if !found.all(|(partition, found)| self.is_own(partition, found.position)) {
            // A copy of the directory has sent under this id, and may have sent every inherited
            // message.
            return self.take_new_id(self.sent_below().max(inherited), random);
        }
        let partitions = u32::try_from(survey.found.len()).unwrap_or(u32::MAX);
        // Messages that may be stored keep their partitions, and are forwarded before a key moves
        // to another.
        let earlier = self.binding.as_ref().map(|known| known.spread);
        let in_doubt = self.from < self.sent_below();
        let spread = earlier.filter(|_| in_doubt).unwrap_or(partitions);
        if spread > partitions {
            // Messages of the missing partitions move to others, whose positions would skip them.
            return self.take_new_id(self.sent_below(), random);
        }
        // Each process has an epoch of its own, which tells its positions from those of a copied
        // directory.
        if !self.sending || earlier != Some(spread) {
            self.epochs.push(SpoolEpoch {
                id: ProducerEpoch::new(random),
                sent_below: self.sent_below(),
            });
            self.epochs
                .drain(..self.epochs.len().saturating_sub(EPOCHS_MAX));
            self.sending = true;
        }
        let known_id = self.binding.as_ref().and_then(|known| known.cluster_id);
        let binding = self.binding.insert(SpoolBinding {
            cluster: survey.cluster,
            cluster_id: survey.cluster_id.or(known_id),
            topic: survey.topic,
            producer,
            spread,
            positions: survey.found.iter().map(|found| found.position).collect(),
        });
        Some(ForwardPlan {
            spool: self.spool,
            epoch: self.epochs.last()?.id,
            binding: binding.clone(),
            until: if spread == partitions {
                u64::MAX
            } else {
                self.sent_below()
            },
        })
    }

    /// Lets the waiting messages be routed again, except those that are `stored`. The positions
    /// would skip messages that come from other partitions, so the spool takes another id.
    pub(super) fn route_again(&mut self, stored: &[u64], random: u32) {
        self.skip(stored);
        self.spool = random;
        self.rebind();
    }

    fn take_new_id(&mut self, doubted: u64, random: u32) -> Option<ForwardPlan> {
        self.doubt(doubted);
        self.spool = random;
        self.rebind();
        None
    }

    /// Forgets which messages were sent. The waiting ones will be sent again.
    fn rebind(&mut self) {
        self.epochs.clear();
        self.sending = false;
        if let Some(known) = &mut self.binding {
            known.positions.clear();
        }
    }

    /// The messages that the topic is believed to have. The positions lack those that were sent
    /// under an earlier id.
    fn forwarded(&self) -> u64 {
        let counted = self.exceptions;
        let absent = counted.dropped + counted.rejected + counted.damaged + counted.lost_by_cluster;
        (self.from + self.skipped.len() as u64).saturating_sub(absent)
    }

    fn saved_position(&self, partition: usize) -> SpoolPosition {
        let known = self.binding.as_ref();
        let saved = known.and_then(|known| known.positions.get(partition));
        saved.copied().unwrap_or_default()
    }

    fn is_own(&self, partition: usize, position: SpoolPosition) -> bool {
        let has_sent = |epoch: &SpoolEpoch| {
            epoch.id == position.epoch && position.next.get() <= epoch.sent_below
        };
        let saved = self.saved_position(partition);
        // The position in a backup can be of a forgotten epoch. Trusting it skips no waiting
        // message.
        let is_past = position.next < saved.next && position.next.get() <= self.from;
        position == SpoolPosition::default()
            || position == saved
            || is_past
            || self.epochs.iter().any(has_sent)
    }

    /// Counts what the partitions knew and have forgotten.
    fn count_missing(&mut self, found: &[SpoolFound]) {
        if found.iter().any(|found| found.maybe_evicted) {
            self.doubt(self.sent_below());
        }
        let saved = self.binding.iter().flat_map(|known| &known.positions);
        for (partition, saved) in saved.enumerate() {
            let found = found.get(partition);
            let now = found.map(|found| found.position).unwrap_or_default();
            // A copy counts only the messages that it has got, so its count can be lower at the
            // same position.
            let is_behind = now.next < saved.next && now.next.get() < self.from;
            if is_behind && !found.is_some_and(|found| found.maybe_evicted) {
                self.exceptions.lost_by_cluster += saved.messages.saturating_sub(now.messages);
            }
        }
    }

    /// Counts the waiting messages below this number as maybe repeated, each once.
    pub(super) fn doubt(&mut self, below: u64) {
        self.exceptions.maybe_repeated += below.saturating_sub(self.from.max(self.doubted));
        self.doubted = self.doubted.max(below);
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{ProducerId, Sequence};

    use super::*;

    fn survey(position: SpoolPosition, maybe_evicted: bool) -> PositionSurvey {
        let found = SpoolFound {
            producer: ProducerId::of_spool(1, 1),
            position,
            maybe_evicted,
        };
        PositionSurvey {
            cluster: "test".to_owned(),
            cluster_id: None,
            moves: false,
            topic: TopicId::new(1),
            found: vec![found],
        }
    }

    fn position(epoch: u32, next: u64) -> SpoolPosition {
        SpoolPosition::default().after(ProducerEpoch::new(epoch), Sequence::new(next - 10), 10)
    }

    /// Has sent the messages below 30 in epoch 7, and knows that those below 10 are stored.
    fn interrupted() -> SpoolState {
        let mut state = SpoolState::default();
        state.reconcile(survey(SpoolPosition::default(), false), 0, 7);
        state.epochs[0].sent_below = 30;
        state.reconcile(survey(position(7, 10), false), 0, 8);
        state.advance(10);
        state
    }

    #[test]
    fn evicted_position_doubts_only_the_unconfirmed_messages() {
        let mut state = interrupted();
        for _ in 0..2 {
            let plan = state.reconcile(survey(SpoolPosition::default(), true), 50, 9);
            assert_eq!(plan.unwrap().binding.positions, [SpoolPosition::default()]);
            let counted = state.exceptions;
            assert_eq!((counted.maybe_repeated, counted.lost_by_cluster), (20, 0));
        }
    }

    #[test]
    fn position_beyond_what_was_sent_is_not_trusted() {
        for (epoch, next, is_trusted) in [(7, 30, true), (7, 31, false), (8, 20, false)] {
            let mut state = interrupted();
            let plan = state.reconcile(survey(position(epoch, next), false), 50, 9);
            assert_eq!(
                (plan.is_some(), state.spool == 9),
                (is_trusted, !is_trusted)
            );
            assert_eq!(
                state.exceptions.maybe_repeated,
                if is_trusted { 0 } else { 40 }
            );
        }
    }

    #[test]
    fn late_batch_is_trusted_for_sixteen_epochs() {
        let mut state = interrupted();
        for epoch in 2..=17 {
            state.sending = false;
            state
                .reconcile(survey(position(7, 10), false), 0, 100 + epoch)
                .unwrap();
            let late = state
                .clone()
                .reconcile(survey(position(7, 20), false), 0, 9);
            assert_eq!(late.is_some(), epoch <= 16);
        }
    }

    #[test]
    fn lost_partition_is_counted_and_its_messages_are_moved() {
        let mut state = interrupted();
        let binding = state.binding.as_mut().unwrap();
        binding.positions.push(position(7, 10));
        binding.spread = 2;
        assert_eq!(state.reconcile(survey(position(7, 10), false), 50, 9), None);
        let plan = state.reconcile(survey(SpoolPosition::default(), false), 50, 11);
        assert_eq!(
            plan.map(|plan| (plan.spool, plan.binding.spread)),
            Some((9, 1))
        );
        let counted = state.exceptions;
        assert_eq!((counted.maybe_repeated, counted.lost_by_cluster), (20, 10));
    }

    #[test]
    fn copy_of_the_topic_is_continued_at_its_position() {
        for (found, lost, repeated) in [(position(7, 20), 0, 0), (SpoolPosition::default(), 10, 0)]
        {
            let (mut state, topic) = (interrupted(), TopicId::new(2));
            let plan = state.reconcile(
                PositionSurvey {
                    topic,
                    ..survey(found, false)
                },
                50,
                9,
            );
            assert_eq!(plan.unwrap().binding.positions, [found]);
            let counted = state.exceptions;
            assert_eq!(
                (counted.lost_by_cluster, counted.maybe_repeated),
                (lost, repeated)
            );
        }
    }

    /// Reconciles until there is a plan. Returns `lost_by_cluster` and `maybe_repeated`.
    fn counted(mut state: SpoolState, survey: impl Fn() -> PositionSurvey) -> (u64, u64) {
        if state.reconcile(survey(), 0, 9).is_none() {
            let mut again = survey();
            again
                .found
                .iter_mut()
                .for_each(|found| found.position = SpoolPosition::default());
            state.reconcile(again, 0, 11).unwrap();
        }
        (
            state.exceptions.lost_by_cluster,
            state.exceptions.maybe_repeated,
        )
    }

    #[test]
    fn move_to_another_cluster_counts_what_it_lacks() {
        let none = SpoolPosition::default();
        for (found, maybe_evicted, principal, expected) in [
            (position(7, 20), false, 1, (0, 0)),
            (none, false, 1, (10, 0)),
            (none, true, 1, (10, 20)),
            (none, false, 1 << 24, (10, 20)),
            (position(8, 20), false, 1, (10, 20)),
        ] {
            let moved = || {
                let mut survey = survey(found, maybe_evicted);
                survey.moves = true;
                survey.found[0].producer = ProducerId::of_spool(principal, 1);
                survey
            };
            assert_eq!(counted(interrupted(), moved), expected, "{:?}", moved());
        }
    }

    #[test]
    fn messages_of_an_earlier_id_are_counted_as_lost() {
        let mut state = interrupted();
        state.rebind();
        state.exceptions.rejected = 3;
        let moved = || PositionSurvey {
            moves: true,
            ..survey(SpoolPosition::default(), false)
        };
        assert_eq!(counted(state, moved), (7, 0));
    }

    #[test]
    fn backup_of_a_forgotten_epoch_is_counted_exactly() {
        let old = SpoolPosition::default().after(ProducerEpoch::new(3), Sequence::new(0), 4);
        for moves in [false, true] {
            let restored = || PositionSurvey {
                moves,
                ..survey(old, false)
            };
            assert_eq!(counted(interrupted(), restored), (6, 0));
        }
    }

    #[test]
    fn loss_is_counted_beside_a_foreign_position() {
        let mut state = interrupted();
        state
            .binding
            .as_mut()
            .unwrap()
            .positions
            .push(position(7, 10));
        let mixed = || {
            let mut both = survey(position(8, 20), false);
            both.found
                .extend(survey(SpoolPosition::default(), false).found);
            both
        };
        assert_eq!(counted(state, mixed), (10, 20));
    }

    #[test]
    fn shortened_state_fits_into_one_block() {
        let mut state = interrupted();
        state.topic = "t".repeat(255);
        let epoch = SpoolEpoch {
            id: ProducerEpoch::new(u32::MAX),
            sent_below: u64::MAX,
        };
        state.epochs = vec![epoch; EPOCHS_MAX];
        state.skipped.extend(10..10_000);
        state.binding.as_mut().unwrap().positions = vec![position(7, 10); 10_000];
        assert_eq!(state.shortened().encode().len(), 4096);
    }

    #[test]
    fn state_is_decoded_as_encoded() {
        let mut state = interrupted();
        state.skipped.extend([10, 300]);
        assert_eq!(SpoolState::decode(&state.encode()), Ok(state));
    }
}
