//! The names that parked records had up to version 0.8.

use crate::admin::{Admin, ParkedRecords, RecordAddress};
use crate::error::Result;

impl Admin {
    /// [`Self::list_parked`], also if this future is dropped.
    #[doc(hidden)]
    pub async fn list_aside(&self, name: &str, topic: Option<&str>) -> Result<ParkedRecords> {
        self.list_parked(name, topic).await
    }

    /// [`Self::list_parked_page`], also if this future is dropped.
    #[doc(hidden)]
    pub async fn list_aside_page(
        &self,
        name: &str,
        topic: Option<&str>,
        after: Option<&RecordAddress>,
        limit: usize,
    ) -> Result<ParkedRecords> {
        self.list_parked_page(name, topic, after, limit).await
    }

    /// [`Self::count_parked`], also if this future is dropped.
    #[doc(hidden)]
    pub async fn count_aside(&self, name: &str, topic: Option<&str>) -> Result<u64> {
        self.count_parked(name, topic).await
    }

    /// [`Self::drop_parked`], also if this future is dropped.
    #[doc(hidden)]
    pub async fn drop_aside(&self, name: &str, records: &[RecordAddress]) -> Result<u64> {
        self.drop_parked(name, records).await
    }
}
