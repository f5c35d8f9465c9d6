//! `--power-cuts`: each broker has a file system of its own, which loses what was not flushed when
//! its power is cut.

mod control;
mod disk;
mod host;
mod journal_files;
mod plan;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use quorate::{BrokerId, Client};
use quorate_checker::History;
use tokio::task::JoinSet;

pub(super) use crate::tools::torture::power::host::{MountNamespace, isolate};

use crate::failure::{Exit, Failure};
use crate::local;
use crate::local::Layout;
use crate::process::clock;
use crate::tools::random::Random;
use crate::tools::step_reporter::StepReporter;
use crate::tools::torture::arguments::Arguments;
use crate::tools::torture::fault_injector::FaultInjector;
use crate::tools::torture::fault_plan::names;
use crate::tools::torture::power::control::{ControlLoss, ControlTopic};
use crate::tools::torture::power::disk::LoopDisk;
use crate::tools::torture::power::plan::{Outage, OutagePlan, SecondCut};
use crate::tools::torture::summary::CutCounts;
use crate::tools::torture::topic::FAULT_TIMEOUT;

/// The kernel may write the control's records back in the moment before the cut, for example
/// because a program calls `sync`.
const CONTROL_ATTEMPTS: u64 = 3;
/// A broker begins a generation with its first small writes.
const GENERATION_WITHIN: Duration = Duration::from_secs(10);
/// A broker that waits alone begins one after 30 s.
const GENERATION_ALONE_WITHIN: Duration = Duration::from_secs(36);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The disks of the brokers, and the cuts of their power.
#[derive(Debug)]
pub(super) struct PowerSupply {
    namespace: MountNamespace,
    disks: BTreeMap<u16, LoopDisk>,
    /// Work on the disks. It goes on if the future that has started it is dropped.
    work: JoinSet<Result<(), Failure>>,
    boot_id: PathBuf,
    plan: OutagePlan,
    random: Random,
    /// How long brokers took to become ready the last time.
    start_time: Duration,
    pub(super) counts: CutCounts,
}

impl PowerSupply {
    pub(super) fn new(
        namespace: MountNamespace,
        arguments: &Arguments,
        layout: &Layout,
        seed: u64,
    ) -> Self {
        let file_system = arguments.file_system;
        let disk = |id| {
            (
                id,
                LoopDisk::new(&namespace, file_system, layout.data_dir(id)),
            )
        };
        Self {
            disks: layout.ports().ids().map(disk).collect(),
            namespace,
            work: JoinSet::new(),
            boot_id: layout.root().join("boot_id"),
            plan: OutagePlan::new(seed, arguments.brokers),
            random: Random::new(seed),
            start_time: Duration::ZERO,
            counts: CutCounts::new(file_system, arguments.partitions()),
        }
    }

    /// Mounts an empty disk at the data directory of each broker.
    pub(super) async fn create_disks(&mut self) -> Result<(), Failure> {
        self.namespace.replace_boot_id(&self.boot_id)?;
        self.on_disks(&self.all(), |disk, _| disk.create()).await
    }

    /// Unmounts all disks. No broker may run.
    pub(super) async fn unmount(&mut self) -> Result<(), Failure> {
        let interrupted = self.finish_work().await;
        let unmounted = self.on_disks(&self.all(), |disk, _| disk.unmount()).await;
        unmounted.and(interrupted)
    }

    /// Whether the test may end: one broker, a majority and all were hit.
    pub(super) const fn has_covered_all(&self) -> bool {
        self.plan.has_covered_all()
    }

