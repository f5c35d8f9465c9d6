//! GROUP streams: the connection of one consumer group member to this broker.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::{
    Access, Announce, Claim, Credit, DeliveryNumbers, Demand, End, ErrorCode, FRAME_HEADER_LEN,
    Fetch, FrameHeader, GroupJoin, GroupJoined, GroupParams, GroupSettings, Kind, Limits,
    MemberName, MemberProcess, MemberState, MemberWorker, Message, Offset, Permission, Ping, Pong,
    ProducerId, RemoteWorker, Settle, StreamAccept, StreamOpen, Text, WorkerResumed,
};
use tokio::sync::mpsc;

use crate::audit::AuditedAction;
use crate::consumer_groups::{MemberClient, Membership};
use crate::metadata::ConsumerGroup;
use crate::quotas::Direction;
use crate::session::connection::{Session, open};
use crate::session::requests::group_rights::admit;
use crate::session::stream::{Refusal, Stream, StreamError};
use crate::transport::ReceivedFrame;

/// How long a client may take to send its join request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum queued frames per member. A member that does not read them is disconnected.
const FRAMES_MAX: usize = 16_384;
/// Maximum frames in one write.
const FRAMES_AT_ONCE: usize = 64;
/// Enough to recognize the frames without records.
const SMALL_FRAMES: Limits = Limits {
    batch_bytes_max: 0,
    established: true,
};

/// Serves a member until either side ends the stream.
pub(crate) async fn serve(
    session: &Arc<Session>,
    opened: &StreamOpen,
    stream: &mut Stream,
) -> Result<(), StreamError> {
    let params: GroupParams = open::params(opened)?;
    let group = params.group.as_str();
    let consume = Access::to(Permission::Subscribe).in_group(group);
    // A named member has a producer id, which belongs to one principal.
    if let Ok(id) = u64::try_from(params.member.get()) {
        session.check_owner(ProducerId::new(id)).await?;
    }

    let accept = StreamAccept {
        start: Offset::ZERO,
        log_start: Offset::ZERO,
        high_watermark: Offset::ZERO,
        credit: Credit::new(0),
    };
    stream.send(&accept).await?;

    let join = tokio::time::timeout(JOIN_TIMEOUT, Box::pin(receive_join(session, stream))).await;
    let join = join.map_err(|_| {
        let detail = "the member did not say what it consumes";
        StreamError::fault(ErrorCode::FRAME_TIMEOUT, detail)
    })?;
    let Some((client, join)) = join? else {
        return Ok(());
    };

    let check = || {
        session.service().metadata().check_fence()?;
        let topics = join.topics.iter();
        let grants = topics.map(|topic| session.check_stream(consume.on(topic.as_str())));
        let grants: Vec<_> = grants.collect::<Result<_, _>>()?;
        check_new_group(session, group, &join).map(|()| grants)
    };
    let _grants = match session.confirmed(|| ready(check())).await {
        Ok(grants) => grants,
        Err(refusal) => return end(stream, &refusal).await,
    };

    let (frames, received) = mpsc::channel(FRAMES_MAX);
    let groups = session.service().consumer_groups();
    let process = client.process.clone();
    // Boxed, so that an idle member does not keep the memory of joining.
    let joining = Box::pin(async {
        let group = admitted_group(session, &params, &join).await?;
        let joining = groups.join(group, session.identity(), (&params, &join), client, frames);
        Ok(joining.await?)
    });
    let joined = joining.await;
    drop(join);
    match joined {
        Ok(membership) => {
            log_member(
                session,
                &params,
                &process,
                "member joined the consumer group",
            );
            let ended = run(session, stream, group, membership, received).await;
            log_member(
                session,
                &params,
                &process,
                "member disconnected from the consumer group",
            );
            ended
        }
        Err(refusal) => end(stream, &refusal).await,
    }
}

/// Finds or creates the group, and checks the member against its owner.
async fn admitted_group(
    session: &Session,
    params: &GroupParams,
    join: &GroupJoin,
) -> Result<Arc<ConsumerGroup>, Refusal> {
    let groups = session.service().consumer_groups();
    let finding = groups.group_to_join(session.identity(), params, join);
    let group = finding.await?;

    let check = || async {
        admit(session, groups.group(&group.name)?).await?;
        // Another application may have created or claimed the group since the first check.
        let consume = Access::to(Permission::Subscribe).in_group(&group.name);
        let mut topics = join.topics.iter();
        topics.try_for_each(|topic| session.check(consume.on(topic.as_str())))
    };
    session.confirmed(check).await.inspect_err(|refusal| {
        if refusal.code == ErrorCode::AUTHORIZATION_FAILED {
            let consume = Access::to(Permission::Subscribe).in_group(&group.name);
            let action = AuditedAction::new(consume.permission.name(), consume);
            let failure = (refusal.code, refusal.detail.as_str());
            session.requester().record(action, Some(failure));
        }
    })?;
    Ok(group)
}

