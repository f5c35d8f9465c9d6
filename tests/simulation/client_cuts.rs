//! Cuts an application off from all brokers, and sometimes kills a broker at the same moment: a
//! consumer then loses both the leader of its partitions and its route to the next one.

use std::time::Duration;

use crate::random::Random;
use crate::world::World;
use crate::{clock, trace};

/// The cuts, which are scheduled independently of the other faults.
pub(crate) struct ClientCuts {
    random: Random,
    /// When the next application is cut off.
    next: Duration,
    /// Which one is cut off, and until when.
    cut: Option<(usize, Duration)>,
}

impl ClientCuts {
    /// `active`: whether this seed has any faults. Half of those have cuts.
    pub(crate) fn new(seed: u64, active: bool) -> Self {
        let mut random = Random::new(seed, "client cuts");
        Self {
            next: if active && random.chance(5_000) {
                Duration::from_millis(random.within(5_000..20_000))
            } else {
                Duration::MAX
            },
            random,
            cut: None,
        }
    }

    /// The time of the next change.
    pub(crate) fn next(&self) -> Duration {
        self.cut.map_or(self.next, |(_, until)| until)
    }

    /// Cuts an application off if it is time, or ends that. Returns whether one was cut off.
    pub(crate) fn act(&mut self, world: &mut World) -> bool {
        let now = clock::now();
        if now < self.next() {
            return false;
        }
        if let Some((at, _)) = self.cut.take() {
            world.network.reconnect(world.clients[at].host.address);
            trace::log("nemesis", &format!("client-{} reaches all brokers", at + 1));
            self.next = now + Duration::from_millis(self.random.within(2_000..15_000));
            return false;
        }
        // The applications that run consumers of the group.
        let at = usize::from(self.random.chance(5_000));
        let time = Duration::from_millis(self.random.within(500..12_000));
        let client = world.clients[at].host.address;
        for broker in &world.brokers {
            world.network.cut(client, broker.host.address);
            world.network.cut(broker.host.address, client);
        }
        self.cut = Some((at, now + time));
        let running = world.running();
        let what = format!("client-{} reaches no broker for {time:?}", at + 1);
        trace::log("nemesis", &what);
        if self.random.chance(5_000) && !running.is_empty() {
            let broker = self.random.pick(&running);
            let down = Duration::from_millis(self.random.within(0..3_000));
            world.kill(broker, false, down);
            trace::log(
                "nemesis",
                &format!("broker-{} is killed with it", broker + 1),
            );
        }
        true
    }
}
