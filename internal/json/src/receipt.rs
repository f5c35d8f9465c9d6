//! Receipts.

use quorate::{Offset, Receipt, Term};
use serde::Serialize;

use crate::time::timestamp;

/// A receipt, in the form of `quorate pub --json`.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReceiptView<'a> {
    topic: &'a str,
    partition: u32,
    offset: Option<u64>,
    term: Option<u64>,
    timestamp: Option<String>,
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["quorum", "quorum-memory", "leader", "none"])))]
    level: &'static str,
    duplicate: bool,
}

impl<'a> From<&'a Receipt> for ReceiptView<'a> {
    fn from(receipt: &'a Receipt) -> Self {
        Self {
            topic: &receipt.topic,
            partition: receipt.partition.get(),
            offset: receipt.offset.map(Offset::get),
            term: receipt.term.map(Term::get),
            timestamp: receipt.timestamp.map(timestamp),
            level: receipt.level.as_str(),
            duplicate: receipt.duplicate,
        }
    }
}