    /// Fails unless a cut removes unflushed records from every disk.
    pub(super) async fn run_control(
        &mut self,
        injector: &mut FaultInjector,
        steps: &StepReporter<'_>,
        client: &Client,
    ) -> Result<(), Failure> {
        let (all, mut loss) = (self.all(), ControlLoss::default());
        let mut intact = all.clone();
        let brokers = all.last().copied().unwrap_or(0);
        for attempt in 1..=CONTROL_ATTEMPTS {
            let name = format!("torture-control-{attempt}");
            let topic = ControlTopic::fill(client, name, brokers).await?;
            injector.freeze(&all).await?;
            self.power_cycle(injector, &all, 0).await?;
            // Only weak topics depend on the boot id, so the other cuts leave it.
            host::write_boot_id(&self.boot_id, attempt)?;
            self.start(injector, &all).await?;
            self.restart_twice(injector, steps).await?;
            topic.count(&mut loss).await?;
            self.counts.control_acked = loss.acked;
            self.counts.control_lost = loss.lost;
            intact.retain(|id| !loss.brokers.contains(&BrokerId::new(*id)));
            if intact.is_empty() {
                self.counts.real = true;
                let (lost, acked) = (loss.lost, loss.acked);
                let text = format!("a cut removed {lost} of {acked} unflushed records, as it must");
                return steps.step("control", &text);
            }
        }
        let cause = format!(
            "a topic with interval flushes lost no record on {} in {CONTROL_ATTEMPTS} cuts",
            names(&intact)
        );
        Err(Failure::local("the power cuts are not real")
            .with_cause(cause)
            .with_help(
                "check that `xfs_io -x -c shutdown` works here, or try another --file-system",
            ))
    }

    /// Runs the next outage, until all brokers are ready again. Returns the time during which all
    /// were down, if they were.
    pub(super) async fn run_outage(
        &mut self,
        injector: &mut FaultInjector,
        steps: &StepReporter<'_>,
        history: &History,
    ) -> Result<Option<Range<Duration>>, Failure> {
        let outage = self.plan.outage();
        self.random = Random::new(outage.seed);
        let mut since = Duration::ZERO;
        for some in [&outage.behind, &outage.cut] {
            if !some.is_empty() {
                wait_under_load(history, outage.load_time).await?;
                since = clock::since_boot();
                self.cut(injector, some, outage.written_back_percent)
                    .await?;
                steps.step("power_cut", &format!("power cut of {}", names(some)))?;
            }
        }
        let mut early = [&*outage.cut, &*outage.behind].concat();
        let all_down = early.len() == self.disks.len();
        early.retain(|id| !outage.late.contains(id));
        if let Some((second, victim)) = outage.second.zip(outage.cut.first().copied()) {
            match second {
                SecondCut::Start | SecondCut::Generation => injector.launch(&early)?,
                _ => injector.launch(&[victim])?,
            }
            let moment = self.aim(injector, second, victim, &outage).await?;
            // A recovery that is cut matters most if a part of its writes has reached the disk.
            let whole = second == SecondCut::GenerationWhileWaiting || self.random.percent(75);
            self.cut(injector, &[victim], if whole { 100 } else { 0 })
                .await?;
            self.counts.cuts_during_recovery += u64::from(moment.is_some());
            let moment = moment.unwrap_or("after its journal got no new generation");
            let text = format!("second power cut of {} {moment}", local::name(victim));
            steps.step("power_cut", &text)?;
        }
        self.start(injector, &early).await?;
        let during = since..clock::since_boot();
        if !outage.late.is_empty() {
            wait_under_load(history, outage.load_time).await?;
            self.start(injector, &outage.late).await?;
        }
        Ok(all_down.then_some(during))
    }

    /// Restarts all brokers after a clean stop, and again after a kill. The first start after a cut
    /// may repair in memory what the disk still has.
    pub(super) async fn restart_twice(
        &mut self,
        injector: &mut FaultInjector,
        steps: &StepReporter<'_>,
    ) -> Result<(), Failure> {
        let all = self.all();
        steps.step("restart", "all brokers restart, and are killed once more")?;

        local::stop(&mut injector.brokers).await?;
        self.start(injector, &all).await?;

        injector.kill(&all).await?;
        self.start(injector, &all).await
    }

