//! Authentication of peers, and the reasons of refusals.

use std::sync::Arc;
use std::time::Duration;

use quorate_broker::peers::Timings;
use quorate_protocol::{ErrorCode, HelloReject, Message, PeerHello, PeerHelloAck, StorageId, Text};
use quorate_storage::SimulatedStorage;
use quorate_tests::PATIENCE;

use crate::authority::{Authority, Identity};
use crate::peers::world::{Cluster, Setup, ack, broker_identity, hello, starts};
use crate::world::{Refusal, dial_from};

/// Connects to broker 1 with a certificate that must be refused, and returns the refusal.
async fn refusal_of(cluster: &Cluster, identity: Option<&Identity>) -> Refusal {
    let dialling = dial_from("127.0.0.1:0", cluster.address(1), cluster.tls(identity));
    let told = async {
        match dialling.await {
            Ok(client) => client.connection.closed().await,
            Err(error) => error,
        }
    };
    Refusal::from(told.await)
}

#[quorate_tests::test]
async fn tls_refuses_peers_without_a_valid_certificate() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    let unknown_authority = Refusal::Alert(48);
    let client = cluster.clients.client("spiffe://prod/client/alice");
    assert_eq!(refusal_of(&cluster, Some(&client)).await, unknown_authority);
    let forged = broker_identity(&cluster.clients, "spiffe://prod/broker/b2");
    assert_eq!(refusal_of(&cluster, Some(&forged)).await, unknown_authority);
    let foreign = broker_identity(&Authority::new(), "spiffe://prod/broker/b2");
    assert_eq!(
        refusal_of(&cluster, Some(&foreign)).await,
        unknown_authority
    );
    assert_eq!(refusal_of(&cluster, None).await, Refusal::Alert(116));
}

#[quorate_tests::test]
async fn only_brokers_of_this_cluster_are_accepted() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    for uri in [
        "spiffe://prod/client/b2",
        "spiffe://prod/admin/b2",
        "spiffe://test/broker/b2",
        "spiffe://prod/broker/../b2",
    ] {
        let identity = cluster.identity(uri);
        let told = refusal_of(&cluster, Some(&identity)).await;
        let Refusal::Code(ErrorCode::IDENTITY_REJECTED, text) = told else {
            panic!("{uri}: {told:?}");
        };
        assert!(text.contains("quorate cert issue broker"), "{text}");
    }
}

#[quorate_tests::test]
async fn peer_with_another_application_protocol_is_refused() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    let mut tls = cluster.tls(Some(&cluster.identity("spiffe://prod/broker/b2")));
    tls.alpn_protocols = vec![b"quorate/1".to_vec()];
    let dialled = dial_from("127.0.0.1:0", cluster.address(1), tls).await;
    let Err(error) = dialled else {
        panic!("the client plane is not here");
    };
    assert_eq!(Refusal::from(error), Refusal::Alert(120));
}

#[quorate_tests::test]
async fn dialled_broker_with_another_name_is_refused() {
    let cluster = Cluster::of(2);
    let node = cluster.start(1);
    let impostor = cluster.identity("spiffe://prod/broker/b3");
    let _other = cluster.start_with(2, Setup::of(2), &impostor);
    let text = node.refusal(2).await;
    assert!(text.contains("is not broker `b2`"), "{text}");
    assert!(text.contains("spiffe://prod/broker/b3"), "{text}");
}

#[quorate_tests::test]
async fn dialled_peer_needs_a_certificate_of_the_peer_authority() {
    let cluster = Cluster::of(2);
    let identity = broker_identity(&Authority::new(), "spiffe://prod/broker/b2");
    let server = cluster.server(2, &identity);
    let _node = cluster.start(1);
    let incoming = server.accept().await.unwrap();
    let error = incoming.await.unwrap_err();
    assert_eq!(Refusal::from(error), Refusal::Alert(48));
}

/// Sends a PeerHello that must be refused. Returns the code and text, which the close repeats.
async fn reject(cluster: &Cluster, hello: &PeerHello) -> (ErrorCode, String) {
    let mut raw = cluster.raw(2, 1).await;
    raw.greet(hello).await;
    let reject = raw.receive::<HelloReject>().await;
    assert_eq!((reject.min_version, reject.max_version), (1, 1));
    let (code, text) = raw.closed().await;
    assert_eq!(code, reject.code);
    assert!(text.starts_with(reject.text.as_str()));
    (code, text)
}

