//! The quotas of principals. `crate::quotas` enforces them.

mod apply;
mod requests;
pub(super) mod state;
