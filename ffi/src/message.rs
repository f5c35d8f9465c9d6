//! Reads messages in the memory of the C program, without copying them.

use std::ffi::c_void;
use std::mem::offset_of;

use quorate::{ErrorCode, Message, MessageId, MessageRef};

use crate::abi::{QUORATE_MSG_HAS_PARTITION, quorate_header_t, quorate_message_t};
use crate::boundary;
use crate::failure::Failure;

/// The largest field of a message, whatever the topic allows.
const FIELD_BYTES_MAX: usize = 8 << 20;
/// The maximum number of headers in a message.
const HEADERS_MAX: usize = 4096;
/// Up to this many headers are read without allocating memory.
const HEADERS_INLINE: usize = 16;
/// The largest size that any version of the structure will have.
const STRUCT_BYTES_MAX: usize = 1024;
/// The size of the structure in version 0.1.0.
const FIRST_STRUCT_BYTES: usize = offset_of!(quorate_message_t, expires_at_us);
/// The size of the structure in version 0.2.0.
const SECOND_STRUCT_BYTES: usize = offset_of!(quorate_message_t, deliver_at_us);
/// The size of the structure up to version 0.9.
const THIRD_STRUCT_BYTES: usize = offset_of!(quorate_message_t, ttl_us);
/// The header that `Message::deliver_at` sets.
const DELIVER_AT_HEADER: &str = "quorate-deliver-at";
/// The header that `Message::expires_at` sets.
pub(crate) const EXPIRES_HEADER: &str = "quorate-expires";
/// What `Message::ttl` and `Message::delay` write before their microseconds.
const AFTER_NOW: &[u8] = b"now+";
/// That, and the decimal digits of a `u64`.
const TIME_BYTES_MAX: usize = AFTER_NOW.len() + 20;

type Header<'a> = (&'a str, Option<&'a [u8]>);

