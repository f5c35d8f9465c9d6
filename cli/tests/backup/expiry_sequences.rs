//! Random sequences of rounds that leave topics out, expiry, groups that share a name, jumps of the
//! clock and fences with stalled flushes. After each step:
//!
//! * Every listed point restores to what the cluster had then.
//! * No name of a file gets a second content, and `--keep 1h` has deleted no point.
//! * After exit status 0, a standby has the groups of its source. Its own group never changes.
//! * After a fence and a round, no further record is acknowledged.
//!
//! A seed names the steps, which a failure prints. `QUORATE_SEED` runs one seed, or `FIRST..END`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate::copy::GroupDefinition;
use quorate_copy::{
    Backup, CopyProgress, GroupPoint, RestoreOptions, RestorePlan, RestoreTime, Store,
    TargetCluster,
};
use quorate_protocol::TopicPatterns;
use quorate_protocol::internal::SplitMix;
use quorate_tests::DiskGate;

use crate::estate::{Cluster, Estate};
use crate::sequences::{Checked, ensure, seeds};
use crate::site::{Ran, files, size};

const STEPS: usize = 14;
const TOPICS: [&str; 2] = ["logs", "orders"];
/// Twice the longer period of `--keep`.
const JUMP_US: u64 = 2 * 3_600_000_000;
/// How long a flush is held back while a command waits for it.
const STALL: Duration = Duration::from_millis(700);

