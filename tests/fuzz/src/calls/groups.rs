//! Calls on consumer groups: joining, answers to records, administration.

use std::ptr::{null, null_mut};

use library::answers::{
    quorate_batch_ack, quorate_batch_ack_at, quorate_batch_ack_wait, quorate_batch_ack_wait_at,
    quorate_batch_extend_at, quorate_batch_is_owned_at, quorate_batch_nack_at,
    quorate_batch_nack_because_at, quorate_batch_reject_at, quorate_batch_requeue_at,
};
use library::batch::{
    quorate_batch_advance, quorate_batch_derived_id_at, quorate_batch_derived_id_for_at,
    quorate_batch_free, quorate_batch_release, quorate_batch_result_id_at,
    quorate_batch_topic_id_at,
};
use library::consumer::quorate_consumer_commit;
use library::group::{
    quorate_consumer_ack_earlier, quorate_consumer_assignment, quorate_consumer_fetch,
    quorate_group_join,
};
use library::group_admin::{
    quorate_group_alter, quorate_group_aside, quorate_group_create, quorate_group_delete,
    quorate_group_describe, quorate_group_list, quorate_group_pause, quorate_group_redrive,
    quorate_group_resume,
};
use library::group_jobs::{quorate_group_finish_job, quorate_group_jobs, quorate_group_retry_job};
use library::group_moves::{
    quorate_group_replay, quorate_group_reset, quorate_group_reset_partition,
};
use library::group_parked::{
    quorate_group_aside_page, quorate_group_drop, quorate_group_redrive_dead_letters,
};
use library::message_id::quorate_message_id;
use library::notices::{quorate_batch_notice, quorate_consumer_enable_notices};

use crate::TOPIC;
use crate::admin::call_for_text;
use crate::answers::{is_ok, text};
use crate::given::{Given, TextArgument};
use crate::handles::{HandleKind, choose, choose_answering, handles};

/// Mostly the group that most inputs use.
fn group(given: &mut Given<'_>) -> TextArgument {
    given.topic()
}

pub fn join(given: &mut Given<'_>) {
    let client = choose_answering(given);
    let group = group(given);
    let other = given.text();
    let topics = [TOPIC.as_ptr(), other.pointer()];
    let count = given.one_of(&[1, 2, 0, 65, usize::MAX]);
    let topics = match given.byte() {
        0xFF => null(),
        _ => topics.as_ptr(),
    };
    let config = match given.byte() % 2 {
        0 => null_mut(),
        _ => choose(given, HandleKind::Config),
    };
    let mut consumer = null_mut();
    let out = match given.byte() {
        0xFF => null_mut(),
        _ => &raw mut consumer,
    };
    let group = group.pointer();
    // SAFETY: the texts are NULL or NUL-terminated, the array has two, and larger numbers are
    // refused before it is read; `out` is NULL or writable.
    let joined = is_ok(unsafe { quorate_group_join(client, group, topics, count, config, out) });
    assert_eq!(joined, !consumer.is_null());
    handles().add(HandleKind::Consumer, consumer);
}

pub fn commit(given: &mut Given<'_>) {
    let consumer = choose(given, HandleKind::Consumer);
    is_ok(quorate_consumer_commit(consumer, given.timeout()));
}

pub fn assignment(given: &mut Given<'_>) {
    let consumer = choose(given, HandleKind::Consumer);
    is_ok(quorate_consumer_enable_notices(consumer));
    let mut json = null_mut();
    // SAFETY: `json` is writable.
    if is_ok(unsafe { quorate_consumer_assignment(consumer, &raw mut json) }) {
        text(json);
    }
    handles().add(HandleKind::Text, json);
}