/// Borrows the message that C passes to a call, and passes it to `visit`.
///
/// # Safety
/// `message` is NULL, or points to `struct_size` bytes of a message. Each pointer in it is NULL or
/// valid for the length beside it. Nothing of it changes during the call.
#[inline]
pub(crate) unsafe fn read<T>(
    message: *const quorate_message_t,
    visit: impl FnOnce(&MessageRef<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    // SAFETY: guaranteed by the caller.
    let message = unsafe { checked(message) }?;
    let plain = MessageRef {
        // SAFETY: guaranteed by the caller.
        value: unsafe { bytes(message.payload, message.payload_len, "payload") }?,
        // SAFETY: guaranteed by the caller.
        key: unsafe { bytes(message.key, message.key_len, "key") }?,
        headers: &[],
        // SAFETY: guaranteed by the caller.
        id: unsafe { id(message.id) },
        partition: match message.flags {
            0 => None,
            QUORATE_MSG_HAS_PARTITION => Some(message.partition),
            flags => {
                return Err(Failure::invalid(format!(
                    "unknown message flags {flags:#x}"
                )));
            }
        },
        timestamp_us: time(message.timestamp_us, "timestamp_us")?,
    };
    let times = message.expires_at_us | message.deliver_at_us | message.ttl_us | message.delay_us;
    if message.headers_len == 0 && times == 0 {
        return visit(&plain);
    }
    // SAFETY: guaranteed by the caller.
    unsafe { with_headers(&message, &plain, visit) }
}

/// A field in microseconds since the Unix epoch; `None` if it is 0.
#[inline]
fn time(micros: i64, what: &str) -> Result<Option<u64>, Failure> {
    let micros = u64::try_from(micros)
        .map_err(|_| Failure::invalid(format!("{what} is {micros}; it must not be before 1970")))?;
    Ok((micros != 0).then_some(micros))
}

/// The distance between the messages of an array, in bytes.
///
/// # Safety
/// As for [`read`], for the first message.
pub(crate) unsafe fn stride(messages: *const quorate_message_t) -> Result<usize, Failure> {
    // SAFETY: guaranteed by the caller.
    Ok(unsafe { checked(messages) }?.struct_size)
}

/// Reads the message at index `at` of an array. `stride` is the distance between messages, in
/// bytes.
///
/// # Safety
/// As for [`read`]; the array has a message at that index.
#[inline]
pub(crate) unsafe fn read_at<T>(
    messages: *const quorate_message_t,
    at: usize,
    stride: usize,
    visit: impl FnOnce(&MessageRef<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let message = messages.wrapping_byte_add(at.saturating_mul(stride));
    // SAFETY: guaranteed by the caller.
    let size = unsafe { struct_size(message) }?;
    // A larger structure would reach into the next message or past the end of the array.
    if size != stride {
        let text = format!("message {at} has struct_size {size}, but the first one has {stride}");
        return Err(Failure::new(ErrorCode::ABI_MISMATCH, text));
    }
    // SAFETY: guaranteed by the caller.
    unsafe { read(message, visit) }
}

/// Copies a message, for calls that outlive the borrow.
pub(crate) fn owned(message: &MessageRef<'_>) -> Message {
    let mut copy = match message.value {
        Some(value) => Message::new(value.to_vec()),
        None => Message::empty(),
    };
    if let Some(key) = message.key {
        copy = copy.key(key.to_vec());
    }
    for (name, value) in message.headers {
        copy = copy.header(*name, value.unwrap_or_default().to_vec());
    }
    if let Some(id) = message.id {
        copy = copy.id(id);
    }
    if let Some(partition) = message.partition {
        copy = copy.partition(partition);
    }
    if let Some(micros) = message.timestamp_us {
        copy = copy.timestamp_us(micros);
    }
    copy
}

/// Copies the structure after checking its size. Fields that an older header lacks are 0.
///
/// # Safety
/// As for [`read`].
#[inline]
unsafe fn checked(message: *const quorate_message_t) -> Result<quorate_message_t, Failure> {
    // SAFETY: guaranteed by the caller.
    let size = unsafe { struct_size(message) }?;
    if [FIRST_STRUCT_BYTES, SECOND_STRUCT_BYTES, THIRD_STRUCT_BYTES].contains(&size) {
        // SAFETY: all fields are numbers or pointers, which may be 0.
        let mut copy: quorate_message_t = unsafe { std::mem::zeroed() };
        let (from, to) = (message.cast::<u8>(), (&raw mut copy).cast::<u8>());
        // SAFETY: both structures have at least this many bytes.
        unsafe { from.copy_to_nonoverlapping(to, size) };
        return Ok(copy);
    }
    if size != size_of::<quorate_message_t>() {
        // SAFETY: guaranteed by the caller.
        unsafe { check_newer(message, size) }?;
    }
    // SAFETY: aligned, and at least as large as this version's.
    Ok(unsafe { message.read() })
}

/// # Safety
/// As for [`read`].
#[inline]
unsafe fn struct_size(message: *const quorate_message_t) -> Result<usize, Failure> {
    if message.is_null() {
        return Err(Failure::invalid("the message is NULL"));
    }
    if !message.is_aligned() {
        return Err(Failure::invalid("the message is not aligned"));
    }
    // SAFETY: not NULL and aligned; the first field is there whatever the version is.
    Ok(unsafe { message.cast::<usize>().read() })
}

/// Accepts a message of a newer header if it uses no fields that are unknown here.
///
/// # Safety
/// As for [`read`].
#[cold]
unsafe fn check_newer(message: *const quorate_message_t, size: usize) -> Result<(), Failure> {
    let known = size_of::<quorate_message_t>();
    let wrong = |why: &str| {
        let text = format!("struct_size is {size}, {why}; begin with QUORATE_MESSAGE_INIT");
        Err(Failure::new(ErrorCode::ABI_MISMATCH, text))
    };
    if !(known..=STRUCT_BYTES_MAX).contains(&size) {
        return wrong("which is not a valid size");
    }
    // SAFETY: the structure has `size` bytes.
    let all = unsafe { std::slice::from_raw_parts(message.cast::<u8>(), size) };
    if all.iter().skip(known).all(|byte| *byte == 0) {
        Ok(())
    } else {
        wrong("and it uses fields that this library does not know")
    }
}

/// # Safety
/// `data` is NULL or valid for `len` bytes for `'a`.
#[inline]
pub(crate) unsafe fn bytes<'a>(
    data: *const c_void,
    len: usize,
    what: &str,
) -> Result<Option<&'a [u8]>, Failure> {
    if data.is_null() {
        return match len {
            0 => Ok(None),
            _ => Err(Failure::invalid(format!(
                "{what} is NULL, but {what}_len is {len}"
            ))),
        };
    }
    if len > FIELD_BYTES_MAX {
        return Err(too_large(len, what));
    }
    // SAFETY: not NULL, of a possible size, and valid as the caller guarantees.
    Ok(Some(unsafe {
        std::slice::from_raw_parts(data.cast(), len)
    }))
}

