//! Walks all alarms. Brokers raise each one for its real cause, it names its subject, and it ends
//! with the cause.

mod behind;
mod disk;
mod faulty_disk;
mod gateway;
mod lab;
mod machine;
mod memory;
mod one_broker;
mod open_files;
mod several_brokers;
mod suspicion;
mod tasks;
mod years;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quorate::BrokerId;
use quorate::admin::{Admin, Alarm, BrokerState, ClusterHealth, ClusterStatus};
use quorate_broker::alarms::CODES;
use quorate_tests::eventually;

/// The alarms with which a cluster is `ok`.
const HARMLESS: [&str; 6] = [
    "ca_expiring",
    "disk_slow",
    "fenced",
    "old_ca_in_use",
    "table_filling",
    "thread_busy",
];

/// The codes of the alarms that were raised and have ended.
#[derive(Default)]
struct Walk(RefCell<BTreeSet<&'static str>>);

/// An alarm that was seen.
#[must_use = "an alarm counts once it has ended"]
struct Raised<'a> {
    walk: &'a Walk,
    code: &'static str,
    text: String,
}

impl Walk {
    /// Waits until broker 1 shows an alarm with this code, which must name `subject`.
    async fn raised(&self, admin: &Admin, code: &'static str, subject: &str) -> Raised<'_> {
        let status = status_when(admin, code, |status| find(status, code).is_some()).await;
        let alarm = find(&status, code).unwrap();
        assert!(alarm.text.contains(subject), "{alarm:?} lacks {subject}");
        if let Some(id) = alarm.broker {
            assert!(alarm.text.contains(&format!("broker {id}")), "{alarm:?}");
        }
        assert!(
            status.health != ClusterHealth::Ok || HARMLESS.contains(&code),
            "{status:?}"
        );
        Raised {
            walk: self,
            code,
            text: alarm.text.clone(),
        }
    }
}

impl Raised<'_> {
    /// Waits until the alarm has ended, and not because its broker is unreachable.
    async fn ended(self, admin: &Admin) {
        let has_ended = |status: &ClusterStatus| {
            let mut states = status.brokers.iter().map(|broker| broker.state);
            find(status, self.code).is_none() && !states.any(|state| state == BrokerState::Down)
        };
        status_when(admin, &format!("the end of {}", self.code), has_ended).await;
        self.walk.0.borrow_mut().insert(self.code);
    }
}

fn find<'a>(status: &'a ClusterStatus, code: &str) -> Option<&'a Alarm> {
    status.alarms.iter().find(|alarm| alarm.code == code)
}

async fn status_when(
    admin: &Admin,
    what: &str,
    mut is_wanted: impl FnMut(&ClusterStatus) -> bool,
) -> ClusterStatus {
    eventually(what, async || {
        let status = admin.cluster_status_at(BrokerId::new(1)).await;
        status.ok().filter(&mut is_wanted)
    })
    .await
}

/// The codes in the manual's table of alarms.
fn documented(root: &Path) -> BTreeSet<String> {
    let page = fs::read_to_string(root.join("docs/reference/alarms.md")).unwrap();
    let (_, section) = page.split_once("\n## Alarms\n").unwrap();
    let lines = section.lines().take_while(|line| !line.starts_with("## "));
    let rows = lines.filter_map(|line| line.strip_prefix("| `")?.split_once("` |"));
    rows.map(|(code, _)| code.to_owned()).collect()
}

/// Fails if code in this directory builds an alarm by itself, which would be missing from the list
/// of codes.
fn assert_builds_no_alarm(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if !path.is_dir() {
            let code = fs::read_to_string(&path).unwrap_or_default();
            let words: Vec<_> = code
                .split(|sign: char| !sign.is_alphanumeric() && !"{>".contains(sign))
                .filter(|word| !word.is_empty())
                .collect();
            let is_literal = |three: &[&str]| three[1..] == ["Alarm", "{"] && three[0] != ">";
            assert!(
                !words.windows(3).any(is_literal),
                "{}: use AlarmKind",
                path.display()
            );
        } else if !path.ends_with("src/alarms") {
            assert_builds_no_alarm(&path);
        }
    }
}

#[quorate_tests::test]
async fn every_alarm_is_raised_named_documented_and_ended() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    assert_builds_no_alarm(&root.join("broker/src"));
    let codes: BTreeSet<_> = CODES.iter().copied().collect();
    let documented = documented(&root);
    assert_eq!(
        documented
            .iter()
            .map(String::as_str)
            .collect::<BTreeSet<_>>(),
        codes
    );
    let walk = Walk::default();
    tokio::join!(
        Box::pin(one_broker::machine_and_topics(&walk)),
        Box::pin(one_broker::passing_time(&walk)),
        Box::pin(several_brokers::zones_and_moves(&walk)),
        Box::pin(several_brokers::new_broker(&walk)),
        Box::pin(gateway::watched_files(&walk)),
        Box::pin(gateway::wrong_address(&walk)),
        Box::pin(disk::only_disk_hangs(&walk)),
        Box::pin(open_files::low_limit(&walk)),
        Box::pin(disk::only_disk_is_slow(&walk)),
        Box::pin(memory::too_many_clients(&walk)),
        Box::pin(memory::partitions_fill_the_account(&walk)),
        Box::pin(years::old_ca(&walk)),
        Box::pin(years::replaced_ca(&walk)),
        Box::pin(behind::lost_majority(&walk)),
        Box::pin(tasks::background_task_panics(&walk)),
    );
    assert_eq!(walk.0.into_inner(), codes);
}
