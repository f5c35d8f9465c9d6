//! Finds the replica of a partition in the client's zone, and opens streams with it.
//!
//! A follower is only a shortcut: whatever fails with it is tried again with the leader, whose
//! answer counts.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::{
    Blob, Body, BrokerId, ErrorCode, FindReplica, FollowerParams, ReadBarrier, StreamOpen,
    StreamType, Text, rpc,
};

use crate::connection::Rejected;
use crate::core::Core;
use crate::error::Error;
use crate::runtime::timers::Timers;
use crate::timeouts::silence::SilenceTimer;
use crate::topology::PartitionRef;

/// How long a client reads from leaders before it looks for a replica in its zone again.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(30);
/// How long a follower may be silent. One that serves a subscription sends a frame twice a second.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The replica in the client's zone.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Nearest {
    /// The leader is in the zone, or the client has none.
    Leader,
    Follower(NearFollower),
    /// There is none that can serve now.
    Missing,
}

/// A follower in the client's zone.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NearFollower {
    pub(crate) broker: BrokerId,
    barrier: ReadBarrier,
}

impl NearFollower {
    /// Turns a SUBSCRIBE or READ stream into one for this follower.
    pub(crate) fn wrap(self, open: StreamOpen) -> StreamOpen {
        let params = FollowerParams {
            barrier: self.barrier,
            stream: open.stream,
            params: Blob::new(open.params.as_bytes().to_vec()).unwrap_or_default(),
        };
        StreamOpen {
            stream: StreamType::FOLLOWER,
            params: params.to_blob().unwrap_or_default(),
            ..open
        }
    }
}

impl Core {
    /// Asks the leader of a partition for the replica in this client's zone. Cancel-safe.
    pub(crate) async fn nearest(
        self: &Arc<Self>,
        place: PartitionRef<'_>,
        leader: BrokerId,
    ) -> Nearest {
        let zone = &self.options.client.zone;
        if zone.is_empty() {
            return Nearest::Leader;
        }
        let request = FindReplica {
            topic: place.topic,
            partition: place.partition,
            zone: Text::clipped(zone),
        };
        let limit = self.shortcut_limit();
        let asking = async {
            let link = self.pool.connection_to(leader).await?;
            Ok(self
                .request(&link, rpc::FIND_REPLICA, &request, limit)
                .await?)
        };
        let asking = self.while_leader_unchanged(place, leader, asking);
        let Ok(Ok(found)) = self.executor.timeout(limit, asking).await else {
            return Nearest::Missing;
        };
        let now = self.clock.monotonic();
        let has_failed = |id| {
            self.failed_followers
                .lock()
                .get(&id)
                .is_some_and(|until| now < *until)
        };
        match found.broker {
            Some(broker) if broker == leader => Nearest::Leader,
            Some(broker) if !has_failed(broker) => Nearest::Follower(NearFollower {
                broker,
                barrier: found.barrier,
            }),
            Some(_) => Nearest::Missing,
            None => {
                self.zone_warning.call_once(|| {
                    tracing::warn!(
                        "client.zone is {zone}, but a partition has no replica there that can serve it, so its leader does; `quorate cluster status` shows the zones"
                    );
                });
                Nearest::Missing
            }
        }
    }

    /// Runs `work` with a follower. `None`: it has failed or is silent, and the leader has to do
    /// it. Work that transfers data reports to `silence`. Cancel-safe.
    pub(crate) async fn try_follower<T>(
        &self,
        follower: NearFollower,
        silence: Option<&SilenceTimer>,
        work: impl Future<Output = Result<T, Rejected>>,
    ) -> Option<T> {
        let (limit, mut work) = (self.shortcut_limit(), pin!(work));
        let done = match (self.executor.timeout(limit, &mut work).await, silence) {
            (Err(_), Some(silence)) => silence.within(&self.executor, limit, work).await,
            (done, _) => done.ok(),
        };
        let error = match done {
            Some(Ok(done)) => return Some(done),
            Some(Err(rejected)) => rejected.error,
            None => silent_follower(),
        };
        self.note_follower_error(follower.broker, &error);
        None
    }

    /// Avoids a follower for a while, unless the error is about the request.
    pub(crate) fn note_follower_error(&self, broker: BrokerId, error: &Error) {
        if ![
            ErrorCode::OFFSET_OUT_OF_RANGE,
            ErrorCode::AUTHORIZATION_FAILED,
        ]
        .contains(&error.code())
        {
            let until = self.clock.monotonic().saturating_add(RETRY_AFTER);
            self.failed_followers.lock().insert(broker, until);
        }
    }

    /// The time for one step towards a follower. After two of them a request must still have time
    /// for the leader.
    fn shortcut_limit(&self) -> Duration {
        SILENCE_MAX.min(self.options.client.request_timeout / 3)
    }
}

/// The error for a follower that has not answered in time.
pub(crate) fn silent_follower() -> Error {
    Error::new(
        ErrorCode::TIMEOUT,
        "the replica in this client's zone does not answer",
    )
}