#[cold]
fn too_large(len: usize, what: &str) -> Failure {
    let text = format!("{what}_len is {len}; no message is larger than {FIELD_BYTES_MAX} bytes");
    Failure::new(ErrorCode::BATCH_TOO_LARGE, text)
}

/// # Safety
/// `id` is NULL or points to 16 bytes.
#[inline]
unsafe fn id(id: *const u8) -> Option<MessageId> {
    if id.is_null() {
        return None;
    }
    // SAFETY: guaranteed by the caller; bytes need no alignment.
    let bytes = unsafe { id.cast::<[u8; 16]>().read() };
    Some(MessageId::new(u128::from_be_bytes(bytes)))
}

/// # Safety
/// As for [`read`].
unsafe fn given_headers(message: &quorate_message_t) -> Result<&[quorate_header_t], Failure> {
    let len = usize::try_from(message.headers_len).unwrap_or(usize::MAX);
    if len == 0 {
        return Ok(&[]);
    }
    if message.headers.is_null() || !message.headers.is_aligned() {
        return Err(Failure::invalid("headers is NULL or not aligned"));
    }
    if len > HEADERS_MAX {
        let text = format!("headers_len is {len}; a message has at most {HEADERS_MAX} headers");
        return Err(Failure::invalid(text));
    }
    // SAFETY: not NULL, aligned, of a possible size, and valid as the caller guarantees.
    Ok(unsafe { std::slice::from_raw_parts(message.headers, len) })
}

/// The value of a header for the field with a time or that with a duration. Each comes with its
/// name. `None` if both are 0.
fn header_time<'a>(
    (at_us, at_name): (i64, &str),
    (after_us, after_name): (i64, &str),
    text: &'a mut [u8; TIME_BYTES_MAX],
) -> Result<Option<&'a [u8]>, Failure> {
    let negative = |_| {
        Failure::invalid(format!(
            "{after_name} is {after_us}; it must not be negative"
        ))
    };
    let after_us = u64::try_from(after_us).map_err(negative)?;

    match (time(at_us, at_name)?, after_us) {
        (None, 0) => Ok(None),
        (None, _) => Ok(Some(decimal(AFTER_NOW, after_us, text))),
        (Some(at_us), 0) => Ok(Some(decimal(b"", at_us, text))),
        (Some(_), _) => Err(Failure::invalid(format!(
            "a message has {at_name} or {after_name}, not both"
        ))),
    }
}

/// Writes a prefix and a number at the end of `digits`, and returns that part.
fn decimal<'a>(prefix: &[u8], mut number: u64, digits: &'a mut [u8; TIME_BYTES_MAX]) -> &'a [u8] {
    let mut first = TIME_BYTES_MAX;
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + u8::try_from(number % 10).unwrap_or_default();
        number /= 10;
        first -= 1;
        if number == 0 {
            break;
        }
    }

    let text = digits.split_at_mut(first - prefix.len()).1;
    text.split_at_mut(prefix.len()).0.copy_from_slice(prefix);
    text
}

