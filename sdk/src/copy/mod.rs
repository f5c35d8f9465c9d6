//! Copies of topics: what backup, restore and mirror are built on. Reading needs the right
//! `backup`, and writing an administrator. Not part of the stable interface.
//!
//! ```no_run
//! # async fn mirror(source: quorate::Client, target: quorate::Client) -> quorate::Result<()> {
//! for topic in source.copies().topics().await? {
//!     let copy = target.copies().create(&topic.name, &topic).await?;
//!     for number in 0..topic.partitions {
//!         let from = source.copies().partition(&topic.name, topic.id, number);
//!         let state = from.state().await?;
//!         let mut writer = target.copies().partition(&topic.name, copy.id, number).writer().await?;
//!         while writer.end() < state.end {
//!             let page = from.read(writer.end(), state.end, 4 << 20).await?;
//!             writer.append_page(&page, topic.settings.is_compacted()).await?;
//!         }
//!         writer.flush().await?;
//!     }
//!     target.copies().promote(&topic.name, copy.id).await?;
//! }
//! # Ok(()) }
//! ```

mod attempts;
mod definitions;
mod fence;
mod inventory;
mod partition;
mod writer;

pub use definitions::{Copies, CopyOf, GroupDefinition, MarkedCopies, TopicDefinition};
pub use inventory::Inventory;
pub use partition::{PartitionState, StoredPage, StoredPartition};
pub use quorate_protocol::{
    BatchError, CopyMark, FailedPosition, GroupPosition, ParkedReason, PositionError, RecordBatch,
    TopicSettings as StoredSettings,
};
pub use writer::CopyWriter;
