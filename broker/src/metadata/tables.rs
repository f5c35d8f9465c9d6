//! Measures how full each table with a limit is, for a metric and the alarm `table_filling`.

use std::sync::Arc;
use std::time::Duration;

use quorate_protocol::QUOTAS_MAX;

use crate::alarms::AlarmKind;
use crate::auth::ACCESS_RULES_MAX;
use crate::metadata::consumer_groups::state::CONSUMER_GROUPS_MAX;
use crate::metadata::gateway_tokens::state::PER_KIND_MAX;
use crate::metadata::handle::Metadata;
use crate::metadata::join_tokens::state::JOIN_TOKENS_MAX;
use crate::metadata::producers::state::{NAMED_MAX, NAMED_PER_PRINCIPAL_MAX};
use crate::metadata::revocations::state::REVOCATIONS_MAX;
use crate::metadata::state::apply::State;
use crate::metadata::state::limits::{BROKERS_MAX, DELETED_MAX, PARTITIONS_TOTAL_MAX, to_usize};
use crate::metrics::{Metrics, float};
use crate::partition::cursors::CURSORS_MAX;

/// Time between two measurements.
const INTERVAL: Duration = Duration::from_secs(10);
/// The share of its limit at which a table raises the alarm.
const ALARM_PERCENT: usize = 80;

/// How full one table is.
#[derive(Debug)]
struct TableUse {
    /// The label of the metric.
    table: &'static str,
    /// What has the entries, such as `the cluster` or a partition.
    holder: String,
    used: usize,
    limit: usize,
    advice: &'static str,
}

impl TableUse {
    fn new(table: &'static str, used: usize, limit: usize, advice: &'static str) -> Self {
        Self {
            table,
            holder: "the cluster".to_owned(),
            used,
            limit,
            advice,
        }
    }

    fn of(self, holder: impl Into<String>) -> Self {
        let holder = holder.into();
        Self { holder, ..self }
    }

    fn alarm_text(&self) -> Option<String> {
        let Self {
            holder,
            used,
            limit,
            advice,
            ..
        } = self;
        let entries = self.table.split("_of_").next()?.replace('_', " ");
        (*used > 0 && used * 100 >= limit * ALARM_PERCENT)
            .then(|| format!("{holder} has {used} of at most {limit} {entries}: {advice}"))
    }
}

const GROUPS: &str = "see `quorate group list`, and delete old ones with `quorate group delete`";
const NAMES: &str =
    "see `quorate producer list`, and delete old ones with `quorate producer delete`";
const TOPICS: &str = "see `quorate topic list`, and delete old topics with `quorate topic delete`";
const PARTITIONS: &str = "delete topics, add brokers, or raise limits.partitions_max";
const DELETED: &str = "a broker that is down still has their files; start or remove it";
const BROKERS: &str = "remove those that are gone with `quorate cluster remove`";
const RULES: &str = "see `quorate acl list`, and remove some with `quorate acl remove`";
const QUOTAS: &str = "see `quorate quota list`, and remove some with `quorate quota remove`";
const REVOCATIONS: &str =
    "see `quorate cert revoke --list`, and --undo those whose credentials have expired";
const JOIN_TOKENS: &str = "see `quorate cert token --list`, and --withdraw some";
const GATEWAY_TOKENS: &str = "see `quorate gateway token --list`, and --withdraw some";
const LOGOUTS: &str = "each is removed 12 hours after its login";

