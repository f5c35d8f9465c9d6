//! The result of the test, over all rounds.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_checker::{CallChecker, JobVerdict, Rule, Verdict};
use quorate_protocol::internal::millis;
use serde::Serialize;

use crate::failure::Failure;
use crate::output::{Output, encoding};
use crate::tools::torture::arguments::FileSystem;
use crate::tools::torture::handlings::HandledCounts;
use crate::tools::torture::slow_link::SlowLinkCounts;

/// Violations that are printed. The file beside the data has more of them.
const SHOWN_MAX: usize = 20;
/// Printed violations that begin with the same two words, such as a kind of client and a rule.
const SIMILAR_SHOWN_MAX: usize = 3;

/// What `--power-cuts` did.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct CutCounts {
    file_system: FileSystem,
    partitions: u32,
    /// Brokers that lose power at once are one cut. The cuts of the control are not counted.
    pub(super) cuts: u64,
    pub(super) cuts_during_recovery: u64,
    /// The cuts that left records in a journal.
    pub(super) cuts_with_journal: u64,
    pub(super) control_acked: usize,
    pub(super) control_lost: usize,
    /// The control has lost records on every disk.
    pub(super) real: bool,
}

impl CutCounts {
    pub(super) const fn new(file_system: FileSystem, partitions: u32) -> Self {
        Self {
            file_system,
            partitions,
            cuts: 0,
            cuts_during_recovery: 0,
            cuts_with_journal: 0,
            control_acked: 0,
            control_lost: 0,
            real: false,
        }
    }

    const fn is_conclusive(&self) -> bool {
        self.real && self.cuts_with_journal > 0
    }
}

/// What the clients of one kind have noticed.
#[derive(Debug, Default, Serialize)]
struct ClientSummary {
    completed: u64,
    retries: u64,
    failed: u64,
    /// Starts of jobs after their first one; `None` for clients that are no workers.
    repeated: Option<u64>,
    wait_ms_max: u64,
}

/// Counts and violations of all rounds.
#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    event: &'static str,
    pub(super) ok: bool,
    brokers: u16,
    seed: u64,
    rounds: u64,
    duration_ms: u64,
    faults: BTreeMap<&'static str, u64>,
    sent: usize,
    acked: usize,
    not_applied: usize,
    unknown: usize,
    delivered: usize,
    lost: usize,
    duplicates: usize,
    reordered: usize,
    /// Violations of other guarantees, such as a record that no producer sent.
    wrong: usize,
    /// The batches that the producers have compressed.
    pub(super) compressed_batches: u64,
    /// What the consumer groups did.
    group: HandledCounts,
    clients: BTreeMap<&'static str, ClientSummary>,
    /// The rounds in which the balancer has taken steps.
    pub(super) balancer_rounds: usize,
    pub(super) slow_links: SlowLinkCounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    power_cuts: Option<CutCounts>,
    violations: Vec<String>,
    /// The error that stopped the test, if one did.
    failure: Option<String>,
    /// The directory of data and logs, if they were kept.
    pub(super) data: Option<String>,
}

