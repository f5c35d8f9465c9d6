//! First start with an empty data directory: the broker joins its peers' cluster, or bootstraps a
//! new one with them.
//!
//! Invariant: it bootstraps only if every other listed broker has answered that it has no metadata
//! and bootstraps with the same brokers. A majority is not enough, because the broker that does not
//! answer may have the only copy of a cluster.
//!
//! A broker counts as new until its log of group 0 has an entry, so that the first ones to decide
//! do not hold up the others.
//!
//! The *tag* of group 0 is derived from its first voters. A tag tells apart groups with the same
//! number, and a broker drops messages with another tag. If `cluster init` is run with different
//! `[[peers]]`, there are two clusters of one name, but neither corrupts the other.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_protocol::{Body, Bounded, BrokerId, ErrorCode, Op, PeerBootstrap, PeerJoined};

use crate::config::PeerSeed;
use crate::metadata::quorum::bootstrap::log_while_waiting;
use crate::metadata::quorum::directory::request_members;
use crate::metadata::quorum::propose::Proposer;
use crate::metadata::settings::{Config, FirstStart, MetadataStartError};
use crate::metadata::state::apply::not_member;
use crate::metadata::state::origin::ClusterOrigin;
use crate::peers::{BoxFuture, PeerError, Peers, RequestHandler};
use crate::replication::FIRST_CHECKPOINT;

/// Backoff between rounds of requests to the peers.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a broker may take to say whether it has a cluster.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a broker keeps answering after it has detected that all data is lost, so that the
/// others detect it too.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// The state of a peer that did not return a member list.
#[derive(Debug)]
enum PeerAnswer {
    /// It has no metadata. Holds the brokers that it would bootstrap with, if it may bootstrap.
    Empty(Vec<BrokerId>),
    /// It has a cluster, or may have one. Holds why this broker cannot join through it.
    Obstacle(String),
}

/// The decision after every peer has answered once.
#[derive(Debug, PartialEq, Eq)]
enum FirstStep {
    Bootstrap,
    /// This broker has been in a cluster of which no peer has data.
    Lost(PathBuf),
    Wait,
}

