//! Random sequences of backups, mirrors, revocations, promotions and restores, compared with a
//! model after each command:
//!
//! * A cluster refuses every client that its source had revoked at the newest point or round.
//! * No copy has a value for a key that was deleted before the end of the copy.
//! * After exit status 0, the copy has exactly what its source had.
//!
//! A seed names the steps, which a failure prints. `QUORATE_SEED` runs one seed.
#![expect(
    clippy::panic,
    clippy::print_stdout,
    reason = "a failed test shows the commands that it has run"
)]

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use quorate::Storage;
use quorate_certs::{Issued, Role};
use quorate_protocol::internal::SplitMix;
use quorate_tests::{copy_dir, now};

use crate::estate::{Cluster, Estate, FILLER, table};
use crate::site::size;

const STEPS: usize = 20;
const KEYS: [&str; 3] = ["ann", "bob", "eve"];
const TOPICS: [&str; 2] = ["orders", "users"];

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Publishes an order, and sets or deletes a key.
    Write {
        key: &'static str,
        deletes: bool,
    },
    /// Deletes a key, and waits until compaction has removed the tombstone.
    Forget {
        key: &'static str,
    },
    Revoke {
        bans: bool,
    },
    /// With `hides`, a rule hides `orders` during the command.
    Backup {
        hides: bool,
    },
    Mirror {
        hides: bool,
        rules: bool,
    },
    /// A failover if the standby is complete and `all` is set; otherwise a drill with one topic.
    Promote {
        topic: &'static str,
        all: bool,
    },
    Restore(Restore),
}

#[derive(Clone, Copy, Debug, Default)]
struct Restore {
    /// How many points are after the chosen one, modulo their number.
    later_points: usize,
    by_time: bool,
    into_standby: bool,
    /// The restored cluster replaces the source, if it is complete.
    takes_over: bool,
}

fn steps(seed: u64) -> Vec<Step> {
    let mut random = SplitMix::new(seed);
    let mut below = |bound: u64| usize::try_from(random.draw() % bound).unwrap();
    let mut steps = KEYS
        .map(|key| Step::Write {
            key,
            deletes: false,
        })
        .to_vec();
    steps.push(Step::Backup { hides: false });
    for _ in 0..STEPS {
        let (key, coin, is_rare) = (KEYS[below(3)], below(2) == 0, below(5) == 0);
        let step = match below(18) {
            0..3 => Step::Write { key, deletes: coin },
            // A standby that is far behind is continued from a backup. Single steps would seldom
            // lead there.
            3 if coin => {
                steps.push(Step::Mirror {
                    hides: false,
                    rules: false,
                });
                steps.extend([Step::Forget { key }, Step::Backup { hides: false }]);
                Step::Restore(Restore {
                    into_standby: true,
                    ..Restore::default()
                })
            }
            3 => Step::Forget { key },
            4..6 => Step::Revoke { bans: coin },
            6..10 => Step::Backup { hides: is_rare },
            10..13 => Step::Mirror {
                hides: is_rare,
                rules: coin && !is_rare,
            },
            13 => Step::Promote {
                topic: TOPICS[below(2)],
                all: coin,
            },
            _ => Step::Restore(Restore {
                later_points: below(3),
                by_time: below(2) == 0,
                into_standby: coin,
                takes_over: is_rare,
            }),
        };
        steps.push(step);
    }
    steps
}

/// What a cluster has. The index of an order or a change is its offset.
#[derive(Clone, Default)]
struct Model {
    orders: Vec<String>,
    changes: Vec<(&'static str, Option<String>)>,
    revoked: Vec<Issued>,
}

impl Model {
    fn users(&self, end: usize) -> BTreeMap<String, String> {
        let changes = self.changes[..end].iter();
        table(changes.map(|(key, value)| (*key, value.as_deref())))
    }
}

struct Standby {
    cluster: Cluster,
    /// The source at the last round, if that had status 0 and nothing has been done since.
    complete: Option<Model>,
    has_promoted: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    None,
    /// A restore does not look at the points after the chosen one. It is given the backup as it was
    /// before them.
    IgnoresLaterPoints,
}

struct Run {
    estate: Estate,
    mistake: Mistake,
    source: Cluster,
    model: Model,
    standby: Option<Standby>,
    /// For each point of the source's backup, what the source had, and a time at which it still had
    /// that.
    points: Vec<(Model, String)>,
    /// Is never revoked.
    honest: Issued,
    names: u32,
}

pub(crate) type Checked = Result<(), String>;

impl Run {
    async fn start(mistake: Mistake) -> Self {
        let estate = Estate::new();
        let source = estate.cluster().await;
        let admin = source.client.admin();
        admin.create_topic("orders").partitions(1).await.unwrap();
        let users = admin.create_topic("users").partitions(1);
        let users = users.storage(Storage::Compacted);
        users.retention_time(Duration::from_secs(1)).await.unwrap();
        Self {
            honest: estate.issue(Role::Client, "honest"),
            estate,
            mistake,
            source,
            model: Model::default(),
            standby: None,
            points: Vec::new(),
            names: 0,
        }
    }

