//! Injects random faults and counts them by kind.
//!
//! Durable data is destroyed on one broker only, so that every acknowledged record must survive.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::client_cuts::ClientCuts;
use crate::dates::shift_by_hours;
use crate::disk::Aim;
use crate::fault::Fault;
use crate::network::DatagramFaults;
use crate::random::Random;
use crate::workload::Plan;
use crate::world::World;
use crate::zones::ZoneOutages;
use crate::{clock, trace};

/// The fault injector.
pub(crate) struct Nemesis {
    random: Random,
    /// The kinds of faults that this seed injects.
    kinds: Vec<Fault>,
    next: Duration,
    /// The only broker that may lose acknowledged data.
    fragile: usize,
    /// Whether records are flushed before they are acknowledged.
    flushed: bool,
    clients: ClientCuts,
    zones: ZoneOutages,
    /// When all links are restored.
    cut_until: Option<Duration>,
    /// When the links between brokers are restored, if that is earlier.
    apart_until: Option<Duration>,
    /// Whether brokers lose their latest records at that time.
    loses_records: bool,
    /// Full disks, with the time when they have space again.
    full_until: BTreeMap<usize, Duration>,
    /// An earlier copy of the fragile broker's data directory.
    copy: Option<Vec<(PathBuf, Vec<u8>)>>,
    /// When the operator notices that the fragile broker runs on such a copy.
    stale_until: Option<Duration>,
    pub(crate) done: BTreeMap<Fault, u64>,
}

impl Nemesis {
    /// Draws the kinds of faults for this seed: none, one, or several. Excludes those that
    /// acknowledged records cannot survive with this plan.
    pub(crate) fn new(plan: &Plan) -> Self {
        let mut random = Random::new(plan.seed, "nemesis");
        let share = random.pick(&[0, 1_500, 4_000, 4_000, 10_000]);
        let mut kinds: Vec<_> = Fault::ALL.into_iter().collect();
        kinds.retain(|kind| ![Fault::CutOffClient, Fault::ZoneOutage].contains(kind));
        kinds.retain(|kind| random.chance(share) && kind.spares_receipts(plan));
        Self {
            next: if kinds.is_empty() {
                Duration::MAX
            } else {
                Duration::ZERO
            },
            fragile: usize::from(random.chance(5_000)),
            flushed: plan.flushed,
            clients: ClientCuts::new(plan.seed, !kinds.is_empty()),
            zones: ZoneOutages::new(plan, !kinds.is_empty()),
            random,
            kinds,
            cut_until: None,
            apart_until: None,
            loses_records: false,
            full_until: BTreeMap::new(),
            copy: None,
            stale_until: None,
            done: BTreeMap::new(),
        }
    }

    /// Whether this seed has any faults.
    pub(crate) const fn has_faults(&self) -> bool {
        !self.kinds.is_empty()
    }

    /// Injects the next fault if it is due, and ends expired ones.
    pub(crate) fn act(&mut self, world: &mut World) {
        let now = clock::now();
        if self.cut_until.is_some_and(|until| until <= now) {
            self.cut_until = None;
            world.network.heal();
            trace::log("nemesis", "all links are restored");
        }
        if self.apart_until.is_some_and(|until| until <= now) {
            self.apart_until = None;
            world.reunite();
            trace::log("nemesis", "the links between brokers are restored");
            if std::mem::take(&mut self.loses_records) {
                let third = (self.fragile + 2) % world.brokers.len();
                world.kill(self.fragile, true, Duration::ZERO);
                world.kill(third, false, Duration::from_secs(4));
            }
        }
        self.full_until.retain(|at, until| {
            let stays = now < *until;
            if !stays {
                world.brokers[*at].disk.limit_space(None);
                trace::log("nemesis", &format!("broker-{} has space again", at + 1));
            }
            stays
        });
        if self.stale_until.is_some_and(|until| until <= now) {
            self.replace_copy(world);
        }
        if self.clients.act(world) {
            *self.done.entry(Fault::CutOffClient).or_default() += 1;
        }
        if self.zones.act(world) {
            *self.done.entry(Fault::ZoneOutage).or_default() += 1;
        }
        if now < self.next {
            return;
        }
        self.next = now + self.milliseconds(200..6_000);
        let fault = self.random.pick(&self.kinds);
        let running = world.running();
        if running.is_empty() {
            return;
        }
        let at = if !self.flushed && fault.empties_cache() {
            self.fragile
        } else {
            self.random.pick(&running)
        };
        if let Some(what) = self.inflict(fault, at, world) {
            *self.done.entry(fault).or_default() += 1;
            trace::log("nemesis", &what);
        }
    }

