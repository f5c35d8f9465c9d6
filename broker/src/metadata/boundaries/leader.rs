//! What the leader of an old partition answers about its boundary.

use bytes::Bytes;
use quorate_protocol::{
    Body, Bounded, ErrorCode, PartitionId, PeerBoundary, PeerCommitBoundary, PeerFindIds,
    PeerFoundIds, TopicId,
};

use crate::partition::{AppendError, Partition, Registry};
use crate::peers::PeerError;

pub(crate) async fn commit_boundary(registry: &Registry, body: &[u8]) -> Result<Bytes, PeerError> {
    let request: PeerCommitBoundary = decode_question(body)?;
    let partition = led_partition(registry, request.topic, request.partition)?;

    let committed = partition.commit_boundary(request.partitions).await;
    let offset = committed.map_err(failed)?;
    Ok(PeerBoundary { offset }.to_bytes())
}

pub(crate) async fn find_ids(registry: &Registry, body: &[u8]) -> Result<Bytes, PeerError> {
    let request: PeerFindIds = decode_question(body)?;
    let partition = led_partition(registry, request.topic, request.partition)?;

    let found = partition.find_ids(&request.ids, request.below).await;
    let known = Bounded::clipped(found.map_err(failed)?);
    Ok(PeerFoundIds { known }.to_bytes())
}

pub(crate) fn decode_question<Question: Body>(body: &[u8]) -> Result<Question, PeerError> {
    Question::from_bytes(body).map_err(|error| refusal(ErrorCode::MALFORMED, error.to_string()))
}

pub(crate) fn led_partition(
    registry: &Registry,
    topic: TopicId,
    partition: PartitionId,
) -> Result<Partition, PeerError> {
    let led = registry.get(topic, partition);
    led.filter(Partition::is_ready_leader).ok_or_else(|| {
        let detail = format!("partition {partition} is changing its leader");
        refusal(ErrorCode::NOT_LEADER, detail)
    })
}

fn failed(error: AppendError) -> PeerError {
    refusal(error.code, error.detail)
}

pub(crate) const fn refusal(code: ErrorCode, detail: String) -> PeerError {
    PeerError {
        code,
        detail,
        sent: true,
    }
}
