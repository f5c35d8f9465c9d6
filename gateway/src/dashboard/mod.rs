//! The web dashboard for operators, compiled into the program.
//!
//! Its files contain nothing about the cluster and need no login; the data from `/dashboard/pulse`
//! and `/dashboard/groups` does. Data is queried only while a page is open.

mod files;
mod groups;
mod pulse;
mod snapshot;

use crate::routes::Routes;

/// The paths of the dashboard.
pub(crate) fn routes() -> Routes {
    files::routes()
        .merge(groups::routes())
        .merge(pulse::routes())
}