    /// Replaces the disk of the broker that runs on an older copy, as the log messages of the
    /// others advise.
    fn replace_copy(&mut self, world: &mut World) {
        if self.stale_until.take().is_some() {
            world.lose_disk(self.fragile);
        }
    }

    /// The time of the next fault, or of the next end of one.
    pub(crate) fn next(&self) -> Duration {
        let links = self.cut_until.iter().chain(&self.apart_until);
        let ends = self
            .full_until
            .values()
            .chain(links)
            .chain(&self.stale_until);
        let next = self.next.min(self.clients.next()).min(self.zones.next());
        ends.copied().fold(next, Duration::min)
    }

    /// Ends all faults and starts all stopped brokers.
    pub(crate) fn end(&mut self, world: &mut World) {
        trace::log("nemesis", "all faults have ended");
        self.replace_copy(world);
        world.network.heal();
        world.network.set_faults(DatagramFaults::default());
        for broker in &mut world.brokers {
            broker.disk.clear_faults();
            broker.host.resume();
        }
        for client in &mut world.clients {
            client.host.resume();
        }
        world.restart_all();
    }

    fn milliseconds(&mut self, range: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.random.within(range))
    }

    /// Injects a fault; returns its description, or `None` if it is not possible now.
    fn inflict(&mut self, fault: Fault, at: usize, world: &mut World) -> Option<String> {
        match fault {
            Fault::Kill
            | Fault::KillAll
            | Fault::PowerCut
            | Fault::PowerCutAll
            | Fault::PowerCutInWrite => self.end_brokers(fault, at, world),
            Fault::PowerCutsInRecovery => Some(self.cut_recoveries(world)),
            Fault::Pause | Fault::PauseClient | Fault::KillClient => {
                Some(self.disturb_process(fault, at, world))
            }
            Fault::CutOffClient | Fault::ZoneOutage => None,
            Fault::Isolate
            | Fault::CutOneWay
            | Fault::CutPair
            | Fault::DividedVote
            | Fault::SingleReachable
            | Fault::LatestRecordsLost => Some(self.divide(fault, at, world)),
            Fault::NetworkFaults => {
                let faults = self.network_faults();
                world.network.set_faults(faults);
                Some(format!("{faults:?}"))
            }
            Fault::Clock => Some(self.shift_clock(at, world)),
            Fault::ClockHours => Some(shift_by_hours(
                &mut self.random,
                &world.brokers[self.fragile],
            )),
            Fault::StuckDisk
            | Fault::FailedFlush
            | Fault::FailedWrite
            | Fault::FailedRead
            | Fault::FullDisk => self.break_disk(fault, at, world),
            Fault::Rot
            | Fault::LostWrite
            | Fault::MisdirectedWrite
            | Fault::CutFile
            | Fault::MissingFile
            | Fault::LostDisk => self.destroy(fault, world),
            Fault::OldCopy => self.restore_copy(world),
        }
    }

    fn end_brokers(&mut self, fault: Fault, at: usize, world: &mut World) -> Option<String> {
        let victim = format!("broker-{}", at + 1);
        match fault {
            Fault::KillAll | Fault::PowerCutAll => {
                for each in world.running() {
                    let down = self.milliseconds(0..3_000);
                    world.kill(each, fault == Fault::PowerCutAll, down);
                }
                Some(format!("{fault:?}"))
            }
            Fault::PowerCutInWrite => {
                let changes = self.random.within(0..12);
                world.brokers[at].disk.fail_power_after(changes);
                Some(format!("{victim} loses power after {changes} more writes"))
            }
            _ if !world.brokers[at].host.is_up() => None,
            _ => {
                let down = self.milliseconds(0..5_000);
                world.kill(at, fault == Fault::PowerCut, down);
                Some(format!("{fault:?} {victim}, for {down:?}"))
            }
        }
    }

    /// A broker that reaches no other one opens no partition, so it stays in its recovery.
    fn cut_recoveries(&mut self, world: &mut World) -> String {
        let aims = [(); 2].map(|()| {
            let skipped = self.random.pick(&[0, 0, 1, 2]);
            let of = self.random.pick(&["-journal", "-journal", "/g/", ""]);
            if self.random.chance(2_500) {
                Aim::Changes(self.random.within(0..150))
            } else {
                Aim::Write { of, skipped }
            }
        });
        for at in world.running() {
            world.isolate(at);
            world.brokers[at].disk.fail_power_in_recoveries(&aims);
            let down = self.milliseconds(0..500);
            world.kill(at, true, down);
        }
        let until = clock::now() + self.milliseconds(1_000..6_000);
        self.apart_until = Some(until);
        format!("all machines lose power, are apart until {until:?}, and lose it again at {aims:?}")
    }

    fn disturb_process(&mut self, fault: Fault, at: usize, world: &mut World) -> String {
        match fault {
            Fault::Pause => {
                let time = self.milliseconds(50..8_000);
                world.brokers[at].host.pause(time);
                format!("broker-{} is paused for {time:?}", at + 1)
            }
            Fault::PauseClient => {
                let time = self.milliseconds(50..8_000);
                let at = at % world.clients.len();
                world.clients[at].host.pause(time);
                format!("client-{} is paused for {time:?}", at + 1)
            }
            _ => {
                // Only the producing and the consuming client are killed, not the operator and the
                // probe.
                let at = at % 2;
                world.clients[at].host.kill();
                format!("client-{} is killed", at + 1)
            }
        }
    }

    fn shift_clock(&mut self, at: usize, world: &World) -> String {
        // Clocks differ by less than the hour for which message ids are remembered.
        let most = self.random.pick(&[50, 5_000, 1_500_000]);
        let ahead =
            i64::try_from(self.random.within(0..2 * most)).unwrap() - i64::try_from(most).unwrap();
        world.brokers[at].clock.shift(ahead * 1_000);
        format!("broker-{}'s clock is {ahead} ms ahead", at + 1)
    }

    /// Cuts links between brokers, and for some faults also kills brokers.
    fn divide(&mut self, fault: Fault, at: usize, world: &mut World) -> String {
        let victim = format!("broker-{}", at + 1);
        let brokers = world.brokers.len();
        match fault {
            Fault::DividedVote => {
                self.cut(Fault::CutPair, at, world);
                let voter = (at + 2) % brokers;
                world.kill(voter, false, Duration::ZERO);
                world.brokers[voter].disk.fail_power_at_append();
                format!("{fault:?} of broker-{} {victim}", voter + 1)
            }
            Fault::LatestRecordsLost => {
                let second = (self.fragile + 1) % brokers;
                world.isolate(second);
                self.apart_until = Some(clock::now() + self.milliseconds(500..3_000));
                self.loses_records = true;
                format!("{fault:?} while broker-{} is isolated", second + 1)
            }
            _ => {
                self.cut(fault, at, world);
                format!("{fault:?} {victim}")
            }
        }
    }

    fn break_disk(&mut self, fault: Fault, at: usize, world: &World) -> Option<String> {
        let victim = format!("broker-{}", at + 1);
        match fault {
            Fault::StuckDisk => {
                let time = self.milliseconds(50..6_000);
                world.brokers[at].disk.stall(time);
                Some(format!("{victim}'s disk stalls for {time:?}"))
            }
            Fault::FailedFlush => {
                world.brokers[at].disk.fail_flush();
                Some(format!("{victim}'s next flush fails"))
            }
            Fault::FailedWrite => {
                world.brokers[at].disk.fail_write();
                Some(format!("{victim}'s next write fails half-way"))
            }
            Fault::FailedRead => {
                world.brokers[at].disk.fail_read();
                Some(format!("{victim}'s next read fails"))
            }
            _ => {
                let bytes = self.random.within(0..100_000);
                world.brokers[at].disk.limit_space(Some(bytes));
                let until = clock::now() + self.milliseconds(500..8_000);
                self.full_until.insert(at, until);
                Some(format!("{victim} has space for {bytes} more bytes"))
            }
        }
    }

    /// Damages the disk of the fragile broker.
    fn destroy(&mut self, fault: Fault, world: &mut World) -> Option<String> {
        if !world.running().contains(&self.fragile) {
            return None;
        }
        let victim = format!("broker-{}", self.fragile + 1);
        let Some(damage) = fault.damage() else {
            world.lose_disk(self.fragile);
            return Some(format!("{victim} is killed, and its disk is lost"));
        };
        let down = self.milliseconds(0..2_000);
        world.kill(self.fragile, false, down);
        let damaged = world.brokers[self.fragile].disk.damage(damage, "");
        damaged.then(|| format!("{victim} is killed, and its disk is damaged"))
    }

    /// First copies the fragile broker's directory. Later, once every other broker has seen a newer
    /// start of it, restores that copy. Before that, the others could not recognize it as an older
    /// copy.
    fn restore_copy(&mut self, world: &mut World) -> Option<String> {
        if !world.running().contains(&self.fragile) || self.stale_until.is_some() {
            return None;
        }
        let victim = format!("broker-{}", self.fragile + 1);
        let down = self.milliseconds(0..2_000);
        let Some(copy) = self.copy.take_if(|_| world.all_know_start(self.fragile)) else {
            if self.copy.is_none() && world.brokers[self.fragile].is_ready() {
                world.kill(self.fragile, false, down);
                self.copy = Some(world.brokers[self.fragile].disk.copy());
                return Some(format!("{victim} is killed, and its directory is copied"));
            }
            return None;
        };
        world.kill(self.fragile, false, down);
        world.brokers[self.fragile].disk.restore(&copy);
        self.stale_until = Some(clock::now() + down + self.milliseconds(2_000..9_000));
        Some(format!(
            "{victim} is killed, and its directory is replaced by an older copy"
        ))
    }

    fn cut(&mut self, fault: Fault, at: usize, world: &World) {
        let here = world.brokers[at].host.address;
        let next = world.brokers[(at + 1) % world.brokers.len()].host.address;
        let both = |a: IpAddr, b: IpAddr| {
            world.network.cut(a, b);
            world.network.cut(b, a);
        };
        match fault {
            Fault::CutOneWay => world.network.cut(here, next),
            Fault::CutPair => both(here, next),
            Fault::SingleReachable => {
                world.isolate(at);
                let others = world.brokers.iter().map(|broker| broker.host.address);
                for other in others.filter(|other| *other != here) {
                    let clients = world.clients.iter();
                    clients.for_each(|client| both(client.host.address, other));
                }
                self.apart_until = Some(clock::now() + self.milliseconds(500..4_000));
            }
            _ => {
                world.isolate(at);
                for client in &world.clients {
                    both(here, client.host.address);
                }
            }
        }
        let longest = match fault {
            Fault::SingleReachable => 20_000,
            _ => 10_000,
        };
        self.cut_until = Some(clock::now() + self.milliseconds(100..longest));
    }

    fn network_faults(&mut self) -> DatagramFaults {
        DatagramFaults {
            lost: self.random.pick(&[0, 50, 500, 2_000]),
            doubled: self.random.pick(&[0, 100, 1_000]),
            held: self.random.pick(&[0, 100, 1_000]),
            damaged: self.random.pick(&[0, 50]),
            far: self.random.pick(&[0, 2, 20]),
        }
    }
}
