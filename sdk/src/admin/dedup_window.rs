//! How far back a topic really remembers message ids.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_protocol::{BrokerId, DedupWindow, DescribeTopic, Text, rpc};

use crate::admin::{ANSWER_LIMIT, Admin, TopicDescription};
use crate::runtime::timers::Timers;

impl Admin {
    /// Returns how far back all partitions of a topic remember message ids. That is its
    /// `dedup_window`, unless a cap, storage in memory or a full disk has made it shorter. `None`
    /// if the leader of a partition does not answer within 1.5 s.
    ///
    /// If this future is dropped, the requests are cancelled.
    pub async fn actual_dedup_window(&self, topic: &TopicDescription) -> Option<Duration> {
        self.dedup_window_given(topic, None).await
    }

    /// Like [`actual_dedup_window`](Self::actual_dedup_window). `known` is the answer of a broker
    /// that leads all partitions.
    pub(crate) async fn dedup_window_given(
        &self,
        topic: &TopicDescription,
        known: Option<DedupWindow>,
    ) -> Option<Duration> {
        let settings = &topic.summary.settings;
        if settings.dedup_ids_max == 0 {
            return Some(Duration::ZERO);
        }
        let windows = match known {
            Some(window) => vec![window],
            None => self.windows_of_leaders(topic).await?,
        };
        let short = windows.iter().filter_map(|window| window.short_ms);
        Some(
            short
                .map(Duration::from_millis)
                .fold(settings.dedup_window, Duration::min),
        )
    }

    /// `None` unless every leader answers.
    async fn windows_of_leaders(&self, topic: &TopicDescription) -> Option<Vec<DedupWindow>> {
        let leaders = topic.partitions.iter().map(|partition| partition.leader);
        let leaders: BTreeSet<BrokerId> = leaders.collect::<Option<_>>()?;
        let core = &self.handle.core;
        let question = &DescribeTopic {
            name: Text::clipped(&topic.summary.name),
        };
        let ask = |broker| async move {
            let link = core.pool.connection_to(broker).await.ok()?;
            self.ask_link(&link, rpc::DESCRIBE_DEDUP_WINDOW, question)
                .await
                .ok()
        };
        let asking = join_all(leaders.into_iter().map(ask));
        let answers = core.executor.timeout(ANSWER_LIMIT, asking).await.ok()?;
        answers.into_iter().collect()
    }
}