/// The tables of the metadata. Entries that the next change would remove do not count.
fn of_cluster(state: &State, topics_max: usize, now_us: u64) -> [TableUse; 15] {
    let topology = &state.topology;
    let table = TableUse::new;
    let gateway = &topology.gateway_tokens;
    let tokens = |login| {
        let valid = gateway
            .tokens
            .values()
            .filter(|token| token.is_valid(now_us));
        valid.filter(|token| token.login == login).count()
    };
    let logouts = gateway
        .logouts
        .values()
        .filter(|end_us| **end_us >= now_us)
        .count();
    let (principal, most) = state.producers.most_names();
    let principal = if principal.is_empty() {
        "a principal"
    } else {
        principal
    };
    let names = state.producers.name_count();
    let topics = topology.topics.len();
    let partitions = topology.partition_count();
    let groups = topology.consumer_groups.len();
    let rules = topology.access_rules.rules.len();
    let quotas = topology.quotas.list.len();
    let topic_quotas = topology.topic_quotas.by_pattern.len();
    let revoked = topology.revocations.list.len();
    let joins = state.join_tokens.kept(now_us);
    [
        table("brokers", topology.brokers.len(), BROKERS_MAX, BROKERS),
        table("topics", topics, topics_max, TOPICS),
        table("partitions", partitions, PARTITIONS_TOTAL_MAX, TOPICS),
        table(
            "deleted_partitions",
            state.deleted.len(),
            DELETED_MAX,
            DELETED,
        ),
        table("groups", groups, CONSUMER_GROUPS_MAX, GROUPS),
        table("producer_names", names, NAMED_MAX, NAMES),
        table(
            "producer_names_of_principal",
            most,
            NAMED_PER_PRINCIPAL_MAX,
            NAMES,
        )
        .of(principal),
        table("access_rules", rules, ACCESS_RULES_MAX, RULES),
        table("quotas", quotas, QUOTAS_MAX, QUOTAS),
        table("topic_quotas", topic_quotas, QUOTAS_MAX, QUOTAS),
        table("revocations", revoked, REVOCATIONS_MAX, REVOCATIONS),
        table("join_tokens", joins, JOIN_TOKENS_MAX, JOIN_TOKENS),
        table(
            "gateway_tokens",
            tokens(false),
            PER_KIND_MAX,
            GATEWAY_TOKENS,
        ),
        table("login_links", tokens(true), PER_KIND_MAX, GATEWAY_TOKENS),
        table("logouts", logouts, PER_KIND_MAX, LOGOUTS),
    ]
}

impl Metadata {
    /// Measures all tables periodically. Never returns.
    pub(crate) async fn watch_tables(self, metrics: Arc<Metrics>) {
        let shared = &self.shared;
        loop {
            let topics_max = to_usize(shared.limits().topics_max);
            let now_us = shared.clock.now_micros();
            let of_cluster = of_cluster(&shared.applied.state.read(), topics_max, now_us);
            let own = self.own_tables();
            for table in of_cluster.iter().chain(&own) {
                let ratio = float(table.used as u64) / float(table.limit.max(1) as u64);
                metrics.table_used_ratio.of("table", table.table).set(ratio);
            }
            let kind = AlarmKind::TableFilling;
            let own_state = &shared.context.own_state;
            let texts = of_cluster.iter().filter_map(TableUse::alarm_text);
            let alarms = Vec::from_iter(texts.map(|text| kind.of_cluster(&text)));
            let texts = Vec::from_iter(own.iter().filter_map(TableUse::alarm_text));
            let text = (!texts.is_empty()).then(|| texts.join("; "));
            own_state.set_alarm(kind, text);
            own_state.set_unreported_alarms(alarms);
            tokio::time::sleep(shared.clock.interval(INTERVAL)).await;
        }
    }

    /// The partitions of this broker, and the groups of the fullest one that it leads.
    fn own_tables(&self) -> [TableUse; 2] {
        let all = self.shared.registry.all();
        let led = all.iter().filter(|partition| partition.is_ready_leader());
        let groups = led.map(|partition| (partition.cursors().read().len(), partition));
        let (groups, fullest) = groups.max_by_key(|(groups, _)| *groups).unzip();
        let fullest = fullest
            .map(|partition| partition.spec().label())
            .unwrap_or_default();
        let limit = to_usize(self.shared.limits().partitions_max);
        [
            TableUse::new("partitions_of_broker", all.len(), limit, PARTITIONS).of("it"),
            TableUse::new(
                "groups_of_partition",
                groups.unwrap_or(0),
                CURSORS_MAX,
                GROUPS,
            )
            .of(fullest),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarm_begins_at_four_fifths_of_the_limit() {
        let text = |used| {
            TableUse::new("groups_of_partition", used, 1_000, "delete some")
                .of("jobs/0")
                .alarm_text()
        };
        assert_eq!(text(799), None);
        assert_eq!(
            text(800).unwrap(),
            "jobs/0 has 800 of at most 1000 groups: delete some"
        );
    }

    #[test]
    fn every_table_is_documented_and_begins_without_an_alarm() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/alarms.md");
        let page = std::fs::read_to_string(page).unwrap();
        for table in of_cluster(&State::default(), 1, 0) {
            assert!(page.contains(&format!("`{}`", table.table)), "{table:?}");
            assert_eq!(table.alarm_text(), None);
        }
    }
}
