//! Consumer groups and work queues on one topic, each with a slow member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_checker::NumberSet;
use quorate_tests::{eventually, kept_offsets};
use tokio::time::sleep;

use crate::site::Site;
use crate::topic::Topic;
use crate::worker::Worker;

const GROUPS: u32 = 50;
const MEMBERS_PER_GROUP: u32 = 10;
const ORDERS: [&str; 4] = ["partition", "none", "partition", "key"];
/// What a slow member takes for a record: a few seconds for its share of the backlog.
const SLOW_HANDLING: Duration = Duration::from_millis(20);

struct GroupProgress {
    name: String,
    order: &'static str,
    /// The offsets that its members have handled, by partition.
    handled: Mutex<BTreeMap<u32, NumberSet>>,
}

impl GroupProgress {
    fn has_handled(&self, partition: u32, end: u64) -> bool {
        let mut handled = self.handled.lock();
        let missing = NumberSet::below(end).without(handled.entry(partition).or_default());
        missing.count() == 0
    }
}

pub(crate) struct Groups {
    topic: &'static str,
    all: Vec<Arc<GroupProgress>>,
}

impl Groups {
    pub(crate) fn new(site: &Site, topic: &Topic) -> Self {
        let orders = (0..site.size.of(GROUPS)).zip(ORDERS.into_iter().cycle());
        let all = orders.map(|(number, order)| GroupProgress {
            name: format!("group-{number}"),
            order,
            handled: Mutex::default(),
        });
        Self {
            topic: topic.name,
            all: all.map(Arc::new).collect(),
        }
    }

    pub(crate) fn start_members(&self, site: &Site) -> Vec<Worker> {
        let members = (0..).zip(&self.all).flat_map(|(number, group)| {
            (1..=MEMBERS_PER_GROUP).map(move |member| {
                self.start_member(site, number, Arc::clone(group), member == MEMBERS_PER_GROUP)
            })
        });
        members.collect()
    }

    fn start_member(
        &self,
        site: &Site,
        number: u32,
        group: Arc<GroupProgress>,
        slow: bool,
    ) -> Worker {
        let service = site.service(number);
        let topic = self.topic;
        site.load.spawn(|mut signals| async move {
            let tally = &service.tally;
            let client = service.connect().await;
            let joining = || {
                let join = client.group(&group.name).topics([topic]);
                join.set("group.order", group.order).into_future()
            };
            let mut member = tally.repeat("joining a group", joining).await;
            signals.announce_ready();
            while let Some(next) = signals.unless_stopped(member.next()).await {
                match next {
                    Some(Ok(record)) => {
                        if slow {
                            sleep(SLOW_HANDLING).await;
                        }
                        let (partition, offset) = (record.partition.get(), record.offset.get());
                        record.ack();
                        group
                            .handled
                            .lock()
                            .entry(partition)
                            .or_default()
                            .insert(offset);
                    }
                    Some(Err(error)) => tally.fail(format!("a member got an error: {error}")),
                    None => {
                        tally.fail(format!("a member of {} has ended", group.name));
                        break;
                    }
                }
            }
            member.close().await;
            service.close(client).await;
        })
    }

    /// Waits until each group has handled every record that the topic has now.
    pub(crate) async fn wait_caught_up(&self, site: &Site) {
        let reading = || kept_offsets(&site.operator, self.topic);
        let kept = site.tally.repeat("reading offsets", reading).await;
        for group in &self.all {
            eventually("a group has handled all records", async || {
                let mut ends = kept.iter();
                ends.all(|(partition, (_, end))| group.has_handled(*partition, *end))
                    .then_some(())
            })
            .await;
        }
    }
}