/// # Safety
/// As for [`read`].
unsafe fn with_headers<T>(
    message: &quorate_message_t,
    plain: &MessageRef<'_>,
    visit: impl FnOnce(&MessageRef<'_>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    // SAFETY: guaranteed by the caller.
    let headers = unsafe { given_headers(message) }?;
    let (mut expires, mut due) = ([0; TIME_BYTES_MAX], [0; TIME_BYTES_MAX]);
    let expires_at = (message.expires_at_us, "expires_at_us");
    let expires = header_time(expires_at, (message.ttl_us, "ttl_us"), &mut expires)?;
    let deliver_at = (message.deliver_at_us, "deliver_at_us");
    let due = header_time(deliver_at, (message.delay_us, "delay_us"), &mut due)?;
    let times = [(EXPIRES_HEADER, expires), (DELIVER_AT_HEADER, due)];
    let times = || times.into_iter().filter(|(_, value)| value.is_some());
    let len = headers.len() + times().count();
    let mut inline: [Header<'_>; HEADERS_INLINE] = [("", None); HEADERS_INLINE];
    let mut large = Vec::new();
    let slots = match inline.get_mut(..len) {
        Some(slots) => slots,
        None => {
            large.resize(len, ("", None));
            &mut large
        }
    };
    let mut free = slots.iter_mut();
    for given in headers {
        // SAFETY: guaranteed by the caller.
        let given = unsafe { header(given) }?;
        // The field overrides a header of the same name, which a republished record may carry.
        if !times().any(|(name, _)| name == given.0)
            && let Some(slot) = free.next()
        {
            *slot = given;
        }
    }
    for (time, slot) in times().zip(&mut free) {
        *slot = time;
    }
    let filled = len - free.len();
    visit(&MessageRef {
        headers: slots.split_at(filled).0,
        ..*plain
    })
}

/// # Safety
/// The header's pointers are NULL or valid.
unsafe fn header(given: &quorate_header_t) -> Result<Header<'_>, Failure> {
    // SAFETY: guaranteed by the caller.
    let name = unsafe { boundary::text(given.name, "a header's name") }?;
    // SAFETY: guaranteed by the caller.
    let value = unsafe { bytes(given.value, given.value_len, "value") }?;
    Ok((name, Some(value.unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use std::ptr::null;

    use super::*;
    use crate::status::{
        QUORATE_E_ABI_MISMATCH, QUORATE_E_BATCH_TOO_LARGE, QUORATE_E_INVALID_ARGUMENT,
    };

    fn empty() -> quorate_message_t {
        quorate_message_t {
            struct_size: size_of::<quorate_message_t>(),
            payload: null(),
            payload_len: 0,
            key: null(),
            key_len: 0,
            id: null(),
            headers: null(),
            timestamp_us: 0,
            headers_len: 0,
            partition: 0,
            flags: 0,
            reserved: 0,
            expires_at_us: 0,
            deliver_at_us: 0,
            ttl_us: 0,
            delay_us: 0,
        }
    }

    fn status(message: &quorate_message_t) -> i32 {
        // SAFETY: what the message points to is a constant or NULL.
        let read = unsafe { read(message, |_| Ok(())) };
        read.unwrap_err().store()
    }

    #[test]
    fn all_message_fields_are_read() {
        let headers: Vec<_> = (0..20)
            .map(|n: usize| quorate_header_t {
                name: c"origin".as_ptr(),
                value: if n == 0 {
                    null()
                } else {
                    b"till-7".as_ptr().cast()
                },
                value_len: if n == 0 { 0 } else { 6 },
            })
            .collect();
        let message = quorate_message_t {
            payload: b"3 apples".as_ptr().cast(),
            payload_len: 8,
            key: b"k".as_ptr().cast(),
            key_len: 0,
            id: [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2].as_ptr(),
            headers: headers.as_ptr(),
            headers_len: 20,
            timestamp_us: 5,
            partition: 3,
            flags: QUORATE_MSG_HAS_PARTITION,
            ..empty()
        };
        let check = |read: &MessageRef<'_>| {
            assert_eq!(
                (read.value, read.key),
                (Some(&b"3 apples"[..]), Some(&b""[..]))
            );
            assert_eq!(read.id, Some(MessageId::new(0x102)));
            assert_eq!(read.headers[0], ("origin", Some(&b""[..])));
            assert_eq!(read.headers[19], ("origin", Some(&b"till-7"[..])));
            assert_eq!((read.timestamp_us, read.partition), (Some(5), Some(3)));
            Ok(())
        };
        // SAFETY: everything lives until the end of this test.
        unsafe { read(&raw const message, check) }.unwrap();
    }

    #[test]
    fn invalid_message_is_refused_before_pointers_are_read() {
        let huge = quorate_message_t {
            payload: b"x".as_ptr().cast(),
            payload_len: usize::MAX,
            ..empty()
        };
        assert_eq!(status(&huge), QUORATE_E_BATCH_TOO_LARGE);
        let none = quorate_message_t {
            key_len: 3,
            ..empty()
        };
        assert_eq!(status(&none), QUORATE_E_INVALID_ARGUMENT);
        for message in [
            quorate_message_t {
                flags: 6,
                ..empty()
            },
            quorate_message_t {
                timestamp_us: -1,
                ..empty()
            },
            quorate_message_t {
                headers_len: 1,
                ..empty()
            },
            quorate_message_t {
                expires_at_us: -1,
                ..empty()
            },
            quorate_message_t {
                deliver_at_us: -1,
                ..empty()
            },
        ] {
            assert_eq!(status(&message), QUORATE_E_INVALID_ARGUMENT);
        }
        let nameless = quorate_header_t {
            name: c"\xff".as_ptr(),
            value: null(),
            value_len: 0,
        };
        let odd = quorate_message_t {
            headers: &raw const nameless,
            headers_len: 1,
            ..empty()
        };
        assert_eq!(status(&odd), QUORATE_E_INVALID_ARGUMENT);
        let many = quorate_message_t {
            headers_len: u32::MAX,
            ..odd
        };
        assert_eq!(status(&many), QUORATE_E_INVALID_ARGUMENT);
    }

    #[test]
    fn array_with_different_struct_sizes_is_refused() {
        let stride = size_of::<quorate_message_t>();
        let larger = quorate_message_t {
            struct_size: STRUCT_BYTES_MAX,
            ..empty()
        };
        let messages = [empty(), larger];
        let status = |at| {
            // SAFETY: the array has two messages without pointers.
            let read = unsafe { read_at(messages.as_ptr(), at, stride, |_| Ok(())) };
            read.map_err(|failure| failure.status())
        };
        assert_eq!(status(0), Ok(()));
        assert_eq!(status(1), Err(QUORATE_E_ABI_MISMATCH));
    }

    #[test]
    fn times_are_read_only_if_the_structure_has_them() {
        let earlier = quorate_header_t {
            name: c"quorate-deliver-at".as_ptr(),
            value: b"1".as_ptr().cast(),
            value_len: 1,
        };
        let headers = |struct_size| {
            let message = quorate_message_t {
                struct_size,
                headers: &raw const earlier,
                headers_len: 1,
                expires_at_us: i64::MAX,
                deliver_at_us: 7,
                ..empty()
            };
            let text = |(name, value): &Header<'_>| {
                format!("{name}={}", str::from_utf8(value.unwrap()).unwrap())
            };
            let all = |read: &MessageRef<'_>| Ok(read.headers.iter().map(text).collect::<Vec<_>>());
            // SAFETY: the structure is at least as large as it says, and its header is valid.
            unsafe { read(&raw const message, all) }.unwrap()
        };
        let expires = &*format!("quorate-expires={}", i64::MAX);
        assert_eq!(headers(FIRST_STRUCT_BYTES), ["quorate-deliver-at=1"]);
        assert_eq!(
            headers(SECOND_STRUCT_BYTES),
            ["quorate-deliver-at=1", expires]
        );
        let size = size_of::<quorate_message_t>();
        assert_eq!(headers(size), [expires, "quorate-deliver-at=7"]);
    }

    #[test]
    fn newer_message_is_accepted_unless_it_uses_new_fields() {
        #[repr(C)]
        struct Newer(quorate_message_t, u64);
        let size = size_of::<Newer>();
        for (added, understood) in [(0, true), (1, false)] {
            let message = Newer(
                quorate_message_t {
                    struct_size: size,
                    ..empty()
                },
                added,
            );
            // SAFETY: the structure is as large as it says.
            let read = unsafe { read((&raw const message).cast(), |_| Ok(())) };
            assert_eq!(read.is_ok(), understood);
        }
        for struct_size in [0, 8, 1 << 20, usize::MAX] {
            let message = quorate_message_t {
                struct_size,
                ..empty()
            };
            assert_eq!(status(&message), QUORATE_E_ABI_MISMATCH);
        }
    }
}
