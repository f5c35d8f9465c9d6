//! The bytes of a tunnel: a request or an answer, and the frames after it.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use quorate_net::tunnel::{Burst, FrameQueue, TunnelAnswer, TunnelRequest};

/// The result of a future that works in memory; `None` if it waits.
fn now<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}

pub(crate) fn run(input: &[u8]) {
    let mut rest = input;
    if let Some(Ok(answer)) = now(TunnelAnswer::read(&mut rest)) {
        assert_eq!([&answer.to_bytes(), rest].concat(), input);
    }
    let mut rest = input;
    let Some(Ok(request)) = now(TunnelRequest::read(&mut rest)) else {
        return;
    };
    let (queue, mut written) = (FrameQueue::new(256 << 10), request.to_bytes());
    let mut valid = input.len() - rest.len();
    while let Some(Ok(burst)) = now(Burst::read(&mut rest)) {
        let datagrams = burst.bytes.chunks(burst.segment).count();
        assert!((1..=64).contains(&datagrams) && burst.initials() <= datagrams);
        assert!(queue.push(burst.segment, &burst.bytes));
        valid = input.len() - rest.len();
    }
    assert!(now(queue.write_to(&mut written)).is_none());
    assert_eq!(written, input[..valid]);
}