#[quorate_tests::test]
async fn unacceptable_peer_hello_is_refused_with_its_code() {
    let cluster = Cluster::of(3);
    let _node = cluster.start(1);
    let good = hello(2, 1);
    let cases = [
        (
            ErrorCode::WRONG_CLUSTER,
            PeerHello {
                cluster: Text::clipped("test"),
                ..good.clone()
            },
        ),
        (
            ErrorCode::UNSUPPORTED_VERSION,
            PeerHello {
                min_version: 7,
                max_version: 9,
                ..good.clone()
            },
        ),
        (ErrorCode::NOT_MEMBER, hello(2, 3)),
        // The certificate is that of broker 2.
        (ErrorCode::NOT_MEMBER, hello(3, 1)),
        (ErrorCode::NOT_MEMBER, hello(9, 1)),
    ];
    for (code, hello) in cases {
        assert_eq!(reject(&cluster, &hello).await.0, code, "{hello:?}");
    }
    cluster.raw_greeted(2, 1).await;
}

#[quorate_tests::test]
async fn broker_outside_the_cluster_is_refused_and_reports_it() {
    let cluster = Cluster::of(3);
    let members = Some(cluster.members(&[1, 2]));
    let _node = cluster.start_as(
        1,
        Setup {
            members,
            ..Setup::of(1)
        },
    );
    let stranger = cluster.start(3);
    let text = stranger.refusal(1).await;
    assert!(text.contains("is not a member of cluster `prod`"), "{text}");
    let foreign = Setup {
        cluster: "test",
        ..Setup::of(2)
    };
    let foreign = cluster.start_as(2, foreign);
    let text = foreign.refusal(1).await;
    assert!(
        text.contains("the certificate belongs to cluster \"prod\""),
        "{text}"
    );
}

#[quorate_tests::test]
async fn starting_broker_greets_a_member_once_it_has_read_the_members() {
    let cluster = Cluster::of(3);
    let setup = Setup {
        members: Some(cluster.members(&[1, 3])),
        timings: Timings {
            greeting: 10 * PATIENCE,
            ..Timings::default()
        },
        ..Setup::of(1)
    };
    let node = cluster.start_as(1, setup);
    node.peers.set_members_current(false);

    let mut early = cluster.raw(2, 1).await;
    early.greet(&hello(2, 1)).await;
    // After a whole later exchange, the broker has read the first greeting.
    cluster.raw_greeted(3, 1).await;
    node.peers.set_members(cluster.members(&[1, 2, 3]));

    early.receive::<PeerHelloAck>().await;
}

#[quorate_tests::test]
async fn broker_without_current_members_does_not_deny_a_membership() {
    let cluster = Cluster::of(2);
    let setup = Setup {
        members: Some(cluster.members(&[1])),
        ..Setup::of(1)
    };
    let node = cluster.start_as(1, setup);
    node.peers.set_members_current(false);

    let (code, text) = reject(&cluster, &hello(2, 1)).await;

    assert_eq!(code, ErrorCode::STALE_TOPOLOGY, "{text}");
}

#[quorate_tests::test]
async fn second_connection_of_a_process_does_not_fence_it() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    let older = cluster.raw_greeted(2, 1).await;
    let _newer = cluster.raw_greeted(2, 1).await;
    assert_eq!(older.closed().await.0, ErrorCode::OK);
}

#[quorate_tests::test]
async fn older_process_with_the_same_id_is_fenced() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    let older = cluster.raw_greeted(2, 1).await;
    let mut newer = cluster.raw(2, 1).await;
    newer
        .greet(&PeerHello {
            incarnation: 7,
            starts: 2,
            ..hello(2, 1)
        })
        .await;
    newer.receive::<PeerHelloAck>().await;
    let (code, _) = older.closed().await;
    assert_eq!(code, ErrorCode::INCARNATION_FENCED);
    let (code, text) = reject(&cluster, &hello(2, 1)).await;
    assert_eq!(code, ErrorCode::INCARNATION_FENCED);
    assert!(text.contains("a newer process is broker 2"), "{text}");
    assert!(newer.client.connection.close_reason().is_none());
}

#[quorate_tests::test]
async fn fenced_process_reports_the_second_one() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    let first = cluster.start(2);
    first.wait_until_up(1).await;
    let members = Some(cluster.members(&[1]));
    let twin = Cluster {
        peers: cluster.peers,
        clients: cluster.clients,
        ..Cluster::of(2)
    };
    let second = Setup {
        incarnation: 7,
        starts: 2,
        members,
        ..Setup::of(2)
    };
    let second = twin.start_as(2, second);
    second.wait_until_up(1).await;
    let text = first.refusal(1).await;
    assert!(
        text.contains(&ErrorCode::INCARNATION_FENCED.to_string()),
        "{text}"
    );
}

