//! Checks several messages before the first one is sent.

use quorate_protocol::ErrorCode;

use crate::error::{Error, Result};
use crate::message::Message;
use crate::producer::Producer;
use crate::producer::shared::Shared;
use crate::record::level::AckLevel;

impl Producer {
    /// Checks that the topic flushes before it acknowledges, and allows each of these messages.
    /// If this future is dropped, nothing changes.
    ///
    /// # Errors
    /// It does not, or the topic of this producer was deleted.
    #[doc(hidden)]
    pub async fn check_durable(&self, messages: &[Message]) -> Result<()> {
        let shared = &*self.shared;
        let (core, topic_id) = (&shared.context.core, shared.context.topic_id);
        if let Some(topic) = shared.lanes.known_topic() {
            shared.message_limit.update(&topic.settings);
        }
        if check_all(shared, messages).is_ok() {
            return Ok(());
        }
        // Refused messages reach no broker, so nothing else would reveal a change of the topic.
        let topic = core.topic_now(&shared.topic, false).await?;
        if topic.id != topic_id {
            let detail = format!("{} was deleted and created again", shared.topic);
            return Err(Error::new(ErrorCode::TOPIC_MISMATCH, detail));
        }
        shared.message_limit.update(&topic.settings);
        check_all(shared, messages)
    }
}

fn check_all(shared: &Shared, messages: &[Message]) -> Result<()> {
    if shared.context.committed != AckLevel::Quorum {
        let detail = format!(
            "{} acknowledges messages before they are on disk: use a topic that is stored in files, with topic.flush = batch",
            shared.topic
        );
        return Err(Error::new(ErrorCode::PRECONDITION_FAILED, detail));
    }
    for message in messages {
        message.with_ref(|message| shared.check(message))?;
    }
    Ok(())
}
