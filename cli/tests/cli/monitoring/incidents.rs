//! Causes ordinary incidents. Each must raise an alert, whose runbook must show the cause.

use std::process::Command;
use std::time::Instant;

use quorate_tests::{SyncFault, could_not_run, eventually, eventually_blocking};
use rustix::process::Signal;

use crate::machines::BrokerMachine;
use crate::monitoring::prometheus::{StretchedTime, assert_fired};
use crate::monitoring::runbooks::assert_leads_to;
use crate::monitoring::watched_broker::{Scrape, WatchedBroker, of_group};
use crate::process::{JsonProcess, read};

const AS_IMPORTER: &str = "--cert-file importer/cert.pem --key-file importer/key.pem";
/// The job `hang` runs for as long as the file `hangs` exists.
const MAY_HANG: &str = r#"[ "$(cat)" != hang ] || while [ -e hangs ]; do sleep 0.2; done"#;
const REFUSALS: u32 = 30;

/// An alert, its label matchers, the name of its group or topic, and what its runbook must print.
type Diagnosis = (
    &'static str,
    &'static str,
    &'static str,
    &'static [&'static str],
);

const OF_APPLICATIONS: [Diagnosis; 8] = [
    (
        "QuorateRecordUnfinished",
        "group='resize'",
        "resize",
        &["photo-17", "resize-host"],
    ),
    (
        "QuorateDeadLetters",
        "group='mails'",
        "mails",
        &["mails/0@0", "exit status 65"],
    ),
    (
        "QuorateRecordsSetAside",
        "group='bills'",
        "bills",
        &["exit status 65"],
    ),
    (
        "QuorateAttemptsFail",
        "group='hooks'",
        "hooks",
        &["retrying", "exit status: 7"],
    ),
    (
        "QuorateGroupWithoutMembers",
        "group='reports'",
        "reports",
        &["member disconnected", "reports-host"],
    ),
    (
        "QuorateCredentialsRefused",
        "reason='token'",
        "",
        &["have expired", "client/till-7"],
    ),
    (
        "QuorateAccessDenied",
        "",
        "",
        &["client/importer may not", "bills"],
    ),
    (
        "QuoratePublishFlood",
        "topic='clicks'",
        "clicks",
        &["client/importer"],
    ),
];