/// Asks the peers until this broker can join their cluster or bootstrap one. Cancel safe.
pub(crate) async fn join_or_bootstrap(
    config: &Config,
    peers: &Peers,
) -> Result<ClusterOrigin, MetadataStartError> {
    let own = match config.first_start {
        FirstStart::MayBootstrap => sorted_ids(&config.seeds),
        FirstStart::Join | FirstStart::Rejoin(_) => Vec::new(),
    };
    // Its list may lack members, and they must not conclude from its refusal that they were
    // removed.
    peers.set_members_current(false);
    peers.set_request_handler(Arc::new(EmptyBroker(own.clone())));
    let reasons = Mutex::new(String::new());
    let rounds = async {
        loop {
            let mut answers = Vec::new();
            let mut obstacles = Vec::new();
            for seed in config.seeds.iter().filter(|seed| seed.id != config.id) {
                let answer = match request_members(peers, seed.id).await {
                    Ok(joined) => match origin_from(config, &joined)? {
                        Ok(origin) => return Ok(origin),
                        Err(obstacle) => PeerAnswer::Obstacle(obstacle),
                    },
                    Err(error) => ask_about_bootstrap(peers, seed.id, error).await,
                };
                let obstacle = describe(&answer, &own);
                obstacles.extend(
                    obstacle.map(|text| format!("broker {} ({}): {text}", seed.id, seed.address)),
                );
                answers.push(answer);
            }
            match next_step(&config.first_start, &own, &answers) {
                FirstStep::Bootstrap => {
                    tracing::info!("no listed broker is in a cluster; bootstrapping a new one");
                    return Ok(ClusterOrigin::new_cluster(config.id, config.seeds.clone()));
                }
                FirstStep::Lost(file) => {
                    tokio::time::sleep(LAST_ANSWERS).await;
                    return Err(MetadataStartError::AllEmpty(file));
                }
                FirstStep::Wait => *reasons.lock() = obstacles.join("; "),
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    let what = if own.is_empty() {
        "for the list of members"
    } else {
        "for the list of members, or for every listed broker to answer that it has no cluster"
    };
    log_while_waiting(what, || reasons.lock().clone(), rounds).await
}

fn next_step(first_start: &FirstStart, own: &[BrokerId], answers: &[PeerAnswer]) -> FirstStep {
    let agrees =
        |answer: &PeerAnswer| matches!(answer, PeerAnswer::Empty(brokers) if brokers == own);
    let is_empty = |answer: &PeerAnswer| matches!(answer, PeerAnswer::Empty(_));
    match first_start {
        FirstStart::MayBootstrap if answers.iter().all(agrees) => FirstStep::Bootstrap,
        FirstStart::Rejoin(file) if answers.iter().all(is_empty) => FirstStep::Lost(file.clone()),
        _ => FirstStep::Wait,
    }
}

/// Why this broker waits for a peer, for the log.
fn describe(answer: &PeerAnswer, own: &[BrokerId]) -> Option<String> {
    match answer {
        PeerAnswer::Obstacle(obstacle) => Some(obstacle.clone()),
        PeerAnswer::Empty(brokers) if own.is_empty() || brokers.is_empty() => Some(
            "its data directory is empty too, and one of the two may only join a cluster"
                .to_owned(),
        ),
        PeerAnswer::Empty(brokers) if brokers != own => {
            let ids: Vec<_> = brokers.iter().map(ToString::to_string).collect();
            let ids = ids.join(", ");
            Some(format!(
                "its [[peers]] are the brokers {ids}: give all brokers the same list"
            ))
        }
        PeerAnswer::Empty(_) => None,
    }
}

/// `refusal` is why the peer has not returned the members.
async fn ask_about_bootstrap(peers: &Peers, broker: BrokerId, refusal: PeerError) -> PeerAnswer {
    let reply = peers.request(broker, Op::PEER_BOOTSTRAP, Bytes::new(), ANSWER_TIME_MAX);
    match reply.await.map(|body| PeerBootstrap::from_bytes(&body)) {
        Ok(Ok(reply)) if !reply.has_cluster => PeerAnswer::Empty(reply.brokers.into_vec()),
        Ok(_) => PeerAnswer::Obstacle(format!("it is in a cluster, but {}", refusal.detail)),
        Err(_) => {
            let states = peers.states();
            let states = states.borrow();
            let obstacle = states.get(&broker).and_then(|state| state.obstacle());
            PeerAnswer::Obstacle(obstacle.map_or(refusal.detail, str::to_owned))
        }
    }
}

/// This broker's origin, derived from these members, or why it has to wait.
fn origin_from(
    config: &Config,
    joined: &PeerJoined,
) -> Result<Result<ClusterOrigin, String>, MetadataStartError> {
    let id = config.id;
    if joined.members.is_empty() {
        return Ok(Err("it is bootstrapping the cluster".to_owned()));
    }
    let own = joined
        .members
        .iter()
        .find(|member| member.id == id)
        .ok_or_else(|| MetadataStartError::Register(not_member(id)))?;
    // With the replica of its lost directory, this broker would vote without the entries that it
    // has acknowledged.
    if own
        .storage
        .is_some_and(|known| known != config.registration.storage)
    {
        return Ok(Err(format!(
            "broker {id} is known with another data directory; if its data is lost, run `quorate cluster replace {id}`"
        )));
    }
    let seeds = joined.members.iter().map(|member| PeerSeed {
        id: member.id,
        name: member.name.as_str().to_owned(),
        address: member.peer_address.as_str().to_owned(),
    });
    Ok(Ok(ClusterOrigin {
        is_initial_member: false,
        voters: joined.birth.iter().copied().collect(),
        replica: own.replica,
        seeds: seeds.collect(),
        replicas: joined.members.iter().map(|member| member.replica).collect(),
    }))
}

fn sorted_ids(seeds: &[PeerSeed]) -> Vec<BrokerId> {
    let mut ids: Vec<_> = seeds.iter().map(|seed| seed.id).collect();
    ids.sort_unstable();
    ids
}

/// The reply of a broker that has opened group 0. One that has decided to bootstrap has no cluster
/// until its log has an entry: the first election needs the others, which may still be asking.
pub(crate) async fn bootstrap_reply(proposer: &Proposer) -> PeerBootstrap {
    let origin = &proposer.directory().origin;
    let inspected = proposer.group().inspect().await;
    let has_cluster =
        !(origin.is_initial_member && inspected.is_some_and(|log| log.last <= FIRST_CHECKPOINT));
    let brokers = sorted_ids(&origin.seeds).into_iter();
    PeerBootstrap {
        has_cluster,
        brokers: Bounded::clipped(brokers.filter(|_| !has_cluster)),
    }
}

/// Answers other brokers while this one has no metadata. Holds the brokers with which it may
/// bootstrap.
#[derive(Debug)]
struct EmptyBroker(Vec<BrokerId>);

impl RequestHandler for EmptyBroker {
    fn answer(&self, _from: BrokerId, op: Op, _body: Bytes) -> BoxFuture<Result<Bytes, PeerError>> {
        let reply = PeerBootstrap {
            has_cluster: false,
            brokers: Bounded::clipped(self.0.iter().copied()),
        };
        Box::pin(std::future::ready(match op {
            Op::PEER_BOOTSTRAP => Ok(reply.to_bytes()),
            _ => Err(PeerError {
                code: ErrorCode::OVERLOADED,
                detail: "the broker is starting with an empty data directory".to_owned(),
                sent: true,
            }),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(numbers: &[u16]) -> Vec<BrokerId> {
        numbers.iter().copied().map(BrokerId::new).collect()
    }

    fn empty(numbers: &[u16]) -> PeerAnswer {
        PeerAnswer::Empty(ids(numbers))
    }

    fn silent() -> PeerAnswer {
        PeerAnswer::Obstacle("no answer".to_owned())
    }

    #[test]
    fn bootstrap_needs_the_same_answer_of_every_peer() {
        let next = |answers: &[PeerAnswer]| {
            next_step(&FirstStart::MayBootstrap, &ids(&[1, 2, 3]), answers)
        };
        assert_eq!(
            next(&[empty(&[1, 2, 3]), empty(&[1, 2, 3])]),
            FirstStep::Bootstrap
        );
        for other in [silent(), empty(&[]), empty(&[1, 2, 3, 4])] {
            assert!(describe(&other, &ids(&[1, 2, 3])).is_some());
            assert_eq!(next(&[empty(&[1, 2, 3]), other]), FirstStep::Wait);
        }
    }

    #[test]
    fn former_member_never_bootstraps() {
        let file = PathBuf::from("prod-1.membership.toml");
        let next =
            |answers: &[PeerAnswer]| next_step(&FirstStart::Rejoin(file.clone()), &[], answers);
        assert_eq!(
            next(&[empty(&[]), empty(&[1, 2, 3])]),
            FirstStep::Lost(file.clone())
        );
        assert_eq!(next(&[empty(&[]), silent()]), FirstStep::Wait);
        assert_eq!(
            next_step(&FirstStart::Join, &[], &[empty(&[])]),
            FirstStep::Wait
        );
    }
}