/// Answers all records of a batch, or one.
pub fn answer(given: &mut Given<'_>) {
    let batch = choose(given, HandleKind::Batch);
    let index = given.one_of(&[0, 1, 2, usize::MAX]);
    assert!(quorate_batch_is_owned_at(batch, index) <= 1);
    // Another thread may free the batch, so the notice is not read.
    quorate_batch_notice(batch);
    is_ok(match given.byte() % 12 {
        0 => quorate_batch_ack(batch),
        11 => {
            let (consumer, mut taken) = (choose(given, HandleKind::Consumer), null_mut());
            // SAFETY: `taken` is writable.
            let status =
                unsafe { quorate_consumer_fetch(consumer, index, given.timeout(), &raw mut taken) };
            is_ok(quorate_batch_release(taken));
            is_ok(quorate_consumer_ack_earlier(consumer));
            quorate_batch_free(taken);
            status
        }
        9 => quorate_batch_requeue_at(batch, index),
        10 => {
            // Another thread may free the batch, so the record is not read.
            quorate_batch_advance(batch);
            quorate_batch_ack(batch)
        }
        1 => quorate_batch_ack_at(batch, index),
        2 => quorate_batch_nack_at(batch, index, given.one_of(&[0, -1, 1, -2, i64::MAX])),
        3 => quorate_batch_ack_wait(batch, given.timeout()),
        4 => quorate_batch_extend_at(batch, index),
        5 => {
            let mut id = [0; 16];
            // SAFETY: `id` has 16 bytes.
            is_ok(unsafe { quorate_batch_topic_id_at(batch, index, id.as_mut_ptr()) });
            // SAFETY: as above.
            is_ok(unsafe { quorate_batch_result_id_at(batch, index, 1, id.as_mut_ptr()) });
            let (author, out) = (c"billing".as_ptr(), id.as_mut_ptr());
            // SAFETY: as above, and the text is NUL-terminated.
            is_ok(unsafe { quorate_batch_derived_id_for_at(batch, index, author, 1, out) });
            // SAFETY: as above, and the text has 8 bytes.
            is_ok(unsafe { quorate_message_id(author.cast(), index % 8, out) });
            // SAFETY: as above.
            unsafe { quorate_batch_derived_id_at(batch, index, 1, id.as_mut_ptr()) }
        }
        7 => quorate_batch_ack_wait_at(batch, index, given.timeout()),
        8 => {
            let why = given.text();
            let delay = given.one_of(&[0, -1, 1, -2, i64::MAX]);
            // SAFETY: the text is NULL or NUL-terminated.
            unsafe { quorate_batch_nack_because_at(batch, index, why.pointer(), delay) }
        }
        _ => {
            let why = given.text();
            // SAFETY: the text is NULL or NUL-terminated.
            unsafe { quorate_batch_reject_at(batch, index, why.pointer()) }
        }
    });
}

pub fn list(given: &mut Given<'_>) {
    call_for_text(given, |client, timeout, json| {
        // SAFETY: `json` is NULL or writable.
        unsafe { quorate_group_list(client, timeout, json) }
    });
}

pub fn describe(given: &mut Given<'_>) {
    let group = group(given);
    call_for_text(given, |client, timeout, json| {
        // SAFETY: the group is NULL or NUL-terminated, `json` is NULL or writable.
        unsafe { quorate_group_describe(client, group.pointer(), timeout, json) }
    });
}

pub fn configure(given: &mut Given<'_>) {
    let group = group(given);
    let config = choose(given, HandleKind::Config);
    let creates = given.one_of(&[false, true]);
    call_for_text(given, |client, timeout, json| {
        let group = group.pointer();
        if creates {
            // SAFETY: the group is NULL or NUL-terminated, `json` is NULL or writable.
            unsafe { quorate_group_create(client, group, config, timeout, json) }
        } else {
            // SAFETY: as above.
            unsafe { quorate_group_alter(client, group, config, timeout, json) }
        }
    });
}

pub fn aside(given: &mut Given<'_>) {
    let group = group(given);
    let topic = given.topic();
    call_for_text(given, |client, timeout, json| {
        // SAFETY: the texts are NULL or NUL-terminated, `json` is NULL or writable.
        unsafe { quorate_group_aside(client, group.pointer(), topic.pointer(), timeout, json) }
    });
}

