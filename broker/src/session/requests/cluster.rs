//! Executes requests about the cluster: its status, its history, its brokers, their debug reports,
//! and the ids and names of producers.

use quorate_protocol::{
    ClusterChange, ClusterChanged, ClusterStatus, ClusterStatusRequest, DebugText, GetDebugReport,
    HistoryList, InitProducer, ListHistory, ProducerGranted, SelectProducerNames, Text,
};

use crate::session::connection::Session;
use crate::session::requests::running::{Running, invalid};
use crate::session::requests::topics::refresh;
use crate::session::stream::Refusal;

pub(super) async fn status(
    session: &Session,
    wanted: &ClusterStatusRequest,
) -> Result<ClusterStatus, Refusal> {
    if wanted.partitions {
        let topology = session.service().topology();
        refresh(session, topology.topics()).await;
    }
    let status = session.service().metadata().status_for_client(wanted).await;
    Ok(status.inspect_err(|_| session.send_elsewhere())?)
}

pub(super) fn history(session: &Session, wanted: &ListHistory) -> HistoryList {
    let metadata = session.service().metadata();
    metadata.history(wanted.about.as_str())
}

pub(super) async fn change(
    running: &Running<'_>,
    wanted: &ClusterChange,
) -> Result<ClusterChanged, Refusal> {
    let (session, request) = (running.session, running.number);
    let changed = running.metadata.change_cluster(wanted).await?;
    if changed.changed && !wanted.dry_run {
        let kind = wanted.kind;
        let detail = changed.detail.as_str();
        tracing::info!(session = %session.id(), request, ?kind, detail, "cluster changed");
    }
    Ok(changed)
}

/// Needs no other broker, so it works without a metadata leader.
pub(super) async fn debug_report(
    session: &Session,
    wanted: GetDebugReport,
) -> Result<DebugText, Refusal> {
    let diagnostics = session.service().diagnostics();
    let diagnostics = diagnostics.ok_or_else(|| {
        invalid("this broker is still starting, or its program writes no debug reports")
    })?;
    let text = diagnostics.report(wanted.part).await.map_err(invalid)?;
    Ok(DebugText::of(&text))
}

pub(super) async fn init_producer(
    session: &Session,
    wanted: &InitProducer,
) -> Result<ProducerGranted, Refusal> {
    let metadata = session.service().metadata();
    let (owner, shown) = (session.principal(), session.identity());
    // A gateway may own the producer with which it acts for a caller.
    let shown = (wanted.name.is_some() && shown.key() == owner).then_some(shown);
    Ok(metadata.init_producer_of(owner, shown, wanted).await?)
}

pub(super) async fn delete_producer_names(
    running: &Running<'_>,
    wanted: &SelectProducerNames,
) -> Result<ClusterChanged, Refusal> {
    Ok(ClusterChanged {
        changed: running.metadata.delete_producer_names(wanted).await?,
        detail: Text::default(),
    })
}
