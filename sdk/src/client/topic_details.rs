//! All that `quorate topic describe` shows, with as few requests as the broker's version allows.

use std::time::Duration;

use quorate_protocol::{CopyMarks, TopicOrigin};

use crate::admin::{Admin, TopicDescription, malformed};
use crate::copy::CopyOf;
use crate::error::Result;

/// A topic, its actual dedup window, and its origin.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TopicDetails {
    /// As from [`Admin::topic`].
    pub description: TopicDescription,
    /// As from [`Admin::actual_dedup_window`].
    pub actual_dedup_window: Option<Duration>,
    /// What the topic is a copy of; `None` for an ordinary topic.
    pub copy: Option<CopyOf>,
    /// Up to when that copy is complete; `None` for an ordinary topic.
    pub marks: Option<CopyMarks>,
}

impl Admin {
    /// Describes a topic, and makes further requests for the details that the reply has no tagged
    /// field for. Not part of the stable interface.
    ///
    /// If this future is dropped, the requests are cancelled.
    ///
    /// # Errors
    /// As for [`topic`](Self::topic).
    #[doc(hidden)]
    pub async fn topic_details(&self, name: &str) -> Result<TopicDetails> {
        let (description, fields) = self.topic_with_fields(name).await?;
        let window = fields.get().map_err(malformed)?;
        let actual_dedup_window = self.dedup_window_given(&description, window).await;
        let copy = match fields.get::<TopicOrigin>().map_err(malformed)? {
            Some(origin) => origin.copy.as_ref().map(CopyOf::listed),
            None => self.copy_of(name).await?,
        };
        Ok(TopicDetails {
            description,
            actual_dedup_window,
            copy,
            marks: fields.get().map_err(malformed)?,
        })
    }
}
