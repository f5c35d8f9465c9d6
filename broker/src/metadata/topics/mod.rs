//! Topics: their creation, changes and deletion.

mod alter;
mod apply;
mod auto_create;
pub(super) mod change;
pub(super) mod validate;
