//! Deferred calls and requesters, from opening their handles to using them after they are freed.

use std::ptr::null_mut;

use library::abi::{QUORATE_PENDING, quorate_status_t};
use library::call::quorate_defer;
use library::completions::{
    quorate_completions_cancel, quorate_completions_event_fd, quorate_completions_finish,
    quorate_completions_free, quorate_completions_new, quorate_completions_poll,
};
use library::events::quorate_next_event;
use library::requester::{
    quorate_reply, quorate_request, quorate_requester_close, quorate_requester_open,
};

use crate::answers::is_ok;
use crate::given::Given;
use crate::handles::{HandleKind, choose, choose_answering, handles};
use crate::messages::Messages;

fn check(status: quorate_status_t) {
    if status != QUORATE_PENDING {
        is_ok(status);
    }
}

pub fn completions(given: &mut Given<'_>) {
    let queue = quorate_completions_new();
    // Outlives the queue, as the outputs of deferred calls must.
    let mut json = null_mut();
    let out = &raw mut json;
    for _ in 0..given.byte() % 12 {
        let id = u64::from(given.byte() % 3);
        match given.byte() % 8 {
            0..3 => {
                let client = choose(given, HandleKind::Client);
                let timeout = given.one_of(&[-1, 0, 1, -2]);
                quorate_defer(queue, id);
                // SAFETY: `out` is writable until the queue is freed.
                check(unsafe { quorate_next_event(client, timeout, out) });
            }
            3 => check(quorate_completions_finish(queue, id)),
            4 => check(quorate_completions_cancel(queue, id)),
            5 => {
                let mut ids = [0; 2];
                let cap = usize::from(given.byte() % 3);
                // SAFETY: `ids` has at least `cap` elements.
                let count = unsafe { quorate_completions_poll(queue, ids.as_mut_ptr(), cap) };
                assert!(count <= cap.cast_signed());
            }
            6 => assert!(quorate_completions_event_fd(queue) >= -1),
            _ => quorate_completions_free(queue),
        }
        // SAFETY: only calls of this thread write it.
        handles().add(HandleKind::Text, unsafe { out.replace(null_mut()) });
    }
    quorate_completions_free(queue);
}

pub fn requests(given: &mut Given<'_>) {
    let client = choose_answering(given);
    let topic = given.topic();
    let topic = topic.pointer();
    let message = Messages::new(given, 1);
    let message = message.pointer();
    let (mut requester, mut reply) = (null_mut(), null_mut());
    // SAFETY: the topic is NULL or NUL-terminated, `requester` is writable.
    let opened = unsafe { quorate_requester_open(client, topic, &raw mut requester) };
    assert_eq!(is_ok(opened), !requester.is_null());
    // SAFETY: as above, and the message is valid for its stated lengths.
    is_ok(unsafe { quorate_request(requester, topic, message, given.limit(), &raw mut reply) });
    handles().add(HandleKind::Batch, reply);
    let (batch, index) = (choose(given, HandleKind::Batch), usize::from(given.byte()));
    // SAFETY: as above; the report is NULL.
    is_ok(unsafe { quorate_reply(client, batch, index, message, given.limit(), null_mut()) });
    is_ok(quorate_requester_close(requester));
    is_ok(quorate_requester_close(requester));
}