pub fn aside_page(given: &mut Given<'_>) {
    let group = group(given);
    let topic = given.topic();
    let after = given.text();
    let group = group.pointer();
    let topic = topic.pointer();
    let after = after.pointer();
    let limit = usize::from(given.byte()) * 8;
    call_for_text(given, |client, timeout, json| {
        // SAFETY: the texts are NULL or NUL-terminated, `json` is NULL or writable.
        unsafe { quorate_group_aside_page(client, group, topic, after, limit, timeout, json) }
    });

    let states = given.one_of(&[null(), c"running, parked".as_ptr(), after]);
    call_for_text(given, |client, timeout, json| {
        // SAFETY: the texts are NULL or NUL-terminated, `json` is NULL or writable.
        unsafe { quorate_group_jobs(client, group, topic, states, after, limit, timeout, json) }
    });
}

pub fn drop_or_move(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let group = group(given);
    let records = given.text();
    let group = group.pointer();
    let records = records.pointer();
    let dry_run = i32::from(given.byte());
    let timeout = given.timeout();
    let mut count = 1;
    let out = &raw mut count;
    let time = i64::from(dry_run / 4) - 2;
    is_ok(match dry_run % 4 {
        // SAFETY: the texts are NULL or NUL-terminated.
        0 => unsafe { quorate_group_resume(client, group, timeout) },
        // SAFETY: as above.
        1 => unsafe { quorate_group_retry_job(client, group, records, timeout, null_mut()) },
        // SAFETY: as above.
        2 => unsafe { quorate_group_finish_job(client, group, records, timeout, null_mut()) },
        // SAFETY: as above.
        _ => unsafe { quorate_group_pause(client, group, time, timeout) },
    });

    let status = if given.one_of(&[false, true]) {
        // SAFETY: the texts are NULL or NUL-terminated, `out` is writable.
        unsafe { quorate_group_drop(client, group, records, timeout, out) }
    } else {
        // SAFETY: as above.
        unsafe { quorate_group_redrive_dead_letters(client, group, dry_run, timeout, out) }
    };
    assert!(is_ok(status) || count == 0);
}

pub fn reset(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let group = group(given);
    let topic = given.topic();
    let start = given.text();
    let group = group.pointer();
    let topic = topic.pointer();
    let start = start.pointer();
    let dry_run = i32::from(given.byte());
    let timeout = given.timeout();
    let mut json = null_mut();
    // The function and the partition come from the byte of `dry_run`, so the corpus stays valid.
    let (function, partition) = (dry_run / 2 % 3, i64::from(dry_run / 6 % 4) - 2);
    let (dry_run, out) = (dry_run % 2, &raw mut json);
    let reset = if function == 0 {
        // SAFETY: the texts are NULL or NUL-terminated, `json` is writable.
        unsafe { quorate_group_reset(client, group, topic, start, dry_run, timeout, out) }
    } else if function == 1 {
        // SAFETY: as above.
        unsafe {
            quorate_group_reset_partition(
                client, group, topic, partition, start, dry_run, timeout, out,
            )
        }
    } else {
        // SAFETY: as above.
        unsafe {
            quorate_group_replay(
                client, group, topic, partition, start, dry_run, timeout, out,
            )
        }
    };
    assert_eq!(is_ok(reset), !json.is_null());
    handles().add(HandleKind::Text, json);
}

pub fn redrive(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let group = group(given);
    let topic = given.topic();
    let group = group.pointer();
    let topic = topic.pointer();
    let dry_run = i32::from(given.byte());
    let timeout = given.timeout();
    let mut records = 1;
    // SAFETY: the texts are NULL or NUL-terminated, `records` is writable.
    let redriven =
        unsafe { quorate_group_redrive(client, group, topic, dry_run, timeout, &raw mut records) };
    assert!(is_ok(redriven) || records == 0);
}

pub fn delete(given: &mut Given<'_>) {
    let client = choose(given, HandleKind::Client);
    let group = group(given);
    // SAFETY: the group is NULL or NUL-terminated.
    is_ok(unsafe { quorate_group_delete(client, group.pointer(), given.timeout()) });
}
