//! Valid and invalid messages in C layout, in memory of exactly the stated length.

use std::ffi::c_void;

use library::abi::{quorate_header_t, quorate_message_t};

use crate::given::Given;

const SIZE: usize = size_of::<quorate_message_t>();
/// The size in version 0.1.0, which ends before `expires_at_us`.
const FIRST_SIZE: usize = SIZE - 32;
const WORD: usize = size_of::<usize>();
/// The largest size that the library accepts for a message of a later version.
const SIZE_MAX: usize = 1024;
/// Lengths that no field may have: the library must refuse them before it reads the field.
const TOO_LARGE: [usize; 4] = [(8 << 20) + 1, 1 << 40, isize::MAX as usize + 1, usize::MAX];
/// A payload with about the largest allowed size.
static LARGE: [u8; (1 << 20) + 1] = [0; (1 << 20) + 1];

/// An array of messages, with the memory to which they point.
pub struct Messages {
    words: Vec<usize>,
    fields: Vec<Box<[u8]>>,
    headers: Vec<Box<[usize]>>,
    aligned: bool,
    pub count: usize,
}

impl Messages {
    pub fn new(given: &mut Given<'_>, count: usize) -> Self {
        let mut messages = Self {
            words: Vec::new(),
            fields: Vec::new(),
            headers: Vec::new(),
            aligned: true,
            count,
        };
        let sizes = [
            SIZE,
            SIZE + 8,
            0,
            FIRST_SIZE,
            FIRST_SIZE - 8,
            SIZE_MAX,
            SIZE_MAX + 8,
            usize::MAX,
            FIRST_SIZE + 8,
        ];
        let stride = given.one_of(&sizes);
        for at in 0..count {
            let size = match at {
                0 => stride,
                _ => given.one_of(&[stride, SIZE, SIZE_MAX, 0]),
            };
            messages.add(given, size);
            if !(FIRST_SIZE..=SIZE_MAX).contains(&stride) {
                // The library may read only the size.
                messages.words.truncate(1);
                break;
            }
            let rest = given.one_of(&[0, 1]);
            messages.words.resize((at + 1) * stride / WORD, rest);
        }
        if given.byte() == 0xFF {
            messages.aligned = false;
            messages.words.push(0);
        }
        messages.words.shrink_to_fit();
        messages
    }

    /// The array; NULL if it is empty.
    pub fn pointer(&self) -> *const quorate_message_t {
        match (self.count, self.aligned) {
            (0, _) => std::ptr::null(),
            (_, true) => self.words.as_ptr().cast(),
            (_, false) => self.words.as_ptr().wrapping_byte_add(1).cast(),
        }
    }

    fn add(&mut self, given: &mut Given<'_>, size: usize) {
        let (payload, payload_len) = self.field(given);
        let (key, key_len) = self.field(given);
        let id = match given.byte() {
            byte if byte % 4 == 3 => self.keep(&[byte; 16]),
            _ => 0,
        };
        let (headers, headers_len) = self.headers(given);
        let timestamp_us = given.one_of(&[0, 1, usize::MAX, isize::MAX as usize]);
        let partition = given.one_of(&[0, 1, u32::MAX]);
        let flags = given.one_of(&[0, 1, 2, u32::MAX]);
        let expires_at_us = given.one_of(&[0, 1, usize::MAX, isize::MAX as usize]);
        let deliver_at_us = given.one_of(&[0, 1, usize::MAX, isize::MAX as usize]);
        let ttl_us = given.one_of(&[0, 1, usize::MAX, isize::MAX as usize]);
        let delay_us = given.one_of(&[0, 1, usize::MAX, isize::MAX as usize]);
        let pair = |low: u32, high: u32| low as usize | (high as usize) << 32;
        let message: [usize; SIZE / WORD] = [
            size,
            payload,
            payload_len,
            key,
            key_len,
            id,
            headers,
            timestamp_us,
            pair(headers_len, partition),
            pair(flags, 0),
            expires_at_us,
            deliver_at_us,
            ttl_us,
            delay_us,
        ];
        self.words.extend(message);
    }

    /// A pointer and its length.
    fn field(&mut self, given: &mut Given<'_>) -> (usize, usize) {
        match given.byte() {
            0 => (0, 0),
            0xFF => (0, 1),
            0xFE => (self.keep(&[]), given.one_of(&TOO_LARGE)),
            0xFD => (address(LARGE.as_ptr().cast()), LARGE.len()),
            len => {
                let bytes = given.bytes(usize::from(len / 4));
                (self.keep(bytes), bytes.len())
            }
        }
    }

    fn headers(&mut self, given: &mut Given<'_>) -> (usize, u32) {
        let count = match given.byte() {
            0xFF => return (0, 1),
            0xFE => return (1, 1),
            0xFD => 5000,
            byte if byte % 4 == 3 => u32::from(byte / 4),
            _ => return (0, 0),
        };
        let name = given.text();
        let name = match name.bytes() {
            [] => 0,
            name => self.keep(name),
        };
        let (value, value_len) = self.field(given);
        let header = [name, value, value_len];
        const { assert!(size_of::<quorate_header_t>() == 3 * WORD) };
        let headers: Box<[usize]> = header.repeat(count as usize).into();
        let pointer = address(headers.as_ptr().cast());
        self.headers.push(headers);
        (pointer, count)
    }

    /// Copies the bytes into their own allocation, so that the sanitizer detects reads beyond them;
    /// returns the address.
    fn keep(&mut self, bytes: &[u8]) -> usize {
        // An empty allocation would have no valid address.
        let copy: Box<[u8]> = match bytes {
            [] => [0].into(),
            bytes => bytes.into(),
        };
        let pointer = address(copy.as_ptr().cast());
        self.fields.push(copy);
        pointer
    }
}

fn address(pointer: *const c_void) -> usize {
    pointer.expose_provenance()
}
