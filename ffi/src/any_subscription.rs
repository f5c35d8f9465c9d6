//! A subscription to one topic, or to several.

use quorate::{Position, Record, Subscription, TopicsSubscription};

use crate::failure::Failure;

/// An open subscription.
#[derive(Debug)]
pub(crate) enum AnySubscription {
    Topic(Subscription),
    Topics(TopicsSubscription),
}

impl AnySubscription {
    /// Subscribes to a topic, or to a comma-separated list of topics, whose names may contain `*`.
    pub(crate) async fn open(
        client: quorate::Client,
        names: String,
        options: Vec<(String, String)>,
    ) -> quorate::Result<Self> {
        if !names.contains([',', '*']) {
            let mut builder = client.subscribe(&names);
            for (key, value) in options {
                builder = builder.set(&key, &value);
            }
            return Ok(Self::Topic(builder.await?));
        }
        let mut builder = client.subscribe_topics(names.split(',').map(str::trim));
        for (key, value) in options {
            builder = builder.set(&key, &value);
        }
        Ok(Self::Topics(builder.await?))
    }

    pub(crate) async fn next(&mut self) -> Option<quorate::Result<Record>> {
        match self {
            Self::Topic(subscription) => subscription.next().await,
            Self::Topics(subscription) => subscription.next().await,
        }
    }

    pub(crate) async fn next_batch(&mut self, max: usize) -> quorate::Result<Vec<Record>> {
        match self {
            Self::Topic(subscription) => subscription.next_batch(max).await,
            Self::Topics(subscription) => subscription.next_batch(max).await,
        }
    }

    pub(crate) fn position(&mut self) -> Result<Position, Failure> {
        Ok(Position::of(self.single()?))
    }

    pub(crate) fn lag(&self) -> u64 {
        match self {
            Self::Topic(subscription) => subscription.lag(),
            Self::Topics(subscription) => subscription.lag(),
        }
    }

    /// The subscription to one topic.
    pub(crate) fn single(&mut self) -> Result<&mut Subscription, Failure> {
        match self {
            Self::Topic(subscription) => Ok(subscription),
            Self::Topics(_) => Err(no_position()),
        }
    }
}

/// The error for a call that needs the position of a subscription to several topics.
pub(crate) fn no_position() -> Failure {
    Failure::invalid("this consumer reads several topics; only that of one topic has a position")
}