fn assert_diagnosed(broker: &WatchedBroker, times: &[StretchedTime<'_>], all: &[Diagnosis]) {
    let matchers = all
        .iter()
        .map(|(alert, labels, ..)| format!("alertname='{alert}',{labels}"));
    let matchers: Vec<_> = matchers.collect();
    let mut expected: Vec<_> = matchers.iter().map(|labels| (labels.as_str(), 1)).collect();
    // More members would help in none of these incidents.
    expected.push(("alertname='QuorateGroupLagRises'", 0));
    assert_fired(&broker.0.home, times, &expected);
    for (alert, _, name, cause) in all {
        assert_leads_to(&broker.0.home, alert, name, cause);
    }
}

fn start_applications(broker: &WatchedBroker) -> [JsonProcess; 5] {
    for topic in [
        "resize", "mails", "bills", "hooks", "reports", "clicks", "failed",
    ] {
        broker.run(&format!("topic create {topic} --partitions 1"));
    }
    broker.run("cert issue client importer --ca etc/authority --out importer");
    broker.run("acl allow client/importer publish clicks");
    broker.run("group create mails order=none dead_letter=failed");
    broker.run("group create hooks order=none retry_backoff_ms=1m");
    [
        broker.worker("reports", "true"),
        broker.worker("resize", MAY_HANG),
        broker.worker("mails", "exit 65"),
        broker.worker("bills", "exit 65"),
        broker.worker("hooks", "exit 7"),
    ]
}

async fn work_calmly(broker: &WatchedBroker) -> Scrape {
    broker.run("pub resize x --count 5");
    broker.run("pub reports x --delay 100ms");
    broker.run(&format!("pub clicks x --count 100 {AS_IMPORTER}"));
    broker
        .expect(&of_group("settled_records_total", "resize"), 5)
        .await;
    broker
        .expect(&of_group("settled_records_total", "reports"), 1)
        .await;
    // The measurement that has these jobs is later than the end of the others.
    broker.run("pub resize x --count 3 --atomic --delay 48h");
    broker
        .reaches(&of_group("delayed_records", "resize"), 3.0)
        .await
}

#[expect(clippy::disallowed_methods, reason = "the rate limit is in real time")]
async fn cause_refusals(broker: &WatchedBroker, token: &str) {
    let till = broker
        .http()
        .with_header(&format!("Authorization: Bearer {token}"));
    let is_refused = async || till.request("GET /v1/topics", "").await.0 == 401;
    eventually("the token expires", async || {
        is_refused().await.then_some(())
    })
    .await;
    let began = Instant::now();
    for _ in 1..REFUSALS {
        assert!(is_refused().await);
    }
    for _ in 0..3 {
        assert_eq!(
            broker.try_run(&format!("pub bills x {AS_IMPORTER}")).code,
            1
        );
    }
    broker
        .expect("quorate_http_errors_total{status=\"401\"}", REFUSALS)
        .await;
    let log = read(&broker.0.home.path("log"));
    assert!(!log.contains(token));
    for message in ["request refused", "access denied"] {
        let lines = log.matches(message).count() as u64;
        assert!(lines <= 2 + began.elapsed().as_secs() / 10, "{log}");
    }
}

#[expect(clippy::disallowed_methods, reason = "the lag is in real time")]
async fn cause_failures(broker: &WatchedBroker) -> Scrape {
    let published = Instant::now();
    broker.run("pub resize hang --key photo-17 --delay 1s");
    // The log names the first dead letter. Of two jobs that run together, either can be that one.
    broker.run("pub mails x");
    broker.run("sub failed --from earliest --count 1");
    broker.run("pub mails x --count 4");
    for topic in ["reports", "resize", "bills", "hooks"] {
        broker.run(&format!("pub {topic} x --count 5"));
    }
    broker.run("pub failed not-a-dead-letter");
    broker.run(&format!("pub clicks x --count 100000 -q {AS_IMPORTER}"));
    broker
        .expect(&of_group("dead_letters_total", "mails"), 5)
        .await;
    broker
        .expect(&of_group("aside_records_total", "bills"), 5)
        .await;
    broker
        .reaches(&of_group("failed_attempts_total", "hooks"), 5.0)
        .await;
    broker
        .reaches(&of_group("failed_attempts_max", "hooks"), 1.0)
        .await;
    broker.expect(&of_group("aside", "bills"), 5).await;
    let lag = of_group("lag_seconds", "resize");
    let scrape = eventually("one job runs, and one group has no members", async || {
        let scrape = broker.reaches(&lag, 0.001).await;
        let is_alone = scrape[&of_group("lag_records", "resize")] <= 4.0;
        let is_left = scrape[&of_group("members", "reports")] < 1.0
            && scrape[&of_group("lag_records", "reports")] > 0.0;
        (is_alone && is_left).then_some(scrape)
    })
    .await;
    assert!(
        scrape[&lag] + 1.0 <= published.elapsed().as_secs_f64(),
        "a delay is no lag"
    );
    scrape
}

#[quorate_tests::test]
async fn each_incident_leads_from_its_alert_to_its_cause() {
    let scratch = tempfile::tempdir().unwrap();
    let has_promtool = Command::new("promtool").arg("--version").output().is_ok();
    let disk = match SyncFault::prepare(scratch.path()) {
        Ok(disk) if has_promtool => disk,
        Ok(_) => return could_not_run("incidents", "it needs promtool"),
        Err(why) => return could_not_run("incidents", &why),
    };
    disk.set_flush_ms(0);
    let mut broker = WatchedBroker(BrokerMachine::create_with("", |serve| disk.preload(serve)));
    let token = broker.run("gateway token till-7 --ttl 2s");
    let [reporter, workers @ ..] = start_applications(&broker);
    // Dropped before the workers, which wait for their jobs.
    let hang = tempfile::Builder::new()
        .prefix("hangs")
        .rand_bytes(0)
        .tempfile_in(broker.0.home.path(""))
        .unwrap();
    let stretched = |minutes, scrapes| StretchedTime { minutes, scrapes };

    let morning = broker.scrape().await;
    let evening = work_calmly(&broker).await;
    let day = stretched(24 * 60, Some((&morning, &evening)));
    assert_fired(&broker.0.home, &[day], &[("", 0)]);
    broker
        .expect("quorate_subscriptions{topic=\"resize\"}", 1)
        .await;
    let calm = stretched(150, day.scrapes);

    drop(reporter);
    cause_refusals(&broker, token.trim()).await;
    let failing = cause_failures(&broker).await;
    let times = [calm, stretched(45, Some((&evening, &failing)))];
    assert_diagnosed(&broker, &times, &OF_APPLICATIONS);
    broker
        .expect("quorate_subscriptions{topic=\"reports\"}", 0)
        .await;
    broker.run("group pause reports");
    broker.expect(&of_group("paused", "reports"), 1).await;
    drop(hang);
    drop(workers);

    disk.set_flush_ms(300);
    let fast = broker.scrape().await;
    let load = ["pub", "clicks", "x", "--count", "0", "--rate", "5", "-q"];
    let publisher = JsonProcess::start(&mut broker.0.home.command(&load));
    eventually_blocking("the alarm of the slow disk", || {
        broker
            .run("cluster status")
            .contains("disk_slow")
            .then_some(())
    });
    let slow = broker.scrape().await;
    let in_status_and_doctor = &["alarm disk_slow: ", " below\n", "alarm of broker 1"];
    let times = [calm, stretched(20, Some((&fast, &slow)))];
    assert_diagnosed(
        &broker,
        &times,
        &[("QuorateFlushesSlow", "", "", in_status_and_doctor)],
    );
    disk.set_flush_ms(0);
    drop(publisher);

    broker.0.broker.end(Signal::KILL);
    let down: Diagnosis = (
        "QuorateClusterDown",
        "severity='critical'",
        "",
        &["nothing listens at"],
    );
    assert_diagnosed(&broker, &[calm, stretched(15, None)], &[down]);
}
