//! Joins a member to its group, and forwards the frames of its stream to the group's dispatcher.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_net::memory::Holder;
use quorate_protocol::{
    Announce, Claim, DeliveryNumbers, Demand, ErrorCode, Fetch, GroupJoin, GroupOrder, GroupParams,
    MemberProcess, MemberState, Settle, TopicPatterns, WorkerResumed, is_pattern, offset_ranges,
};
use tokio::sync::{mpsc, oneshot};

use crate::auth::Principal;
use crate::consumer_groups::release::side_effects::MemberProfile;
use crate::consumer_groups::runtime::dispatcher::Input;
use crate::consumer_groups::runtime::service::{ConsumerGroups, GroupError};
use crate::consumer_groups::strategy::events::{JoinRefusal, Joining, QueueEvent, StreamNumber};
use crate::metadata::ConsumerGroup;
use crate::partition::Partition;
use crate::partition::cursors::CURSORS_MAX;
use crate::quotas::Throttle;

/// The range of session timeouts that a member may request.
const SESSION_MIN: Duration = Duration::from_secs(2);
const SESSION_MAX: Duration = Duration::from_secs(60 * 60);

/// What a member's connection says about it. [`Joining`] describes the fields.
#[derive(Debug)]
pub(crate) struct MemberClient {
    pub(crate) resumes: bool,
    pub(crate) process: MemberProcess,
}

/// A member's handle to its group. Dropping it counts as a lost connection.
#[derive(Debug)]
pub(crate) struct Membership {
    stream: StreamNumber,
    inputs: mpsc::Sender<Input>,
    finished: bool,
    pub(crate) profile: Arc<MemberProfile>,
}

fn session_timeout(params: &GroupParams) -> Result<Duration, GroupError> {
    let session = Duration::from_millis(u64::from(params.session_ms));
    if !(SESSION_MIN..=SESSION_MAX).contains(&session) {
        let detail = format!(
            "group.session_timeout_ms = {} is not between {} and {}",
            params.session_ms,
            SESSION_MIN.as_millis(),
            SESSION_MAX.as_millis()
        );
        return Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail));
    }
    Ok(session)
}

fn topics_of(join: &GroupJoin) -> Result<TopicPatterns, GroupError> {
    TopicPatterns::new(join.topics.iter().map(|topic| topic.as_str()))
        .map_err(|detail| GroupError::new(ErrorCode::INVALID_ARGUMENT, detail))
}

impl ConsumerGroups {
    /// The group that a member asks for. Creates it if the request is valid and there is none.
    pub(crate) async fn group_to_join(
        &self,
        principal: &Principal,
        params: &GroupParams,
        join: &GroupJoin,
    ) -> Result<Arc<ConsumerGroup>, GroupError> {
        session_timeout(params)?;
        topics_of(join)?;

        let metadata = &self.shared.parts.metadata;
        Ok(metadata
            .consumer_group(params.group.as_str(), &join.settings, principal)
            .await?)
    }

    /// Adds a member. Frames for it are sent to `frames`, until the membership is dropped or the
    /// dispatcher closes the channel after an End frame.
    pub(crate) async fn join(
        &self,
        group: Arc<ConsumerGroup>,
        principal: &Principal,
        (params, join): (&GroupParams, &GroupJoin),
        client: MemberClient,
        frames: mpsc::Sender<Bytes>,
    ) -> Result<Membership, GroupError> {
        let session = session_timeout(params)?;
        let topics = topics_of(join)?;
        if group.settings.order != GroupOrder::Partition {
            self.refuse_compacted(&topics)?;
        }
        self.refuse_full_partitions(&group, &topics)?;
        self.add_first_positions(&group, &topics).await;

        let profile = MemberProfile {
            principal: principal.clone(),
            topics: topics.clone(),
            named: join.settings.to_vec(),
        };
        let profile = self.shared.member_history.lock().add(group.id, profile);
        let joining = Box::new(Joining {
            member: params.member,
            epoch: params.epoch,
            principal: principal.key(),
            client: principal.to_string(),
            topics,
            session,
            stays: params.stays,
            resumes: client.resumes,
            process: client.process,
        });

        let (answer, joined) = oneshot::channel();
        let inputs = self
            .send(
                &group,
                |answer| Input::Join {
                    joining,
                    frames,
                    answer,
                },
                answer,
            )
            .await?;
        let stream = joined.await.map_err(|_| GroupError::stopping())?;
        let stream = stream.map_err(|refusal| refused(refusal, &group))?;
        Ok(Membership {
            stream,
            inputs,
            finished: false,
            profile,
        })
    }

    /// Refuses a group that would get no records of a partition, because that has reached its limit
    /// of groups.
    fn refuse_full_partitions(
        &self,
        group: &ConsumerGroup,
        topics: &TopicPatterns,
    ) -> Result<(), GroupError> {
        let is_full = |partition: &Partition| {
            let cursors = partition.cursors().read();
            partition.is_ready_leader()
                && cursors.len() >= CURSORS_MAX
                && cursors.get(group.id).is_none()
        };
        let parts = &self.shared.parts;
        let topology = parts.metadata.topology();
        let topics = topology.topics_matching(topics.as_slice().iter().map(String::as_str));
        let assignments = topics.into_iter().flat_map(|topic| &topic.partitions);
        let mut open =
            assignments.filter_map(|assignment| parts.partitions.by_group(assignment.group));
        open.find(is_full).map_or(Ok(()), |partition| {
            let detail = format!(
                "{CURSORS_MAX} consumer groups have a position in {}: delete one with `quorate group delete`, and join again after 10 s",
                partition.spec().label()
            );
            Err(GroupError::new(ErrorCode::QUOTA_EXCEEDED, detail))
        })
    }

