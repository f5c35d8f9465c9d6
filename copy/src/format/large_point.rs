//! Fits a point into its file, which the positions of many groups could exceed.

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::format::document::encode_point;
use crate::format::sealed_point::{positions, without_reasons};
use crate::point::{Notes, Point};
use crate::store::Cipher;

/// Encodes a point. If it has more than `bytes_max`, it loses the reasons of its parked records.
pub(crate) fn encode(
    point: &mut Point,
    notes: &Notes,
    cipher: &Cipher,
    bytes_max: u64,
) -> Result<Bytes> {
    let whole = encode_point(point, notes, cipher)?;
    if whole.len() as u64 <= bytes_max {
        return Ok(whole);
    }
    drop(whole);
    for position in positions(point) {
        position.decode()?;
        position.cursor = without_reasons(&position.cursor);
    }
    let bytes = encode_point(point, notes, cipher)?;
    if bytes.len() as u64 <= bytes_max {
        return Ok(bytes);
    }
    Err(Error::refused(
        format!(
            "the topics and the positions of groups take {} bytes, and a point of a backup may have {bytes_max}",
            bytes.len()
        ),
        "divide the topics among several backups with --topics, or delete groups that are not needed",
    ))
}

#[cfg(test)]
mod tests {
    use std::iter::{empty, once};

    use quorate_protocol::{GroupPosition, Offset, ParkedReason, TopicId, TopicSettings};

    use super::*;
    use crate::point::{Files, PartitionPoint, PositionPoint, TopicPoint};

    #[test]
    fn large_point_loses_its_reasons_first() {
        let (at, end) = (Offset::ZERO, Offset::new(1));
        let why = ParkedReason {
            attempts: 1,
            reason: "x".repeat(200),
        };
        let position = GroupPosition::new(end, empty(), once((at, end)), empty(), once((at, why)));
        let partition = PartitionPoint {
            positions: vec![PositionPoint::of("crew".to_owned(), &position)],
            ..PartitionPoint::default()
        };
        let mut point = Point {
            topics: vec![TopicPoint {
                name: "jobs".to_owned(),
                growths: quorate_protocol::Growths::default(),
                id: TopicId::new(1),
                replicas: 1,
                settings: TopicSettings::default(),
                partitions: vec![partition],
                files: Files::default(),
            }],
            ..Point::default()
        };
        let mut within = |bytes_max| {
            let bytes = encode(&mut point, &Notes::default(), &Cipher::default(), bytes_max)?;
            let kept = point.topics[0].partitions[0].positions[0].decode()?;
            assert_eq!(kept.parked_count(), 1);
            Ok::<_, Error>((bytes.len() as u64, kept.reasons().len()))
        };
        let (whole, _) = within(u64::MAX).unwrap();
        assert_eq!(within(whole).unwrap(), (whole, 1));
        let (least, reasons) = within(whole - 1).unwrap();
        assert_eq!(reasons, 0);
        assert!(
            within(least - 1)
                .unwrap_err()
                .help()
                .unwrap()
                .contains("--topics")
        );
    }
}
