//! Aggregates and compares runs, and writes their reports as HTML and HdrHistogram files.

mod compare;
mod hdr;
mod html;
mod metric;
mod repeat;
mod rivals;
mod run;
mod series;

pub use crate::report::compare::compare;
pub use crate::report::html::page;
pub use crate::report::repeat::middle;
pub use crate::report::run::Run;

pub(crate) use crate::report::series::{Interval, Total, Totals};