    /// Refuses compacted topics: a work queue tracks every record, and compaction removes records
    /// without its knowledge.
    fn refuse_compacted(&self, topics: &TopicPatterns) -> Result<(), GroupError> {
        let topology = self.shared.parts.metadata.topology();
        let texts = topics.as_slice().iter().map(String::as_str);
        let mut named = topology
            .topics_matching(texts.filter(|text| !is_pattern(text)))
            .into_iter();
        named.find(|topic| topic.settings.is_compacted()).map_or(Ok(()), |topic| {
            let detail = format!(
                "topic {} is compacted, and a work queue needs every message: consume it with group.order = partition",
                topic.name
            );
            Err(GroupError::new(ErrorCode::INVALID_ARGUMENT, detail))
        })
    }
}

fn refused(refusal: JoinRefusal, group: &ConsumerGroup) -> GroupError {
    let name = &group.name;
    match refusal {
        JoinRefusal::ForeignId => {
            let detail = format!("the member id of group {name} belongs to another principal");
            GroupError::new(ErrorCode::AUTHORIZATION_FAILED, detail)
        }
        JoinRefusal::Replaced => {
            let detail =
                format!("a newer process has joined group {name} with the same member name");
            GroupError::new(ErrorCode::STALE_GENERATION, detail)
        }
        JoinRefusal::Full => {
            let detail = format!("group {name} has too many members");
            GroupError::new(ErrorCode::QUOTA_EXCEEDED, detail)
        }
    }
}

impl Membership {
    /// Applies a quota to the records that a work queue leases to the member.
    pub(crate) async fn limit(&self, throttle: Throttle, holder: Holder) {
        let input = Input::Limit(self.stream, throttle, holder);
        // A dispatcher that has stopped sends no records to limit.
        let _ = self.inputs.send(input).await;
    }

    /// Forwards a heartbeat. Returns false if the group's dispatcher has stopped.
    pub(crate) async fn heartbeat(&self) -> bool {
        self.inputs
            .send(Input::Heartbeat(self.stream))
            .await
            .is_ok()
    }

    /// Makes the member give up its partitions when it closes its stream, even if it is a named
    /// member. `aborted`: its application has crashed.
    pub(crate) async fn will_not_return(&self, aborted: bool) -> bool {
        let stream = self.stream;
        self.inputs
            .send(Input::WillNotReturn { stream, aborted })
            .await
            .is_ok()
    }

    /// Forwards the announcement of the only record in progress. The reply arrives as a frame.
    pub(crate) async fn announce(&self, running: Announce) -> bool {
        self.inputs
            .send(Input::Announce(self.stream, running))
            .await
            .is_ok()
    }

    /// Forwards acks and failures. The reply arrives as a frame.
    pub(crate) async fn settle(&self, settle: Settle) -> bool {
        let input = Input::Settle(self.stream, Box::new(settle));
        self.inputs.send(input).await.is_ok()
    }

    /// Forwards how many work queue records the member is ready to hold.
    pub(crate) async fn set_demand(&self, demand: Demand) -> bool {
        let stream = self.stream;
        let event = QueueEvent::Demand { stream, demand };
        self.inputs.send(Input::Queue(event)).await.is_ok()
    }

    /// Forwards how the member of a work queue handles its records.
    pub(crate) async fn set_state(&self, state: MemberState) -> bool {
        let stream = self.stream;
        let event = QueueEvent::State { stream, state };
        self.inputs.send(Input::Queue(event)).await.is_ok()
    }

    pub(crate) async fn resume(&self, resumed: WorkerResumed) -> bool {
        let stream = self.stream;
        let event = QueueEvent::Resumed { stream, resumed };
        self.inputs.send(Input::Queue(event)).await.is_ok()
    }

    /// Forwards the member's request for a batch.
    pub(crate) async fn fetch(&self, fetch: Fetch) -> bool {
        let stream = self.stream;
        let event = QueueEvent::Fetch { stream, fetch };
        self.inputs.send(Input::Queue(event)).await.is_ok()
    }

    /// Forwards the receipts that the member has given out.
    pub(crate) async fn add_numbers(&self, report: DeliveryNumbers) -> bool {
        let stream = self.stream;
        let event = QueueEvent::Numbers { stream, report };
        self.inputs.send(Input::Queue(event)).await.is_ok()
    }

    /// Forwards which work queue records the member holds.
    pub(crate) async fn claim(&self, claim: &Claim) -> bool {
        let event = QueueEvent::Claim {
            stream: self.stream,
            assignment: claim.assignment,
            held: offset_ranges(claim.from, &claim.held).collect(),
        };
        self.inputs.send(Input::Queue(event)).await.is_ok()
    }

    /// Reports that the member has closed its stream cleanly.
    pub(crate) async fn leave(mut self) {
        self.finished = true;
        let stream = self.stream;
        let finished = true;
        // If the dispatcher has ended, the member is gone already.
        let _ = self.inputs.send(Input::Closed { stream, finished }).await;
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        if !self.finished {
            let stream = self.stream;
            let finished = false;
            // If the queue is full, the member's session expires instead.
            let _ = self.inputs.try_send(Input::Closed { stream, finished });
        }
    }
}
