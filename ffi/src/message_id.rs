//! The ids of names.

use std::ffi::c_void;

use quorate::MessageId;

use crate::abi::quorate_status_t;
use crate::batch::write_id;
use crate::failure::Failure;
use crate::{boundary, message};

/// Writes the id of a name, such as an order number, to the 16 bytes at `id`, for the `id` of a
/// message. It is the UUIDv5 of the name in the namespace for object identifiers, as in the other
/// clients. A name that is a UUID in groups of 8-4-4-4-12 digits gives that UUID.
/// Does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: the name is empty, or `name` or `id` is NULL.
///
/// # Safety
/// `name` is NULL or points to `name_len` bytes. `id` is NULL or points to 16 bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_message_id(
    name: *const c_void,
    name_len: usize,
    id: *mut u8,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let name = unsafe { message::bytes(name, name_len, "name") }?;
        let Some(name) = name.filter(|name| !name.is_empty()) else {
            let text = "the name is empty, which would make all such messages duplicates; \
                        send the message without an id";
            return Err(Failure::invalid(text));
        };

        let uuid = str::from_utf8(name).ok().and_then(|text| text.parse().ok());
        let value = uuid.unwrap_or_else(|| MessageId::hash(name));
        // SAFETY: guaranteed by the caller.
        unsafe { write_id(id, value.get()) }
    })
}
