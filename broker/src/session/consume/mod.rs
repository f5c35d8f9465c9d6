//! The streams that deliver records to clients: SUBSCRIBE, READ, NEWEST and GROUP.

mod boundary;
mod cursor;
mod filter;
pub(super) mod group;
pub(super) mod newest;
mod page;
pub(super) mod read;
pub(super) mod replica;
pub(super) mod subscribe;
mod time_marks;
