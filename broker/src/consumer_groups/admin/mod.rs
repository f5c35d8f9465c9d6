//! Operations on consumer groups for operators: list, describe, reset, redrive, and lag metrics.

mod changes;
mod dead_letters;
mod describe;
mod job_changes;
mod job_list;
mod lag_meter;
pub(super) mod move_plan;
mod moves;
mod parked;
mod removed_jobs;
mod status;
mod survey;
mod topics;
pub(super) mod viewer;
mod work_counts;