/// What the member says about itself, and its request. `None` if the stream ends first.
async fn receive_join(
    session: &Session,
    stream: &mut Stream,
) -> Result<Option<(MemberClient, GroupJoin)>, StreamError> {
    let mut client = MemberClient {
        resumes: false,
        process: session.member_process(""),
    };

    let mut next = stream.receiver.next().await?;
    if let Some(frame) =
        next.take_if(|frame| matches!(frame.header.kind, Kind::MEMBER_NAME | Kind::MEMBER_WORKER))
    {
        if frame.header.kind == Kind::MEMBER_NAME {
            let MemberName { name } = MemberName::decode_frame(&frame.header, &frame.body)?;
            client.process = session.member_process(name.as_str());
        } else {
            let MemberWorker { worker, resumes } =
                MemberWorker::decode_frame(&frame.header, &frame.body)?;
            let RemoteWorker { name, address } = session.checked_worker(&worker);
            client.process = MemberProcess {
                name,
                client_id: Text::default(),
                address,
            };
            client.resumes = resumes;
        }

        // The next frame may wait for memory.
        drop(frame);
        next = stream.receiver.next().await?;
    }

    let Some(frame) = next else {
        return Ok(None);
    };
    Ok(Some((
        client,
        GroupJoin::decode_frame(&frame.header, &frame.body)?,
    )))
}

fn log_member(session: &Session, params: &GroupParams, process: &MemberProcess, event: &str) {
    tracing::info!(
        group = params.group.as_str(),
        member = %params.member,
        client = session.identity().to_string(),
        name = process.name.as_str(),
        client_id = process.client_id.as_str(),
        address = process.address.as_str(),
        "{event}"
    );
}

/// The first member creates the group. It may set `release` and `dead_letter` only if it is
/// authorized for their effects.
fn check_new_group(session: &Session, group: &str, join: &GroupJoin) -> Result<(), Refusal> {
    let mut settings = GroupSettings::default();
    // An invalid setting is reported by the join itself.
    if session.service().topology().consumer_group(group).is_some()
        || settings.apply(&join.settings).is_err()
    {
        return Ok(());
    }
    let topics = join.topics.iter().map(Text::as_str);
    side_effects(&settings, topics).try_for_each(|(setting, access)| {
        let checked = session.requester().authorize("group.create", access);
        checked.map_err(|denied| Refusal::from(denied).needed_by(setting))
    })
}

/// The accesses that the group's settings cause for a member with these topics.
fn side_effects<'a>(
    settings: &'a GroupSettings,
    topics: impl Iterator<Item = &'a str>,
) -> impl Iterator<Item = (&'static str, Access<'a>)> {
    let released = topics.filter(|_| settings.release);
    let deletes = released.map(|topic| ("release", Access::to(Permission::Delete).on(topic)));
    let letters = Some(settings.dead_letter.as_str()).filter(|topic| !topic.is_empty());
    deletes.chain(letters.map(|topic| ("dead_letter", Access::to(Permission::Publish).on(topic))))
}

/// Puts what this member inherits before each frame with the group's settings.
fn adapt_settings(session: &Session, name: &str, membership: &Membership, frames: &mut [Bytes]) {
    let kind_of = |frame: &Bytes| {
        Some(
            FrameHeader::parse(frame.first_chunk::<FRAME_HEADER_LEN>()?, &SMALL_FRAMES)
                .ok()?
                .kind,
        )
    };
    for frame in frames
        .iter_mut()
        .filter(|frame| kind_of(frame) == Some(Kind::GROUP_JOINED))
    {
        let topology = session.service().topology();
        let Some(group) = topology.consumer_group(name) else {
            // The next frame ends the stream.
            continue;
        };
        let member = &membership.profile;
        let rules = topology.access_rules();
        let inherited = member.inherited(rules, group);
        // Suggested rules have to allow these too.
        let topics = member.topics.as_slice().iter().map(String::as_str);
        for (_, access) in side_effects(&group.settings, topics) {
            if rules.decide(&member.principal, access, None).is_ok() {
                let used = session.service().authorizer().used();
                used.note(&member.principal, access.permission, access.topic);
            }
        }
        let settings = group.settings.to_texts();
        *frame = [inherited.to_frame(), GroupJoined { settings }.to_frame()]
            .concat()
            .into();
    }
}

