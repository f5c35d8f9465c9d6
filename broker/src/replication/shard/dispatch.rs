//! Dispatches each input to its replica.

use quorate_protocol::{GroupId, HybridTime, PeerMessage};

use crate::replication::machine::StateMachine;
use crate::replication::shard::Shard;
use crate::replication::shard::action::Action;
use crate::replication::shard::halt::Halt;
use crate::replication::shard::input::{Completion, GroupRequest, PeerEvent, RESUME_MARK};
use crate::replication::shard::memory::entry_bytes;
use crate::replication::shard::replica::Replica;
use crate::replication::status::Inspection;
use crate::replication::ticket::{GroupError, Responder};

impl<M: StateMachine> Shard<M> {
    pub(super) fn request(
        &mut self,
        request: GroupRequest<M>,
        now: HybridTime,
        out: &mut Vec<Action<M>>,
    ) {
        match request {
            GroupRequest::Open(setup) => self.open(*setup, out),
            GroupRequest::Close(group) => self.close(group, out),
            GroupRequest::Propose {
                group,
                proposal,
                responder,
            } => {
                if let Some(responder) = self.unless_absent(group, responder) {
                    self.drive(group, out, |replica, _| {
                        replica.offer(proposal, responder);
                        Ok(())
                    });
                }
            }
            GroupRequest::Change {
                group,
                changes,
                responder,
            } => {
                if let Some(responder) = self.unless_absent(group, responder) {
                    self.drive(group, out, |replica, out| {
                        replica.change(&changes, responder, now, out)
                    });
                }
            }
            GroupRequest::Transfer { group, to } => {
                self.drive(group, out, |replica, _| replica.transfer(to));
            }
            GroupRequest::Campaign(group) => {
                self.drive(group, out, |replica, _| replica.campaign())
            }
            GroupRequest::Discard {
                group,
                below: RESUME_MARK,
            } => self.drive(group, out, Replica::resume_machine),
            GroupRequest::Discard { group, below } => {
                self.drive(group, out, |replica, out| replica.discard(below, out));
            }
            GroupRequest::Read { group, responder } => {
                if let Some(responder) = self.unless_absent(group, responder) {
                    self.drive(group, out, |replica, _| {
                        replica.offer_read(responder);
                        Ok(())
                    });
                }
            }
            // The caller may have stopped waiting.
            GroupRequest::Inspect { group, reply } => {
                drop(reply.send(self.groups.get(&group).map(Replica::inspect)));
            }
            GroupRequest::InspectLed(reply) => drop(reply.send(self.inspect_led())),
        }
    }

    pub(super) fn complete(&mut self, completion: Completion, out: &mut Vec<Action<M>>) {
        match completion {
            Completion::Persisted {
                group,
                epoch,
                number,
            } => self.drive_epoch(group, epoch, out, |replica, out| {
                replica.persisted(number, out)
            }),
            Completion::DiskFull { group, epoch } => {
                self.drive_epoch(group, epoch, out, |replica, _| replica.disk_is_full());
            }
            Completion::Fetched {
                group,
                epoch,
                from,
                entries,
            } => {
                let read = entries.as_deref().unwrap_or_default();
                self.learner_reads.handle_read(group, read);
                self.resume_learner_reads(out);
                self.drive_epoch(group, epoch, out, |replica, out| {
                    replica.fetched(from, entries, out)
                });
            }
            Completion::Checkpointed {
                group,
                epoch,
                index,
            } => self.drive_epoch(group, epoch, out, |replica, out| {
                replica.checkpointed(index, out)
            }),
            Completion::Staged { install, staged } => self.staged(install, staged, out),
            Completion::Swapped { install, finished } => {
                out.push(Action::SnapshotDone(install, finished));
            }
            Completion::Broken { group, halt } => self.halt(group, halt, out),
        }
    }

    pub(super) fn peer_event(&mut self, event: PeerEvent, out: &mut Vec<Action<M>>) {
        match event {
            // The leader sends the entries again once it learns that they are missing.
            PeerEvent::Message(message) if !self.admit(&message) => {}
            PeerEvent::Message(message) => {
                let send = |reply| out.push(Action::Send(reply));
                if !self.idle.receive(&message, send) {
                    self.drive(message.group, out, |replica, out| {
                        replica.receive(message, out)
                    });
                }
            }
            PeerEvent::Unreachable { group, peer } => {
                self.pacing.note_loss(group, peer);
                self.drive(group, out, |replica, _| replica.unreachable(peer));
            }
            PeerEvent::Lost(replicas) => {
                for (group, peer) in replicas {
                    if !self.idle.ignores_loss(group, peer)
                        && self.groups.get(&group).is_some_and(Replica::is_leader)
                    {
                        self.pacing.note_loss(group, peer);
                        self.drive(group, out, |replica, _| replica.messages_lost(peer));
                    }
                }
            }
            PeerEvent::SnapshotReport {
                group,
                peer,
                finished,
            } => {
                self.drive(group, out, |replica, _| {
                    replica.snapshot_report(peer, finished)
                });
            }
        }
    }

    /// Whether there is memory for a message. One without entries is always taken.
    fn admit(&mut self, message: &PeerMessage) -> bool {
        let bytes = entry_bytes(message);
        let writes_little = || {
            let replica = self.groups.get(&message.group);
            replica
                .is_some_and(|replica| replica.unwritten() + bytes <= replica.limits.small_append())
        };
        bytes == 0 || (!self.backlogged && self.memory.admit(bytes, writes_little))
    }

    fn inspect_led(&self) -> Vec<(GroupId, Inspection)> {
        let led = self
            .groups
            .iter()
            .filter(|(_, replica)| replica.is_leader());
        led.map(|(group, replica)| (*group, replica.inspect()))
            .collect()
    }

    /// Returns the responder if the group is open here; otherwise settles it with the reason.
    fn unless_absent<R>(&self, group: GroupId, responder: Responder<R>) -> Option<Responder<R>> {
        if self.groups.contains_key(&group) {
            return Some(responder);
        }
        let halted: Option<&Halt> = self.halted.get(&group);
        let error = match self.swapping.get(&group) {
            _ if halted.is_some() => GroupError::Poisoned,
            Some(term) => GroupError::NotLeader {
                leader: None,
                term: *term,
            },
            None => GroupError::Closed,
        };
        responder.settle(Err(error));
        None
    }
}