#[quorate_tests::test]
async fn peer_with_an_older_start_number_is_refused() {
    let cluster = Cluster::of(2);
    let _node = cluster.start(1);
    let mut raw = cluster.raw(2, 1).await;
    raw.greet(&PeerHello {
        starts: 5,
        ..hello(2, 1)
    })
    .await;
    raw.receive::<PeerHelloAck>().await;
    let old = PeerHello {
        starts: 4,
        incarnation: 8,
        ..hello(2, 1)
    };
    let (code, text) = reject(&cluster, &old).await;
    assert_eq!(code, ErrorCode::INCARNATION_FENCED);
    assert!(text.contains("copy of its data directory"), "{text}");
}

#[quorate_tests::test]
async fn refusal_of_an_unknown_directory_names_the_remedy() {
    let cluster = Cluster::of(2);
    let mut members = cluster.members(&[1, 2]);
    members[1].storage = Some(StorageId::new(77));
    let members = Some(members);
    let node = cluster.start_as(
        1,
        Setup {
            members,
            ..Setup::of(1)
        },
    );
    let (code, text) = reject(&cluster, &hello(2, 1)).await;
    assert_eq!(code, ErrorCode::NOT_MEMBER);
    assert!(text.contains("quorate cluster replace 2"), "{text}");
    let emptied = cluster.start(2);
    let told = emptied.refusal(1).await;
    assert!(told.contains("quorate cluster replace 2"), "{told}");
    // Broker 1 refuses the new data directory too.
    let own = node.refusal(2).await;
    assert!(own.contains("quorate cluster replace 2"), "{own}");
    // Once the record of the old directory is cleared, the new one is accepted.
    node.peers.set_members(cluster.members(&[1, 2]));
    emptied.wait_until_up(1).await;
    node.wait_until_up(2).await;
}

#[quorate_tests::test]
async fn accepted_peer_is_checked_against_the_newest_record() {
    let cluster = Cluster::of(2);
    let volume = Arc::new(SimulatedStorage::queued());
    let mut setup = Setup::of(1);
    setup.volume = volume.clone();
    let node = cluster.start_as(1, setup);
    let mut raw = cluster.raw(2, 1).await;
    raw.greet(&hello(2, 1)).await;
    // The record changes after the broker has stored the peer's start, and before its task
    // continues.
    while !volume.run_one() {
        tokio::task::yield_now().await;
    }
    let mut members = cluster.members(&[1, 2]);
    members[1].storage = Some(StorageId::new(77));
    node.peers.set_members(members);
    let (code, text) = raw.closed().await;
    assert_eq!(code, ErrorCode::NOT_MEMBER);
    assert!(text.contains("quorate cluster replace 2"), "{text}");
}

#[quorate_tests::test]
async fn dialled_peer_is_checked_against_the_newest_record() {
    let cluster = Cluster::of(2);
    let server = cluster.server(2, &cluster.identity("spiffe://prod/broker/b2"));
    let node = cluster.start(1);
    let connection = server.accept().await.unwrap().await.unwrap();
    let (mut send, _receive) = connection.accept_bi().await.unwrap();
    let mut members = cluster.members(&[1, 2]);
    members[1].storage = Some(StorageId::new(77));
    node.peers.set_members(members);
    send.write_all(&ack(2).to_frame()).await.unwrap();
    send.write_all(&starts(1, ack(2).incarnation).to_frame())
        .await
        .unwrap();
    let refusal = node.refusal(2).await;
    assert!(refusal.contains("quorate cluster replace 2"), "{refusal}");
}

#[quorate_tests::test]
async fn peer_without_a_timely_hello_is_disconnected() {
    let cluster = Cluster::of(2);
    let timings = Timings {
        greeting: Duration::from_millis(50),
        ..Timings::default()
    };
    let _node = cluster.start_as(
        1,
        Setup {
            timings,
            ..Setup::of(1)
        },
    );
    let mut raw = cluster.raw(2, 1).await;
    raw.send.write_all(&[1]).await.unwrap();
    assert_eq!(raw.closed().await.0, ErrorCode::FRAME_TIMEOUT);
}