async fn run(
    session: &Arc<Session>,
    stream: &mut Stream,
    group: &str,
    membership: Membership,
    mut frames: mpsc::Receiver<Bytes>,
) -> Result<(), StreamError> {
    let throttle = session.throttle(Direction::Deliver);
    membership.limit(throttle, session.holder()).await;
    let mut waiting: Vec<Bytes> = Vec::new();
    let mut gateway_lost = Box::pin(session.gateway_lost());

    loop {
        tokio::select! {
            received = frames.recv_many(&mut waiting, FRAMES_AT_ONCE) => match received {
                // The last frame was an End, or the member does not read.
                0 => return stream.finish().await,
                _ => {
                    adapt_settings(session, group, &membership, &mut waiting);
                    stream.sender.send_all(&mut waiting).await?;
                }
            },
            frame = stream.receiver.next() => match frame? {
                Some(frame) => {
                    if !take(stream, &membership, &frame).await? {
                        // If the group was deleted, the frame that says so is among the last ones.
                        while frames.recv_many(&mut waiting, FRAMES_AT_ONCE).await > 0 {
                            adapt_settings(session, group, &membership, &mut waiting);
                            stream.sender.send_all(&mut waiting).await?;
                        }
                        let detail = "the broker is shutting down";
                        return end(stream, &Refusal::new(ErrorCode::DRAINING, detail)).await;
                    }
                }
                None => {
                    membership.leave().await;
                    return stream.finish().await;
                }
            },
            () = session.ending() => return end(stream, &session.expiry_reason()).await,
            // Until its heartbeats are missed, a dead gateway would get and keep further records.
            () = &mut gateway_lost => {
                drop(membership);
                let detail = "the broker of this gateway has stopped responding";
                return end(stream, &Refusal::new(ErrorCode::SESSION_EXPIRED, detail)).await;
            }
        }
    }
}

/// Handles a frame of the member. Returns false if the group has ended on this broker.
async fn take(
    stream: &mut Stream,
    membership: &Membership,
    frame: &ReceivedFrame,
) -> Result<bool, StreamError> {
    match frame.header.kind {
        Kind::PING => {
            let Ping { nonce } = Ping::decode_frame(&frame.header, &frame.body)?;
            let known = membership.heartbeat().await;
            if known {
                stream.send(&Pong { nonce }).await?;
            }
            Ok(known)
        }
        Kind::SETTLE => {
            let settle = Settle::decode_frame(&frame.header, &frame.body)?;
            Ok(membership.settle(settle).await)
        }
        Kind::DEMAND => {
            let demand = Demand::decode_frame(&frame.header, &frame.body)?;
            Ok(membership.set_demand(demand).await)
        }
        Kind::MEMBER_STATE => {
            let state = MemberState::decode_frame(&frame.header, &frame.body)?;
            Ok(membership.set_state(state).await)
        }
        Kind::WORKER_RESUMED => {
            let resumed = WorkerResumed::decode_frame(&frame.header, &frame.body)?;
            Ok(membership.resume(resumed).await)
        }
        Kind::FETCH => {
            let fetch = Fetch::decode_frame(&frame.header, &frame.body)?;
            Ok(membership.fetch(fetch).await)
        }
        Kind::ANNOUNCE => {
            let running = Announce::decode_frame(&frame.header, &frame.body)?;
            Ok(membership.announce(running).await)
        }
        Kind::DELIVERY_NUMBERS => {
            let report = DeliveryNumbers::decode_frame(&frame.header, &frame.body)?;
            Ok(membership.add_numbers(report).await)
        }
        Kind::CLAIM => {
            let claim = Claim::decode_frame(&frame.header, &frame.body)?;
            Ok(membership.claim(&claim).await)
        }
        Kind::END => {
            let End { code, .. } = End::decode_frame(&frame.header, &frame.body)?;
            Ok(membership.will_not_return(!code.is_ok()).await)
        }
        kind => Err(StreamError::unexpected(kind, "GROUP")),
    }
}

async fn end(stream: &mut Stream, reason: &Refusal) -> Result<(), StreamError> {
    let end = End {
        code: reason.code,
        detail: Text::clipped(&reason.detail),
    };
    stream.send(&end).await?;
    stream.finish().await
}
