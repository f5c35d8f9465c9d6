//! Requests between brokers: answers, refusals and timeouts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_broker::peers::{BoxFuture, PeerError, Peers, RequestHandler};
use quorate_protocol::{BrokerId, ErrorCode, Op};
use quorate_tests::eventually;
use tokio::sync::Notify;

use crate::peers::world::{Cluster, Node, PATIENCE, noise};

/// Returns the body of each request. Does not answer `PEER_STATUS`, and refuses `PEER_TRANSFER`.
#[derive(Debug, Default)]
struct Echo {
    asked: Arc<Notify>,
}

impl RequestHandler for Echo {
    fn answer(&self, from: BrokerId, op: Op, body: Bytes) -> BoxFuture<Result<Bytes, PeerError>> {
        self.asked.notify_one();
        Box::pin(async move {
            match op {
                Op::PEER_STATUS => std::future::pending().await,
                Op::PEER_TRANSFER => Err(PeerError {
                    code: ErrorCode::NOT_LEADER,
                    detail: format!("broker {from} asked the wrong one"),
                    sent: false,
                }),
                _ => Ok(body),
            }
        })
    }
}

async fn pair(cluster: &Cluster) -> (Node, Node, Arc<Notify>) {
    let (one, two) = (cluster.start(1), cluster.start(2));
    let echo = Echo::default();
    let asked = echo.asked.clone();
    two.peers.set_request_handler(Arc::new(echo));
    one.wait_until_up(2).await;
    (one, two, asked)
}

#[quorate_tests::test]
async fn request_returns_the_answer_of_the_peer() {
    let cluster = Cluster::of(2);
    let (one, two, _) = pair(&cluster).await;
    for len in [0, 1, 60_000] {
        let body = noise(1, len);
        let answer = one
            .peers
            .request(two.id, Op::PEER_FORWARD, body.clone(), PATIENCE);
        assert_eq!(answer.await, Ok(body));
    }
    let refused = one
        .peers
        .request(two.id, Op::PEER_TRANSFER, Bytes::new(), PATIENCE);
    let error = refused.await.unwrap_err();
    assert_eq!(error.code, ErrorCode::NOT_LEADER);
    assert_eq!(error.detail, "broker 1 asked the wrong one");
}

#[quorate_tests::test]
async fn request_without_an_answer_ends_at_its_deadline() {
    let cluster = Cluster::of(2);
    let (one, two, _) = pair(&cluster).await;
    let soon = Duration::from_millis(100);
    let asked = one
        .peers
        .request(two.id, Op::PEER_STATUS, Bytes::new(), soon);
    let error = asked.await.unwrap_err();
    assert_eq!((error.code, error.sent), (ErrorCode::TIMEOUT, true));
    // The stream stays usable.
    let answer = one
        .peers
        .request(two.id, Op::PEER_FORWARD, noise(2, 9), PATIENCE);
    assert_eq!(answer.await, Ok(noise(2, 9)));
}

#[derive(Debug)]
struct Panicking;

impl RequestHandler for Panicking {
    fn answer(&self, _: BrokerId, _: Op, _: Bytes) -> BoxFuture<Result<Bytes, PeerError>> {
        Box::pin(async { panic!("a bug in a handler") })
    }
}

#[quorate_tests::test]
async fn panic_of_a_handler_is_counted() {
    let cluster = Cluster::of(2);
    let (one, two, _) = pair(&cluster).await;
    two.peers.set_request_handler(Arc::new(Panicking));
    let _unanswered = one
        .peers
        .request(two.id, Op::PEER_FORWARD, Bytes::new(), PATIENCE);
    eventually("the panic is counted", async || {
        let exposed = two.metrics.expose();
        exposed.contains("quorate_panics_total 1\n").then_some(())
    })
    .await;
}

#[quorate_tests::test]
async fn unsent_request_is_reported_as_not_applied() {
    let cluster = Cluster::of(2);
    let (one, two, _) = pair(&cluster).await;
    let ask = |to: u16, body| {
        let asked = one
            .peers
            .request(BrokerId::new(to), Op::PEER_FORWARD, body, PATIENCE);
        async { asked.await.unwrap_err() }
    };
    let error = ask(9, Bytes::new()).await;
    assert_eq!((error.code, error.sent), (ErrorCode::NOT_MEMBER, false));
    let error = ask(2, noise(1, 70_000)).await;
    assert_eq!(
        (error.code, error.sent),
        (ErrorCode::INVALID_ARGUMENT, false)
    );
    two.end().await;
    one.wait_for(2, |state| state.state != quorate_broker::peers::Reach::Up)
        .await;
    let error = ask(2, Bytes::new()).await;
    assert_eq!((error.code, error.sent), (ErrorCode::OVERLOADED, false));
}

#[quorate_tests::test]
async fn lost_connection_ends_its_requests() {
    let cluster = Cluster::of(2);
    let (one, two, asked) = pair(&cluster).await;
    let request = one
        .peers
        .request(two.id, Op::PEER_STATUS, Bytes::new(), PATIENCE);
    asked.notified().await;
    two.end().await;
    let error = request.await.unwrap_err();
    assert_eq!((error.code, error.sent), (ErrorCode::TIMEOUT, true));
    assert!(error.detail.contains("was lost"), "{}", error.detail);
}

#[quorate_tests::test]
async fn peer_with_too_many_requests_is_refused() {
    let cluster = Cluster::of(2);
    let (one, two, _) = pair(&cluster).await;
    let hanging: Vec<_> = (0..64)
        .map(|_| {
            one.peers
                .request(two.id, Op::PEER_STATUS, Bytes::new(), PATIENCE)
        })
        .collect();
    let late = one
        .peers
        .request(two.id, Op::PEER_FORWARD, Bytes::new(), PATIENCE);
    let error = late.await.unwrap_err();
    assert_eq!(error.code, ErrorCode::OVERLOADED);
    drop(hanging);
}

/// A request handler that keeps a reference to the peers it serves.
#[derive(Debug)]
struct PeerHolder(Peers);

impl RequestHandler for PeerHolder {
    fn answer(&self, _: BrokerId, _: Op, body: Bytes) -> BoxFuture<Result<Bytes, PeerError>> {
        let known = self.0.states().borrow().len();
        Box::pin(async move { Ok(body.slice(..known.min(body.len()))) })
    }
}

#[quorate_tests::test]
async fn broker_ends_although_a_handler_holds_its_peers() {
    let cluster = Cluster::of(1);
    let one = cluster.start(1);
    one.peers
        .set_request_handler(Arc::new(PeerHolder(one.peers.clone())));
    one.end().await;
}