impl Summary {
    pub(super) fn new(brokers: u16, seed: u64) -> Self {
        Self {
            event: "result",
            ok: true,
            brokers,
            seed,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, verdict: &Verdict) {
        self.ok &= verdict.holds();
        self.rounds += 1;
        self.acked += verdict.applied;
        self.not_applied += verdict.not_applied;
        self.unknown += verdict.unknown;
        self.delivered += verdict.delivered;
        for (rule, count) in &verdict.broken {
            *self.column(*rule) += count;
        }
        let unanswered = verdict.broken.get(&Rule::Unanswered).copied().unwrap_or(0);
        self.sent += verdict.applied + verdict.not_applied + verdict.unknown + unanswered;
        self.violations.extend_from_slice(&verdict.violations);
    }

    /// Sets the counts of all consumer groups so far, and adds their violations.
    pub(super) fn add_groups(&mut self, counts: HandledCounts, violations: Vec<String>) {
        self.group = counts;
        self.add_violations(violations);
    }

    /// Adds the verdicts about the jobs of a round, by the kind of worker.
    pub(super) fn add_jobs(&mut self, verdicts: impl Iterator<Item = (&'static str, JobVerdict)>) {
        for (kind, verdict) in verdicts {
            let client = self.clients.entry(kind).or_default();
            *client.repeated.get_or_insert(0) += verdict.repeated;

            let texts = verdict.violations.iter();
            self.add_violations(texts.map(|text| format!("{kind}: {text}")).collect());
        }
    }

    /// Adds the calls of all rounds. Unless an error has ended the test early, each kind of client
    /// must have worked.
    pub(super) fn add_calls(&mut self, checker: &CallChecker, is_complete: bool) {
        for (kind, counts) in checker.counts() {
            let client = self.clients.entry(kind).or_default();
            client.completed = counts.completed;
            client.retries = counts.retries;
            client.failed = counts.failed;
            client.wait_ms_max = millis(counts.wait_max);
        }

        self.add_violations(checker.violations());
        if is_complete {
            self.add_violations(checker.check_end());
        }
    }

    fn add_violations(&mut self, violations: Vec<String>) {
        self.ok &= violations.is_empty();
        self.wrong += violations.len();
        self.violations.extend(violations);
    }

    /// Adds the injected faults by kind, and how long the test took.
    pub(super) fn add_faults(&mut self, counts: &BTreeMap<&'static str, u64>, took: Duration) {
        self.faults.clone_from(counts);
        self.duration_ms = millis(took);
    }

    /// Adds the power cuts, after the injected faults. The test fails if none of them has tested
    /// the journal.
    pub(super) fn add_cuts(&mut self, counts: CutCounts) {
        self.power_cuts = Some(counts);
        self.faults.insert("power_cut", counts.cuts);
        if self.ok && !counts.is_conclusive() {
            let failure = Failure::local("no power cut found records in a journal");
            self.fail(&failure.with_help("run the test for longer, or with another --rate"));
        }
    }

    pub(super) fn fail(&mut self, failure: &Failure) {
        self.ok = false;
        self.failure = Some(failure.to_string());
    }

    /// The content of the file beside the data.
    pub(super) fn findings(&self) -> String {
        let failure = self.failure.iter();
        let lines: Vec<_> = failure
            .chain(&self.violations)
            .map(String::as_str)
            .collect();
        lines.join("\n") + "\n"
    }

    const fn column(&mut self, rule: Rule) -> &mut usize {
        match rule {
            Rule::Lost | Rule::Vanished | Rule::Undelivered => &mut self.lost,
            Rule::Duplicate => &mut self.duplicates,
            Rule::ProducerOrder | Rule::ConsumerOrder => &mut self.reordered,
            _ => &mut self.wrong,
        }
    }

    /// One fault can cause many violations, which must not hide those of another.
    fn shown_violations(&self) -> impl Iterator<Item = &String> {
        let mut counts = BTreeMap::<Vec<_>, usize>::new();
        let varied = self.violations.iter().filter(move |text| {
            let count = counts.entry(text.split(' ').take(2).collect()).or_default();
            *count += 1;
            *count <= SIMILAR_SHOWN_MAX
        });
        varied.take(SHOWN_MAX)
    }

    fn print_clients(&self, output: &Output) -> Result<(), Failure> {
        let rows = self.clients.iter().map(|(kind, client)| {
            let seconds = Duration::from_millis(client.wait_ms_max).as_secs_f64();
            vec![
                (*kind).to_owned(),
                client.completed.to_string(),
                client.retries.to_string(),
                client.failed.to_string(),
                client
                    .repeated
                    .map_or_else(|| "-".to_owned(), |count| count.to_string()),
                format!("{seconds:.2} s"),
            ]
        });

        let names = [
            "CLIENT",
            "COMPLETED",
            "RETRIES",
            "FAILED",
            "REPEATED",
            "LONGEST WAIT",
        ];
        output.table(&names, rows.collect())
    }

    pub(super) fn print(&self, output: &Output) -> Result<(), Failure> {
        if output.is_json() {
            return output.object(self);
        }

        let faults = self
            .faults
            .iter()
            .map(|(kind, count)| format!("{kind} {count}"));
        let faults = faults.collect::<Vec<_>>().join(", ");
        let brokers = encoding::counted(self.brokers, "broker");
        let seconds = self.duration_ms / 1000;
        output.line(format_args!(
            "{brokers}, {seconds} s, seed {}: {faults}",
            self.seed
        ))?;

        let columns = [
            ("SENT", self.sent),
            ("ACKED", self.acked),
            ("REFUSED", self.not_applied),
            ("UNKNOWN", self.unknown),
            ("DELIVERED", self.delivered),
            ("LOST", self.lost),
            ("DUPLICATES", self.duplicates),
            ("OUT OF ORDER", self.reordered),
            ("OTHERWISE WRONG", self.wrong),
        ];
        let row = columns.map(|(_, number)| number.to_string()).to_vec();
        output.table(&columns.map(|(name, _)| name), vec![row])?;
        self.print_clients(output)?;

        let group = &self.group;
        output.line(format_args!(
            "consumer groups handled {} messages; again: {} of killed members, {} of paused ones, {} after all brokers were down, {} of members that reached no leader otherwise",
            group.handled, group.again_after_kill, group.again_after_pause, group.again_after_outage, group.again_without_leader
        ))?;
        output.line(format_args!(
            "compressed batches: {}",
            self.compressed_batches
        ))?;
        let rounds = encoding::counted(self.balancer_rounds, "round");
        output.line(format_args!("the balancer took steps in {rounds}"))?;
        let slow = &self.slow_links;
        if slow.catch_ups > 0 {
            output.line(format_args!(
                "brokers caught up over {}, in at most {:.1} s",
                encoding::counted(slow.catch_ups, "slow link"),
                Duration::from_millis(slow.catch_up_ms_max).as_secs_f64()
            ))?;
        }

        if let Some(cuts) = &self.power_cuts {
            output.line(format_args!(
                "{} receipts in {} partitions, {} power cuts ({} during recovery, {} with records in the journal), {} lost",
                self.acked, cuts.partitions, cuts.cuts, cuts.cuts_during_recovery, cuts.cuts_with_journal, self.lost
            ))?;
            output.line(format_args!(
                "the control, which must lose, lost {} of {} records of a topic with interval flushes",
                cuts.control_lost, cuts.control_acked
            ))?;
        }

        for violation in self.shown_violations() {
            output.line(format_args!("  {violation}"))?;
        }
        if let Some(failure) = &self.failure {
            output.line(failure)?;
        }
        if let Some(data) = &self.data {
            output.line(format_args!("data, logs and findings: {data}"))?;
        }

        let inconclusive = self.power_cuts.is_some_and(|cuts| !cuts.is_conclusive());
        output.line(if self.ok {
            "no message lost, duplicated or out of order"
        } else if inconclusive && self.violations.is_empty() {
            "FAILED: the test is inconclusive"
        } else {
            "FAILED: a guarantee was broken"
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_checker::{CallPromises, KeptOffsets, check_jobs};

    use super::*;

    #[test]
    fn power_cuts_that_missed_the_journal_fail_the_test() {
        for cuts_with_journal in [0, 1] {
            let mut summary = Summary::new(3, 1);
            summary.add_cuts(CutCounts {
                cuts: 5,
                cuts_with_journal,
                real: true,
                ..CutCounts::new(FileSystem::Ext4, 48)
            });
            assert_eq!(summary.ok, cuts_with_journal > 0);
        }
    }

    #[test]
    fn idle_client_and_violation_of_a_worker_fail_the_test() {
        let mut calls = CallChecker::new(CallPromises::default());
        calls.complete("idle", 0);
        let mut summary = Summary::new(3, 1);
        summary.add_calls(&calls, true);
        assert!(!summary.ok);

        let missing = check_jobs(&[], &KeptOffsets::from([(0, (0, 1))]), false);
        let mut summary = Summary::new(3, 1);
        summary.add_jobs([("worker", missing)].into_iter());
        assert!(!summary.ok);
        assert_eq!(summary.findings(), "worker: G1 no member got 0@0\n");
    }

    #[test]
    fn every_violated_rule_fails_the_test_and_is_counted() {
        let rules = [
            Rule::Lost,
            Rule::Changed,
            Rule::Duplicate,
            Rule::Phantom,
            Rule::Vanished,
            Rule::ProducerOrder,
            Rule::ConsumerOrder,
            Rule::Undelivered,
            Rule::Bounds,
            Rule::Unanswered,
        ];
        for rule in rules {
            let mut summary = Summary::new(3, 1);
            summary.add(&Verdict::default());
            assert!(summary.ok);
            let verdict = Verdict {
                broken: BTreeMap::from([(rule, 2)]),
                ..Verdict::default()
            };
            summary.add(&verdict);
            assert!(!summary.ok, "{rule:?}");
            let counted = summary.lost + summary.duplicates + summary.reordered + summary.wrong;
            assert_eq!(counted, 2, "{rule:?}");
        }
    }
}
