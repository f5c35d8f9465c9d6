//! The state of the cluster, and its clients.

use axum::Json;
use axum::extract::State;
use quorate::admin::ClientQuery;
use quorate_json::{ClientListView, ClusterView};
use quorate_protocol::rpc;
use serde::Deserialize;

use crate::app::App;
use crate::host::Caller;
use crate::problem::Problem;
use crate::request::parameters::QueryParameters;
use crate::routes::{Guard, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .get("/v1/cluster", Guard::request(rpc::CLUSTER_STATUS), cluster)
        .get(
            "/v1/cluster/clients",
            Guard::request(rpc::LIST_CLIENTS),
            clients,
        )
}

/// Returns the state of brokers and partitions, and alarms.
///
/// * status 200: The cluster as this broker sees it.
async fn cluster(State(app): State<App>, caller: Caller) -> Result<Json<ClusterView>, Problem> {
    let admin = app.admin_for(&caller);
    let status = admin.cluster_status().await?;
    let partitions = admin.cluster_partitions().await?;
    Ok(Json(ClusterView::new(&status, &partitions)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct ClientParameters {
    /// Only connections with this text in their principal, client id, version or address.
    filter: Option<String>,
    /// Only connections that wait.
    waiting: Option<bool>,
    /// The maximum number of connections, up to 1000.
    #[cfg_attr(test, schemars(range(min = 1, max = ClientQuery::LIMIT_MAX), extend("default" = ClientQuery::LIMIT_DEFAULT)))]
    limit: Option<u16>,
}

/// Returns the connections of clients, with their traffic and what they wait for.
///
/// The brokers measure for a second before they answer.
///
/// * status 200: The connections of the brokers that have answered. `unanswered` has the others.
async fn clients(
    State(app): State<App>,
    caller: Caller,
    QueryParameters(parameters): QueryParameters<ClientParameters>,
) -> Result<Json<ClientListView>, Problem> {
    let query = ClientQuery {
        filter: parameters.filter.unwrap_or_default(),
        waiting: parameters.waiting.unwrap_or(false),
        limit: parameters.limit.unwrap_or(ClientQuery::LIMIT_DEFAULT),
    };

    let report = app.admin_for(&caller).clients(&query).await?;
    Ok(Json(ClientListView::from(&report)))
}
