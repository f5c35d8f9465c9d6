//! Networks that lose, repeat, reorder and truncate packets.

use bytes::Bytes;
use quorate_protocol::{Flags, FrameHeader, Kind, Limits};
use quorate_tests::Nat;

use crate::world::{World, dial_from};

/// UDP payload of a path with an MTU of 1280.
const PAYLOAD_MAX: usize = 1_280 - 48;

/// A reproducible sequence of random numbers.
struct RandomNumbers(u64);

impl RandomNumbers {
    /// A number below 100.
    fn percent(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % 100
    }
}

/// One direction of a path with losses, duplicates and delays.
fn bad_path(seed: u64) -> impl FnMut(Vec<u8>) -> Vec<Vec<u8>> {
    let mut random = RandomNumbers(seed);
    let mut late: Option<Vec<u8>> = None;
    move |packet| {
        if packet.len() > PAYLOAD_MAX {
            return vec![];
        }
        let mut leaving = match random.percent() {
            0..5 => vec![],
            5..8 => vec![packet.clone(), packet],
            8..13 if late.is_none() => {
                late = Some(packet);
                return vec![];
            }
            _ => vec![packet],
        };
        leaving.extend(late.take());
        leaving
    }
}

#[quorate_tests::test]
async fn frames_arrive_once_over_a_lossy_path() {
    let world = World::start();
    let path = Nat::start(world.address()).await;
    path.filter_requests(bad_path(7));
    path.filter_answers(bad_path(11));

    let tls = world.tls(Some(&world.alice()));
    let client = dial_from("127.0.0.1:0", path.address(), tls).await.unwrap();
    let server = world.listener.accept().await.unwrap();
    let (mut send, mut receive) = client.connection.open_bi().await.unwrap();
    let frames: Vec<Vec<u8>> = (0..100_u32).map(numbered).collect();
    let all = frames.concat();
    let sending = async {
        send.write_all(&all).await.unwrap();
        send.finish().unwrap();
        receive.read_to_end(1 << 20).await.unwrap()
    };
    let answering = async {
        let (mut answers, mut received) = server.accept_stream().await.unwrap();
        received.set_limits(Limits {
            batch_bytes_max: 1 << 20,
            established: true,
        });
        let mut count = 0_u32;
        while let Some(frame) = received.next().await.unwrap() {
            assert_eq!(frame.body[..4], count.to_le_bytes());
            let echo = [&frame.header.encode()[..], &frame.body].concat();
            answers.send(Bytes::from(echo)).await.unwrap();
            count += 1;
        }
        answers.finish().unwrap();
        count
    };
    let (echoed, count) = tokio::join!(sending, answering);
    assert_eq!(count, 100);
    assert!(echoed == all);
    assert!(server.stats().lost_packets > 0, "the path was too good");
    assert!(usize::from(server.stats().mtu) <= PAYLOAD_MAX);
}

fn numbered(number: u32) -> Vec<u8> {
    let body = number.to_le_bytes().repeat(1_000);
    let header = FrameHeader {
        body_len: u32::try_from(body.len()).unwrap(),
        kind: Kind::REQUEST,
        flags: Flags::CRITICAL,
        version: 1,
    };
    [&header.encode()[..], &body].concat()
}