    async fn take(&mut self, step: Step) -> Checked {
        self.names += 1;
        let name = format!("name-{}", self.names);
        match step {
            Step::Write { key, deletes } => {
                let order = self.source.client.publish("orders", name.clone());
                order.await.unwrap();
                self.model.orders.push(name.clone());
                self.change(key, (!deletes).then_some(name)).await;
            }
            Step::Forget { key } => {
                let tombstone = self.change(key, None).await;
                let end = self.source.compact_away(tombstone).await;
                let end = usize::try_from(end).unwrap();
                self.model.changes.resize(end, (FILLER, None));
            }
            Step::Revoke { bans } => {
                let identity = self.estate.issue(Role::Client, &name);
                self.model.revoked.push(identity);
                let revoke = self.source.client.admin().revoke(&format!("client/{name}"));
                if bans { revoke.ban() } else { revoke }.await.unwrap();
            }
            Step::Backup { hides } => return self.back_up(hides).await,
            Step::Mirror { hides, rules } => return self.mirror(hides, rules).await,
            Step::Promote { topic, all } => return self.promote(topic, all).await,
            Step::Restore(restore) => return self.restore(restore).await,
        }
        Ok(())
    }

    async fn change(&mut self, key: &'static str, value: Option<String>) -> u64 {
        let offset = self.source.set_user(key, value.as_deref()).await;
        assert_eq!(offset, self.model.changes.len() as u64);
        self.model.changes.push((key, value));
        offset
    }

    /// Runs a command that reads the source, and returns its status.
    async fn read_source(&self, line: &str, hides: bool) -> i32 {
        let mut denial = None;
        if hides {
            let admin = self.source.administrator().await.admin();
            let added = admin.change_access().deny("admin/*", "all", "orders");
            denial = Some((added.await.unwrap()[0].id, admin));
        }
        let ran = self.estate.run(line).await;
        if let Some((rule, admin)) = denial {
            admin.change_access().remove(rule).await.unwrap();
        }
        println!("{line}: {:?}", ran.code);
        // A cluster whose copies are all promoted is no standby, for which the status is 2.
        assert!(matches!(ran.code, Some(0 | 2 | 3)), "{ran:#?}");
        ran.code.unwrap()
    }

    fn backup(&self) -> String {
        format!("backup-of-{}", self.source.name)
    }

    async fn back_up(&mut self, hides: bool) -> Checked {
        let (context, backup) = (&self.source.name, self.backup());
        let line = format!("--context {context} backup create {backup}");
        let status = self.read_source(&line, hides).await;
        let time = quorate_json::timestamp(now());
        self.points.push((self.model.clone(), time));
        if self.mistake == Mistake::IgnoresLaterPoints {
            let earlier = self.estate.path(&format!("{backup}-{}", self.points.len()));
            copy_dir(&self.estate.path(&backup), &earlier);
        }
        ensure(
            status != 0 || !hides,
            "status 0, but the point lacks orders",
        )
    }

    async fn take_standby(&mut self) -> Standby {
        match self.standby.take() {
            Some(standby) => standby,
            None => Standby {
                cluster: self.estate.cluster().await,
                complete: None,
                has_promoted: false,
            },
        }
    }

    async fn mirror(&mut self, hides: bool, rules: bool) -> Checked {
        let mut standby = self.take_standby().await;
        let (from, to) = (&self.source.name, &standby.cluster.name);
        let rules = if rules { "--rules" } else { "" };
        let line = format!("mirror --from {from} --to {to} --once {rules}");
        let status = self.read_source(&line, hides).await;
        standby.complete = (status == 0).then(|| self.model.clone());
        // A mirror ends when the standby has taken over.
        if status == 0 || !standby.has_promoted {
            self.check_access(&standby.cluster, &self.model).await?;
        }
        self.check_records(&standby.cluster, standby.complete.as_ref())
            .await?;
        self.standby = Some(standby);
        Ok(())
    }

    async fn promote(&mut self, topic: &str, all: bool) -> Checked {
        let Some(mut standby) = self.standby.take() else {
            return Ok(());
        };
        let complete = standby.complete.take();
        let Some(complete) = complete.filter(|_| all && !standby.has_promoted) else {
            let line = format!("topic promote {topic} --yes");
            let ran = self.estate.on(&standby.cluster, &line).await;
            standby.has_promoted |= ran.code == Some(0);
            self.standby = Some(standby);
            return Ok(());
        };
        let lines = ["topic promote orders --yes", "topic promote users --yes"];
        self.estate.must(&standby.cluster, &lines).await;
        self.check_access(&standby.cluster, &complete).await?;
        self.check_records(&standby.cluster, Some(&complete))
            .await?;
        self.take_over(standby.cluster, complete).await;
        Ok(())
    }

