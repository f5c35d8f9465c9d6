//! A topic of the probes, with the receipts of all its records.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate::{Client, Message, Record};
use quorate_tests::Content;

/// The records with a receipt: key and value by partition and offset.
pub(super) type Receipts = BTreeMap<(u32, u64), (String, Content)>;

#[derive(Clone, Debug)]
pub(super) struct Ledger {
    pub(super) topic: String,
    pub(super) partitions: u32,
    /// The byte of which the values consist, so that they can be found on a disk.
    pub(super) filler: u8,
    receipts: Arc<Mutex<Receipts>>,
}

impl Ledger {
    pub(super) fn new(topic: &str, partitions: u32, filler: u8) -> Self {
        Self {
            topic: topic.to_owned(),
            partitions,
            filler,
            receipts: Arc::default(),
        }
    }

    pub(super) fn receipts(&self) -> Receipts {
        self.receipts.lock().clone()
    }

    /// Publishes a value of this length; returns its offset.
    pub(super) async fn publish(
        &self,
        client: &Client,
        partition: u32,
        key: &str,
        length: usize,
    ) -> quorate::Result<u64> {
        let value = vec![self.filler; length];
        let content = Content::of(&value);
        let message = Message::new(value).key(key.to_owned()).partition(partition);
        let receipt = client.publish(&self.topic, message).await?;
        let offset = receipt.offset.unwrap().get();
        let mut receipts = self.receipts.lock();
        receipts.insert((partition, offset), (key.to_owned(), content));
        Ok(offset)
    }
}

/// Removes the receipt of a record if the record matches it.
pub(super) fn tick_off(missing: &mut Receipts, record: &Record) {
    let position = (record.partition.get(), record.offset.get());
    let matches = |(key, content): &(String, Content)| {
        record.key.as_deref() == Some(key.as_bytes())
            && Content::of(record.value_bytes()) == *content
    };
    if missing.get(&position).is_some_and(matches) {
        missing.remove(&position);
    }
}
