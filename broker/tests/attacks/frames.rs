//! Streams with invalid frames.

use std::time::Duration;

use quorate_broker::transport::{
    ConnectionLost, FrameReceiver, FrameSender, ReceiveError, Timings,
};
use quorate_protocol::{ErrorCode, Flags, FrameHeader, Kind, Limits};

use crate::world::{Client, Setup, World};

const OPEN: Limits = Limits {
    batch_bytes_max: 1 << 20,
    established: true,
};

/// One stream between a raw client and the broker.
struct Wire {
    client: Client,
    send: quinn::SendStream,
    receive: quinn::RecvStream,
    frames: FrameReceiver,
    answers: FrameSender,
    _server: quorate_broker::transport::Connection,
    _world: World,
}

/// A stream on which `first` has been written.
async fn wire(setup: Setup, first: &[u8]) -> Wire {
    let world = World::with(setup);
    let (client, server) = world.connect().await;
    let (mut send, receive) = client.connection.open_bi().await.unwrap();
    send.write_all(first).await.unwrap();
    let (answers, frames) = server.accept_stream().await.unwrap();
    Wire {
        client,
        send,
        receive,
        frames,
        answers,
        _server: server,
        _world: world,
    }
}

fn frame(kind: Kind, flags: Flags, body: &[u8]) -> Vec<u8> {
    let header = FrameHeader {
        body_len: u32::try_from(body.len()).unwrap(),
        kind,
        flags,
        version: 1,
    };
    [&header.encode()[..], body].concat()
}

fn raw_header(len: u32, kind: Kind) -> Vec<u8> {
    let mut bytes = frame(kind, Flags::CRITICAL, &[]);
    bytes[..4].copy_from_slice(&len.to_le_bytes());
    bytes
}

fn impatient() -> Setup {
    Setup {
        timings: Timings {
            first_frame: Duration::from_millis(100),
            frame_grace: Duration::from_millis(100),
            write_stall: Duration::from_millis(100),
            ..Timings::default()
        },
        ..Setup::default()
    }
}

#[quorate_tests::test]
async fn impossible_frame_length_ends_the_stream() {
    for (len, code) in [
        (0, ErrorCode::MALFORMED),
        (3, ErrorCode::MALFORMED),
        (u32::MAX, ErrorCode::FRAME_TOO_LARGE),
        (4 * 1024 + 5, ErrorCode::FRAME_TOO_LARGE),
    ] {
        let mut wire = wire(Setup::default(), &raw_header(len, Kind::HELLO)).await;
        let error = wire.frames.next().await.unwrap_err();
        assert_eq!(error.code(), code, "{len}: {error}");
        wire.frames.stop(error.code());
        let told = wire.send.stopped().await.unwrap();
        assert_eq!(told.unwrap().into_inner(), u64::from(code.get()));
    }
}

#[quorate_tests::test]
async fn first_stream_has_small_frames_until_the_hello_ack() {
    let large = frame(Kind::PUBLISH, Flags::CRITICAL, &[7; 5_000]);
    let mut early = wire(Setup::default(), &large).await;
    let error = early.frames.next().await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::FRAME_TOO_LARGE);
    let mut established = wire(Setup::default(), &large).await;
    established.frames.set_limits(OPEN);
    let frame = established.frames.next().await.unwrap().unwrap();
    assert_eq!(frame.body.len(), 5_000);
}

#[quorate_tests::test]
async fn stream_that_ends_within_a_frame_is_malformed() {
    let hello = frame(Kind::HELLO, Flags::CRITICAL, &[1; 100]);
    for cut in [1, 7, 8, 107] {
        let mut wire = wire(Setup::default(), &hello[..cut]).await;
        wire.send.finish().unwrap();
        let error = wire.frames.next().await.unwrap_err();
        assert_eq!(
            error,
            ReceiveError::Truncated {
                received: cut as u64
            }
        );
        assert_eq!(error.code(), ErrorCode::MALFORMED);
    }
}

#[quorate_tests::test]
async fn stream_that_ends_between_frames_is_finished() {
    let mut wire = wire(Setup::default(), &frame(Kind::PING, Flags::NONE, &[1; 9])).await;
    wire.send.finish().unwrap();
    assert!(wire.frames.next().await.unwrap().is_some());
    assert!(wire.frames.next().await.unwrap().is_none());
    assert!(wire.frames.next().await.unwrap().is_none());
}