#[derive(Clone, Copy, Debug)]
enum Step {
    Write(&'static str),
    /// Deletes all records of a topic.
    Empty(&'static str),
    /// Deletes a topic, and creates another one of its name.
    Replace(&'static str),
    Round {
        scope: Scope,
        keep: &'static str,
        /// `prune` runs at the same time, and `--keep` is its option.
        prunes: bool,
    },
    /// Creates the group `workers` again, with these settings.
    Group(&'static str),
    /// Into a standby, or into a cluster that has a topic and a group `workers` of its own.
    Mirror {
        adopts: bool,
    },
    /// Sets the clock of the cluster ahead, or right again.
    Jump,
    /// A fence and a round, while the flush of a message stalls.
    Fence,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Scope {
    All,
    Only(&'static str),
    Denied(&'static str),
}

const fn round(scope: Scope, keep: &'static str) -> Step {
    Step::Round {
        scope,
        keep,
        prunes: false,
    }
}

fn steps(seed: u64) -> Vec<Step> {
    let mut random = SplitMix::new(seed);
    let mut below = |bound: u64| usize::try_from(random.draw() % bound).unwrap();
    let mut steps = TOPICS.map(Step::Write).to_vec();
    steps.push(round(Scope::All, ""));
    for _ in 0..STEPS {
        let (topic, other) = [(TOPICS[0], TOPICS[1]), (TOPICS[1], TOPICS[0])][below(2)];
        let (coin, keep) = (below(2) == 0, ["", "--keep 0s", "--keep 1h"][below(3)]);
        let without = if coin {
            Scope::Only(other)
        } else {
            Scope::Denied(topic)
        };
        let settings = ["from=latest", "from=earliest", "order=none", "release=true"][below(4)];
        match below(16) {
            0..3 => steps.push(Step::Write(topic)),
            3 => steps.push(Step::Empty(topic)),
            4 => steps.push(Step::Replace(topic)),
            5..8 => steps.push(Step::Round {
                scope: Scope::All,
                keep,
                prunes: coin,
            }),
            8 => steps.push(round(without, keep)),
            // A topic without files leaves the points and returns. Single steps would seldom lead
            // there.
            9 => steps.extend([
                Step::Empty(topic),
                round(Scope::All, "--keep 0s"),
                round(without, ""),
                Step::Write(topic),
                round(Scope::All, keep),
            ]),
            10..13 => steps.extend([
                Step::Group(settings),
                Step::Mirror {
                    adopts: below(3) == 0,
                },
            ]),
            13 => steps.push(Step::Mirror { adopts: coin }),
            14 => steps.extend([Step::Jump, round(Scope::All, "--keep 1h")]),
            _ => steps.push(Step::Fence),
        }
    }
    steps
}

/// What a cluster has.
#[derive(Clone, Default)]
struct Model {
    values: BTreeMap<&'static str, Vec<String>>,
    groups: Vec<GroupDefinition>,
}

struct Run {
    estate: Estate,
    source: Cluster,
    /// Points are restored into it.
    scratch: Cluster,
    /// The standby, and the cluster with a group of its own.
    targets: [Option<Cluster>; 2],
    gate: Arc<DiskGate>,
    ahead_us: u64,
    model: Model,
    points: Vec<Model>,
    /// Every file that the backup ever had, and those that it had at the last check.
    contents: BTreeMap<PathBuf, Vec<u8>>,
    checked: Vec<PathBuf>,
    checked_points: u64,
    names: u32,
}

impl Run {
    async fn start() -> Self {
        let (estate, gate) = (Estate::new(), Arc::default());
        let source = estate.restart(estate.cluster().await, 0, &gate).await;
        for topic in TOPICS {
            source
                .client
                .admin()
                .create_topic(topic)
                .partitions(1)
                .await
                .unwrap();
        }
        Self {
            scratch: estate.cluster().await,
            estate,
            source,
            targets: [None, None],
            gate,
            ahead_us: 0,
            model: Model::default(),
            points: Vec::new(),
            contents: BTreeMap::new(),
            checked: Vec::new(),
            checked_points: 0,
            names: 0,
        }
    }

    fn name(&mut self) -> String {
        self.names += 1;
        format!("name-{}", self.names)
    }

    async fn take(&mut self, step: Step) -> Checked {
        let (admin, name) = (self.source.client.admin(), self.name());
        match step {
            Step::Write(topic) => {
                self.source
                    .client
                    .publish(topic, name.clone())
                    .await
                    .unwrap();
                self.model.values.entry(topic).or_default().push(name);
            }
            Step::Empty(topic) => {
                let line = format!("topic delete-records {topic} --before latest -y");
                self.estate.must(&self.source, &[&line]).await;
                self.model.values.insert(topic, Vec::new());
            }
            Step::Replace(topic) => {
                admin.delete_topic(topic).await.unwrap();
                admin.create_topic(topic).partitions(1).await.unwrap();
                self.source.client = self.source.administrator().await;
                self.model.values.insert(topic, Vec::new());
                // A mirror leaves such a topic out until its copy is deleted.
                for target in self.targets.iter_mut().filter_map(Option::take) {
                    target.stop().await;
                }
            }
            Step::Round {
                scope,
                keep,
                prunes,
            } => self.round(scope, keep, prunes).await?,
            Step::Group(settings) => {
                if !self.model.groups.is_empty() {
                    admin.delete_group("workers").await.unwrap();
                }
                let line = format!("group create workers {settings} -y");
                self.estate.must(&self.source, &[&line]).await;
                self.model.groups = self.source.client.copies().groups().await.unwrap();
            }
            Step::Mirror { adopts } => self.mirror(adopts).await?,
            Step::Jump => unreachable!("the caller replaces the cluster"),
            Step::Fence => self.fence(name).await?,
        }
        Ok(())
    }

    async fn backup(&self) -> Backup {
        Backup::open(Store::directory(self.estate.path("backup")))
            .await
            .unwrap()
    }

    async fn round(&mut self, scope: Scope, keep: &str, prunes: bool) -> Checked {
        let (mut expected, mut denial) = (self.model.clone(), None);
        let mut line = format!("backup create backup {}", if prunes { "" } else { keep });
        match scope {
            Scope::All => {}
            Scope::Only(topic) => {
                line += &format!(" --topics {topic}");
                expected.values.retain(|name, _| *name == topic);
                // No group of this test has a position in a topic.
                let begins_at_creation = |group: &GroupDefinition| {
                    GroupPoint::from(group.clone()).settings["from"] == "latest"
                };
                expected.groups.retain(begins_at_creation);
            }
            Scope::Denied(topic) => {
                let admin = self.source.administrator().await.admin();
                let added = admin.change_access().deny("admin/*", "all", topic);
                denial = Some((added.await.unwrap()[0].id, admin));
                expected.values.remove(topic);
            }
        }
        let oldest = if self.points.is_empty() {
            1
        } else {
            *self.backup().await.points().start()
        };
        let prune = format!("backup prune backup {keep}");
        let (created, pruned) = tokio::join!(self.estate.on(&self.source, &line), async {
            if prunes {
                Some(self.estate.run(&prune).await)
            } else {
                None
            }
        });
        if let Some((rule, admin)) = denial {
            admin.change_access().remove(rule).await.unwrap();
        }
        self.points.push(expected);
        pruned.iter().chain([&created]).try_for_each(has_run)?;
        let is_kept = keep.ends_with("0s") || *self.backup().await.points().start() == oldest;
        ensure(is_kept, "a point was deleted within the period of --keep")
    }

    async fn fence(&mut self, value: String) -> Checked {
        let (gate, client) = (Arc::clone(&self.gate), self.source.client.clone());
        let stalled = gate.hold_flushes();
        let producer = client.producer("orders").await.unwrap();
        let delivery = producer
            .send(quorate::Message::new(value.clone()))
            .await
            .unwrap();
        stalled.await;
        // The message was not refused, so the point must have it.
        self.model.values.entry("orders").or_default().push(value);
        let mut drill = Box::pin(async {
            self.estate.must(&self.source, &["cluster fence -y"]).await;
            self.round(Scope::All, "", false).await
        });
        let early = tokio::time::timeout(STALL, &mut drill).await;
        gate.release_flushes();
        let drilled = match early {
            Ok(drilled) => drilled,
            Err(_) => drill.as_mut().await,
        };
        drop(drill);
        delivery.await.unwrap();
        client.admin().lift_fence().await.unwrap();
        drilled
    }

    async fn mirror(&mut self, adopts: bool) -> Checked {
        let target = &mut self.targets[usize::from(adopts)];
        if target.is_none() {
            let cluster = target.insert(self.estate.cluster().await);
            let own = ["topic create ledger", "group create workers"];
            self.estate
                .must(cluster, if adopts { &own } else { &[] })
                .await;
        }
        let target = target.as_ref().unwrap();
        let before = target.client.copies().groups().await.unwrap();
        let option = if adopts { "--adopt" } else { "" };
        let line = format!(
            "mirror --from {} --to {} --once {option}",
            self.source.name, target.name
        );
        let ran = self.estate.run(&line).await;
        let after = target.client.copies().groups().await.unwrap();
        if adopts {
            ensure(
                after == before,
                "a mirror has changed a group of its target",
            )?;
            let mut same = self
                .model
                .groups
                .iter()
                .map(|group| group.settings == after[0].settings);
            return ensure(
                ran.code != Some(0) || same.all(|same| same),
                "status 0 with another group",
            );
        }
        has_run(&ran)?;
        ensure(
            after == self.model.groups,
            "the standby has another group than its source",
        )
    }

    /// Points can only have changed if a file has gone.
    async fn check_points(&mut self) -> Checked {
        if self.points.is_empty() {
            return Ok(());
        }
        let stored = files(self.estate.path("backup"));
        let has_lost = self.checked.iter().any(|file| !stored.contains(file));
        let backup = self.backup().await;
        for number in backup.points() {
            if has_lost || number > self.checked_points {
                let restored = self.check_point(&backup, number).await;
                restored.map_err(|problem| format!("point {number}: {problem}"))?;
            }
        }
        for file in stored
            .iter()
            .filter(|file| !file.parent().unwrap().ends_with("backup"))
        {
            let bytes = std::fs::read(file).unwrap();
            let first = self
                .contents
                .entry(file.clone())
                .or_insert_with(|| bytes.clone());
            ensure(*first == bytes, "the name of a file is used again")?;
        }
        self.checked = stored;
        self.checked_points = *backup.points().end();
        let verified = backup.verify(&CopyProgress::default()).await.unwrap();
        ensure(
            verified.damaged == 0,
            &format!("verify says {:?}", verified.damage),
        )
    }

    async fn check_point(&mut self, backup: &Backup, number: u64) -> Checked {
        let expected = self.points[usize::try_from(number).unwrap() - 1].clone();
        let groups: Vec<_> = expected.groups.into_iter().map(GroupPoint::from).collect();
        ensure(
            backup.point(number).await.unwrap().groups == groups,
            "it has other groups",
        )?;
        let target = TargetCluster::new(&self.scratch.client);
        for (topic, values) in expected.values {
            let (name, mut options) = (self.name(), RestoreOptions::default());
            options.topics = TopicPatterns::new([topic].into_iter()).ok();
            options.time = RestoreTime::Point(number);
            options.rename = Some(name.clone());
            let restored = Box::pin(async {
                let mut plan = RestorePlan::new(vec![backup.clone()], &options).await?;
                plan.check(&target).await?;
                plan.write(&target, &CopyProgress::default()).await
            });
            restored
                .await
                .map_err(|error| format!("the restore fails: {error}"))?;
            let found = self.scratch.values(&name).await;
            ensure(
                found == values,
                &format!("{topic} has {found:?}, and had {values:?}"),
            )?;
        }
        Ok(())
    }
}

fn has_run(ran: &Ran) -> Checked {
    ensure(
        matches!(ran.code, Some(0 | 3)),
        &format!("a command has failed: {ran:?}"),
    )
}

/// The first violation in the sequence of a seed, with the steps that lead to it.
async fn play(seed: u64) -> Checked {
    let (steps, mut run, mut result) = (steps(seed), Run::start().await, Ok(()));
    for (index, step) in steps.iter().enumerate() {
        if matches!(step, Step::Jump) {
            run.ahead_us = JUMP_US - run.ahead_us;
            run.source = run
                .estate
                .restart(run.source, run.ahead_us, &run.gate)
                .await;
            continue;
        }
        let checked = Box::pin(async { run.take(*step).await.and(run.check_points().await) });
        if let Err(problem) = checked.await {
            result = Err(format!(
                "seed {seed}: {problem}, after {:?}",
                &steps[..=index]
            ));
            break;
        }
    }
    for cluster in run
        .targets
        .into_iter()
        .flatten()
        .chain([run.source, run.scratch])
    {
        cluster.stop().await;
    }
    result
}

#[quorate_tests::test]
async fn every_listed_point_restores_after_every_step() {
    let mut violations = Vec::new();
    for seed in seeds(1..size(3, 21)) {
        violations.extend(Box::pin(play(seed)).await.err());
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}