    async fn restore(&mut self, restore: Restore) -> Checked {
        let Some((newest, _)) = self.points.last().cloned() else {
            return Ok(());
        };
        let number = self.points.len() - restore.later_points % self.points.len();
        let (mut expected, time) = self.points[number - 1].clone();
        expected.revoked = newest.revoked;
        let target = match self.standby.take_if(|_| restore.into_standby) {
            Some(standby) => standby.cluster,
            None => self.estate.cluster().await,
        };
        let is_new = target.client.admin().topics().await.unwrap().is_empty();
        let backup = match self.mistake {
            Mistake::None => self.backup(),
            Mistake::IgnoresLaterPoints => format!("{}-{number}", self.backup()),
        };
        let line = if restore.by_time {
            format!("backup restore {backup} --until {time}")
        } else {
            format!("backup restore {backup} --point {number}")
        };
        let ran = self.estate.on(&target, &line).await;
        println!("{line} into {}: {:?}", target.name, ran.code);
        match ran.code {
            Some(0 | 3) => self.check_access(&target, &expected).await?,
            // A standby may have more than the point, or something else. Under load, a point may
            // lack the compacted topic.
            Some(1) if !is_new || ran.stderr.contains("users/0 is in no backup") => {}
            _ => panic!("{ran:#?}"),
        }
        // The point may have the rule that hid a topic.
        let admin = target.client.admin();
        let rules = admin.access_rules().await.unwrap().rules;
        for rule in rules.iter().filter(|rule| rule.denies) {
            admin.change_access().remove(rule.id).await.unwrap();
        }
        let is_complete = ran.code == Some(0);
        self.check_records(&target, is_complete.then_some(&expected))
            .await?;
        if is_complete && restore.takes_over {
            self.take_over(target, expected).await;
        } else {
            drop(target.stop().await);
        }
        Ok(())
    }

    async fn take_over(&mut self, cluster: Cluster, model: Model) {
        std::mem::replace(&mut self.source, cluster).stop().await;
        if let Some(standby) = self.standby.take() {
            standby.cluster.stop().await;
        }
        self.model = model;
        self.points.clear();
    }

    async fn check_access(&self, cluster: &Cluster, source: &Model) -> Checked {
        for identity in &source.revoked {
            let problem = format!("{} is revoked, and gets in", identity.identity);
            ensure(cluster.admit(identity).await.is_none(), &problem)?;
        }
        let is_admitted = cluster.admit(&self.honest).await.is_some();
        ensure(is_admitted, "a client that was not revoked is refused")
    }

    async fn check_records(&self, cluster: &Cluster, complete: Option<&Model>) -> Checked {
        let copies = cluster.client.copies();
        let (mut orders, mut users) = (None, None);
        for topic in copies.topics().await.unwrap() {
            if topic.name == "orders" {
                orders = Some(cluster.values("orders").await);
                continue;
            }
            let state = copies.partition("users", topic.id, 0).state().await;
            let end = usize::try_from(state.unwrap().end.get()).unwrap();
            let (found, then) = (cluster.users().await, self.model.users(end));
            if let Some(key) = found.keys().find(|key| !then.contains_key(*key)) {
                return Err(format!("the deleted key {key} has returned"));
            }
            users = Some((end, found));
        }
        let Some(source) = complete else {
            return Ok(());
        };
        let end = source.changes.len();
        let expected = (Some(source.orders.clone()), Some((end, source.users(end))));
        let found = (orders, users);
        let problem = format!("status 0, but the copy has {found:?}, and its source {expected:?}");
        ensure(found == expected, &problem)
    }
}

/// The seeds that `QUORATE_SEED` names, or else the usual ones.
pub(crate) fn seeds(usual: Range<u64>) -> Range<u64> {
    let Ok(named) = std::env::var("QUORATE_SEED") else {
        return usual;
    };
    match named.split_once("..") {
        Some((first, end)) => first.parse().unwrap()..end.parse().unwrap(),
        None => named.parse().map(|seed| seed..seed + 1).unwrap(),
    }
}

pub(crate) fn ensure(holds: bool, problem: &str) -> Checked {
    holds.then_some(()).ok_or_else(|| problem.to_owned())
}

/// The first violation in the sequences of these seeds, with the steps that lead to it.
async fn search(seeds: Range<u64>, mistake: Mistake) -> Checked {
    for seed in seeds {
        let (steps, mut run) = (steps(seed), Run::start(mistake).await);
        println!("seed {seed}");
        for (index, step) in steps.iter().enumerate() {
            let checked = Box::pin(run.take(*step)).await;
            checked
                .map_err(|problem| format!("seed {seed}: {problem}: {:#?}", &steps[..=index]))?;
        }
        if let Some(standby) = run.standby {
            standby.cluster.stop().await;
        }
        run.source.stop().await;
    }
    Ok(())
}

#[quorate_tests::test]
async fn recovery_admits_nobody_new_and_status_0_is_complete() {
    if let Err(violation) = search(seeds(1..size(3, 21)), Mistake::None).await {
        panic!("{violation}");
    }
}

#[quorate_tests::test]
async fn restore_that_ignores_later_points_is_caught() {
    // The first of these seeds needs few steps.
    let violation = search(19..40, Mistake::IgnoresLaterPoints).await;
    let violation = violation.unwrap_err();
    assert!(violation.contains("is revoked, and gets in"), "{violation}");
}