#[quorate_tests::test]
async fn unknown_frames_are_skipped_unless_critical() {
    let bytes = [
        frame(Kind::GREASE, Flags::NONE, &[9; 4_000]),
        frame(Kind::PING, Flags::CRITICAL, b"12345678"),
        frame(Kind::GREASE, Flags::CRITICAL, &[]),
    ];
    let mut wire = wire(Setup::default(), &bytes.concat()).await;
    let ping = wire.frames.next().await.unwrap().unwrap();
    assert_eq!(ping.header.kind, Kind::PING);
    let error = wire.frames.next().await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::UNKNOWN_FRAME);
}

#[quorate_tests::test]
async fn client_with_a_slow_first_frame_is_disconnected() {
    let hello = frame(Kind::HELLO, Flags::CRITICAL, &[0; 50]);
    for received in [1, 7, 8, 57] {
        let mut wire = wire(impatient(), &hello[..received]).await;
        let error = wire.frames.next().await.unwrap_err();
        let received = received as u64;
        assert_eq!(error, ReceiveError::Timeout { received });
        assert_eq!(error.code(), ErrorCode::FRAME_TIMEOUT);
    }
}

#[quorate_tests::test]
async fn stalled_frame_times_out_and_an_idle_stream_does_not() {
    let ping = frame(Kind::PING, Flags::CRITICAL, &[0; 8]);
    let mut wire = wire(impatient(), &ping).await;
    assert!(wire.frames.next().await.unwrap().is_some());
    let resting = tokio::time::timeout(Duration::from_millis(300), wire.frames.next()).await;
    assert!(resting.is_err(), "a resting stream was given up");
    wire.send.write_all(&ping[..10]).await.unwrap();
    let error = wire.frames.next().await.unwrap_err();
    assert_eq!(error, ReceiveError::Timeout { received: 10 });
}

#[quorate_tests::test]
async fn cancelled_receive_loses_no_frame() {
    let ping = frame(Kind::PING, Flags::CRITICAL, b"12345678");
    let mut wire = wire(Setup::default(), &ping[..5]).await;
    for part in ping[5..].chunks(2) {
        let early = tokio::time::timeout(Duration::from_millis(1), wire.frames.next()).await;
        assert!(early.is_err(), "the frame is not complete");
        wire.send.write_all(part).await.unwrap();
    }
    let frame = wire.frames.next().await.unwrap().unwrap();
    assert_eq!(&frame.body[..], b"12345678");
}

#[quorate_tests::test]
async fn many_small_frames_arrive_in_order() {
    let frames: Vec<Vec<u8>> = (0_u32..10_000)
        .map(|number| frame(Kind::PING, Flags::CRITICAL, &number.to_le_bytes()))
        .collect();
    let mut wire = wire(Setup::default(), &frames.concat()).await;
    for number in 0_u32..10_000 {
        let frame = wire.frames.next().await.unwrap().unwrap();
        assert_eq!(&frame.body[..], number.to_le_bytes());
    }
}

#[quorate_tests::test]
async fn reset_stream_and_closed_connection_have_own_errors() {
    let mut wire = wire(Setup::default(), &[0]).await;
    wire.send.reset(quinn::VarInt::from_u32(0x0806)).unwrap();
    let error = wire.frames.next().await.unwrap_err();
    let code = ErrorCode::CANCELLED;
    assert_eq!(error, ReceiveError::Reset { code });
    wire.client
        .connection
        .close(quinn::VarInt::from_u32(0), b"bye");
    let error = wire.answers.stopped().await.unwrap_err();
    let (code, reason) = (ErrorCode::OK, "bye".to_owned());
    assert_eq!(error, ConnectionLost::ClosedByPeer { code, reason });
}

#[quorate_tests::test]
async fn stopped_stream_returns_the_code_of_the_client() {
    let mut wire = wire(Setup::default(), &[0]).await;
    wire.receive.stop(quinn::VarInt::from_u32(0x0806)).unwrap();
    let told = wire.answers.stopped().await.unwrap();
    assert_eq!(told, Some(ErrorCode::CANCELLED));
}