    /// Waits for a moment in the recovery of a broker that was just launched, and describes it.
    /// `None` if it did not come.
    async fn aim(
        &mut self,
        injector: &mut FaultInjector,
        second: SecondCut,
        victim: u16,
        outage: &Outage,
    ) -> Result<Option<&'static str>, Failure> {
        let (written, within, moment) = match second {
            SecondCut::Start => {
                let time = self.random.between(Duration::ZERO, self.start_time);
                // A start that is faster than the last one is cut at its end.
                if let Ok(ready) = tokio::time::timeout(time, injector.ready(&[victim])).await {
                    ready?;
                }
                return Ok(Some("during its start"));
            }
            SecondCut::Waiting => {
                tokio::time::sleep(outage.waiting_time).await;
                return Ok(Some("while it waits for the others"));
            }
            SecondCut::Generation => (
                self.random.percent(50),
                GENERATION_WITHIN,
                "as its journal gets a new generation",
            ),
            SecondCut::GenerationWhileWaiting => (
                true,
                GENERATION_ALONE_WITHIN,
                "as it copies its journal while it waits for the others",
            ),
        };
        let came = journal_files::next_generation(self.disk(victim).dir(), written, within).await?;
        Ok(came.then_some(moment))
    }

    /// Cuts the power of running brokers, and counts the cut.
    async fn cut(
        &mut self,
        injector: &mut FaultInjector,
        ids: &[u16],
        written_back_percent: u8,
    ) -> Result<(), Failure> {
        injector.freeze(ids).await?;
        self.power_cycle(injector, ids, written_back_percent)
            .await?;
        let mut in_journal = false;
        for id in ids {
            in_journal |= journal_files::has_records(self.disk(*id).dir())?;
        }
        self.counts.cuts += 1;
        self.counts.cuts_with_journal += u64::from(in_journal);
        Ok(())
    }

    /// Kills frozen brokers, and leaves on their disks what a loss of power leaves.
    async fn power_cycle(
        &mut self,
        injector: &mut FaultInjector,
        ids: &[u16],
        written_back_percent: u8,
    ) -> Result<(), Failure> {
        let power_off = move |disk: &LoopDisk, random| {
            if written_back_percent > 0 {
                disk.write_back(written_back_percent, random)?;
            }
            disk.power_off()
        };
        self.on_disks(ids, power_off).await?;
        injector.kill(ids).await?;
        self.on_disks(ids, |disk, _| disk.power_on()).await
    }

    async fn start(&mut self, injector: &mut FaultInjector, ids: &[u16]) -> Result<(), Failure> {
        let begin = clock::now();
        injector.start(ids).await?;
        self.start_time = clock::since(begin);
        Ok(())
    }

    /// Works on these disks at the same time, in other threads: this one runs the clients.
    async fn on_disks(
        &mut self,
        ids: &[u16],
        work: impl Fn(&LoopDisk, Random) -> Result<(), Failure> + Copy + Send + 'static,
    ) -> Result<(), Failure> {
        for id in ids {
            let (disk, random) = (self.disk(*id).clone(), Random::new(self.random.next()));
            self.work.spawn_blocking(move || work(&disk, random));
        }
        self.finish_work().await
    }

    async fn finish_work(&mut self) -> Result<(), Failure> {
        let mut result = Ok(());
        while let Some(ended) = self.work.join_next().await {
            let panicked = |error| Err(Failure::local(format!("work on a disk failed: {error}")));
            let ended = ended.unwrap_or_else(panicked);
            result = result.and(ended);
        }
        result
    }

    fn disk(&self, id: u16) -> &LoopDisk {
        let Some(disk) = self.disks.get(&id) else {
            unreachable!("every broker has a disk");
        };
        disk
    }

    fn all(&self) -> Vec<u16> {
        self.disks.keys().copied().collect()
    }
}

/// Waits for the next receipt and then for `time`, so that a cut hits brokers that are writing.
async fn wait_under_load(history: &History, time: Duration) -> Result<(), Failure> {
    let (begin, before) = (clock::now(), history.applied());
    while history.applied() == before {
        if clock::since(begin) > FAULT_TIMEOUT {
            let seconds = FAULT_TIMEOUT.as_secs();
            let text = format!("a majority runs, but acknowledged no message in {seconds} s");
            return Err(Failure::new(
                quorate::ErrorCode::INTERNAL,
                Exit::Failed,
                text,
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tokio::time::sleep(time).await;
    Ok(())
}
