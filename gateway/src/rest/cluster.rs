//! The state of the cluster.

use axum::Json;
use axum::extract::State;
use quorate_json::ZonedClusterView;
use quorate_protocol::rpc;

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::routes::{Guard, Routes};

pub(super) fn routes() -> Routes {
    Routes::default().get("/v1/cluster", Guard::request(rpc::CLUSTER_STATUS), cluster)
}

/// Returns the state of brokers and partitions, and alarms.
///
/// * status 200: The cluster as this broker sees it.
async fn cluster(
    State(app): State<App>,
    caller: Caller,
) -> Result<Json<ZonedClusterView>, Problem> {
    let admin = app.admin_for(&caller);
    let status = admin.cluster_status().await?;
    let partitions = admin.cluster_partitions().await?;
    Ok(Json(ZonedClusterView::new(&status, &partitions)))
}
