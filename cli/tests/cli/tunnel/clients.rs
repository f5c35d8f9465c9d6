//! What commands and programs can do through a tunnel, and when they take it.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate::{BrokerId, Client, Event, Message, Start};
use quorate_tests::{Nat, Network, could_not_run, eventually};
use rustix::process::Signal;
use tokio::sync::watch;

use crate::process::{CommandOutput, Home, JsonProcess, binary, read};
use crate::tunnel::cluster::TunnelCluster;
use crate::tunnel::forwarder::{BEHIND_PROXY, Forwarder};

/// A command that can resolve no name.
fn command(home: &Home, line: &str) -> Command {
    let script = r#"mount --bind /dev/null /etc/hosts && exec "$@""#;
    let mut command = home.program("unshare");
    command.args(["--mount", "sh", "-c", script, "sh", binary()]);
    command.args(line.split(' '));
    command
}

fn run(home: &Home, line: &str) -> CommandOutput {
    CommandOutput::of(&mut command(home, line))
}

#[track_caller]
fn succeed(home: &Home, line: &str) -> String {
    let ran = run(home, line);
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout
}

fn files(cluster: &TunnelCluster) -> String {
    let admin = cluster.admin().display().to_string();
    format!("--ca-file {admin}/ca.pem --cert-file {admin}/cert.pem --key-file {admin}/key.pem")
}

/// Does everything with `way`, the settings of a tunnel, which only `ctx add` and `join` are given.
fn use_cluster(home: &Home, name: &str, way: &str) {
    let admin = format!("--context {name}");
    let rights = format!("--name {name} --publish {name} --consume {name}");
    succeed(home, &format!("topic create {name} --partitions 3 {admin}"));
    let token = run(home, &format!("cert token --json {rights} {admin}")).objects();
    let token = token[0]["token"].as_str().unwrap();
    succeed(
        home,
        &format!("join {token} --out {name} --context {name}-app {way}"),
    );
    let app = format!("--context {name}-app");
    let certificate = read(&home.path(name).join("cert.pem"));
    succeed(home, &format!("cert renew {app}"));
    assert_ne!(read(&home.path(name).join("cert.pem")), certificate);
    // The directory has its own tunnel, whichever context is in use.
    succeed(home, &format!("cert renew {name} --context standby"));
    succeed(home, &format!("pub {name} a --partition 0 {app}"));
    succeed(home, &format!("pub {name} b --partition 1 {app}"));
    succeed(
        home,
        &format!("pub {name} c --partition 2 --spool {name}-spool {app}"),
    );
    succeed(home, &format!("spool drain {name}-spool {app}"));
    let work = format!("work {name} --group {name} --json {app} -- true");
    let mut worker = JsonProcess::start(&mut command(home, &work));
    (0..3).for_each(|_| assert_eq!(worker.next()["result"], "done"));
    assert_eq!(worker.end(Signal::TERM), Some(0));
    succeed(home, &format!("backup create {name}-backup {admin}"));
    succeed(
        home,
        &format!("mirror --once --replicas 1 --from {name} --to standby"),
    );
    let subscribe = format!("sub {name} --from earliest --count 3");
    let received =
        [&app, "--context standby"].map(|at| succeed(home, &format!("{subscribe} {at}")));
    for output in received {
        let mut letters: Vec<_> = output.matches(char::is_alphabetic).collect();
        letters.sort_unstable();
        assert_eq!(letters, ["a", "b", "c"], "{output}");
    }
}

#[quorate_tests::test]
fn everything_works_without_udp_and_names() {
    // Each has its own cluster, because a rolling restart mostly waits.
    std::thread::scope(|scope| {
        for name in ["port", "balancer", "proxy"] {
            scope.spawn(move || check_way(name));
        }
    });
}

fn check_way(name: &str) {
    let (cluster, standby) = (TunnelCluster::start(3, &[]), TunnelCluster::start(1, &[]));
    let (forwarder, home) = (Forwarder::start(), Home::new());
    let (own, other) = (files(&cluster), files(&standby));
    // From here on, the commands and listeners of this thread have a network with no way out.
    let _network = match Network::build(0) {
        Ok(network) => network,
        Err(why) => return could_not_run("everything_works_without_udp_and_names", &why),
    };
    let mut gateways = cluster.gateways();
    gateways.truncate(if name == "port" { 1 } else { 3 });
    let entry = forwarder.listen(gateways, name == "proxy");
    let proxy = |password| format!("--set client.proxy=http://me:{password}@{entry}");
    let way = match name {
        "port" => format!("--set client.tunnel={entry}"),
        "balancer" => format!("--set client.tunnel={entry} --set client.transport=tcp"),
        _ => format!("--set client.tunnel={BEHIND_PROXY} {}", proxy("s3cr%40t")),
    };
    let to_standby = format!(
        "--set client.tunnel={}",
        forwarder.listen(standby.gateways(), false)
    );
    succeed(&home, &format!("ctx add {name} {own} {way}"));
    succeed(&home, &format!("ctx add standby {other} {to_standby}"));
    let named = |id| format!("localhost:{}", cluster.address(id, "client").port());
    (1..=3).for_each(|id| cluster.advertise(id, &named(id)));
    let restarted = succeed(&home, "cluster restart --rolling --json");
    assert_eq!(restarted.lines().count(), 3, "{restarted}");
    use_cluster(&home, name, &way);
    let status = run(&home, &format!("cluster status --json --context {name}")).stdout;
    assert!((1..=3).all(|id| status.contains(&named(id))), "{status}");
    let direct = |server| format!("--set client.tunnel= --servers {server}");
    let impatient = format!(
        "{} --set client.connect_timeout_ms=200",
        cluster.address(1, "client")
    );
    let errors = match name {
        "port" => vec![
            (direct(named(1)), "cannot resolve"),
            (direct(impatient), "client.tunnel"),
        ],
        "balancer" => vec![(to_standby, "was not accepted")],
        _ => vec![
            (proxy("s3cr-wrong"), "status 407"),
            (
                "--set client.verify=host".to_owned(),
                "gateway.invalid:443 was not accepted",
            ),
        ],
    };
    check_errors(&home, name, errors);
}

/// Each set of options must fail with its text. No output may have a proxy's password.
fn check_errors(home: &Home, context: &str, cases: Vec<(String, &str)>) {
    let without_password = |line: &str| {
        let ran = run(home, &format!("-vvv {line}"));
        assert!(!format!("{ran:?}").contains("s3cr"), "{ran:?}");
        ran
    };
    for (options, expected) in cases {
        let ran = without_password(&format!("topic list --context {context} {options}"));
        assert!(ran.code != 0 && ran.stderr.contains(expected), "{ran:?}");
    }
    let shown = without_password(&format!("ctx show {context}"));
    assert!(shown.stdout.contains("client.tunnel"), "{shown:?}");
    let doctor = without_password(&format!("doctor --context {context}"));
    assert!(
        doctor
            .stdout
            .contains("broker 3 answers through the tunnel"),
        "{doctor:?}"
    );
}

/// Publishes numbers from 0 until `stop` is set, and returns how many.
async fn publish(client: &Client, stop: &watch::Receiver<bool>) -> u64 {
    let producer = client.producer("numbers").await.unwrap();
    let mut count = 0;
    while !*stop.borrow() {
        let mut deliveries = Vec::new();
        for number in count..count + 50 {
            let message = Message::new(format!("{number:2000}"));
            deliveries.push(producer.send(message).await.unwrap());
        }
        for delivery in deliveries {
            delivery.await.unwrap();
        }
        count += 50;
        // Limits the load, so that the test costs little.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    count
}

/// Kills relays and leaders, each time after more messages have arrived.
async fn disturb(
    mut cluster: TunnelCluster,
    forwarder: &Forwarder,
    client: &Client,
    received: &watch::Receiver<u64>,
) -> TunnelCluster {
    let progress = async || {
        let goal = *received.borrow() + 200;
        received
            .clone()
            .wait_for(|count| *count > goal)
            .await
            .unwrap();
    };
    progress().await;
    // A machine that stalls for three seconds loses a connection by itself.
    eventually("connections survive their streams", async || {
        let mut events = client.events();
        forwarder.cut();
        progress().await;
        let mut events = std::iter::from_fn(|| events.next().now_or_never()?);
        (!events.any(|event| matches!(event, Event::Disconnected { .. }))).then_some(())
    })
    .await;
    for _ in 0..2 {
        let leader = eventually("a leader", async || {
            let status = cluster.home.run(&["cluster", "status", "--json"]).objects();
            status.first()?["partition_list"][0]["leader"].as_u64()
        });
        let leader = usize::try_from(leader.await).unwrap();
        cluster.kill(leader).await;
        forwarder.cut();
        progress().await;
    }
    cluster
}

#[quorate_tests::test]
async fn killed_relays_and_leaders_lose_and_repeat_nothing() {
    let (cluster, forwarder) = (TunnelCluster::start(3, &[]), Forwarder::start());
    cluster.home.json(&["topic", "create", "numbers"]);
    let builder = cluster.client(forwarder.listen(cluster.gateways(), false));
    let builder = builder.set("client.transport", "tcp");
    let client = builder
        .set("producer.delivery_timeout_ms", "600000")
        .await
        .unwrap();
    let ((stop, stopped), (count, received)) = (watch::channel(false), watch::channel(0));
    let mut subscription = client
        .subscribe("numbers")
        .from(Start::Earliest)
        .await
        .unwrap();
    let mut next = async || {
        let record = subscription.next().await.unwrap().unwrap();
        assert_eq!(record.text().unwrap().trim(), count.borrow().to_string());
        count.send_modify(|count| *count += 1);
    };
    // On a thread of its own, because it waits for processes.
    let (disturbed, runtime) = (client.clone(), tokio::runtime::Handle::current());
    let (forwarder, mut progress) = (Arc::new(forwarder), received.clone());
    let cutting = Arc::clone(&forwarder);
    let disturbing = tokio::task::spawn_blocking(move || {
        let cluster = runtime.block_on(disturb(cluster, &cutting, &disturbed, &received));
        stop.send_replace(true);
        cluster
    });
    let working = async {
        let (sent, cluster) =
            tokio::join!(publish(&client, &stopped), disturbing.map(Result::unwrap));
        progress.wait_for(|count| *count == sent).await.unwrap();
        let last = client.publish("numbers", format!("{sent}")).await.unwrap();
        assert_eq!(last.offset.unwrap().get(), sent);
        assert!(client.links().iter().all(|link| link.tunnelled));
        cluster
    };
    tokio::select! {
        _cluster = working => {}
        () = async { loop { next().await } } => {}
    }
}

#[quorate_tests::test]
async fn auto_uses_udp_before_and_after_an_outage() {
    let mut cluster = TunnelCluster::start(1, &[]);
    let nat = Nat::start(cluster.address(1, "client")).await;
    cluster.advertise(1, &nat.address().to_string());
    cluster.kill(1).await;
    let builder = cluster.client(cluster.address(1, "gateway"));
    let routes =
        |client: &Client| -> Vec<_> { client.links().iter().map(|link| link.tunnelled).collect() };
    // On a busy machine UDP may need more than its head start.
    let direct = async |builder: quorate::ClientBuilder| {
        eventually("a new client uses UDP", async || {
            let client = builder.clone().await.ok()?;
            (routes(&client) == [false]).then_some(client)
        })
        .await
    };
    drop(direct(builder.clone()).await);
    let client = direct(builder.servers(&nat.address().to_string())).await;
    client.publish("t", "before").await.unwrap();
    nat.block_handshakes(true);
    nat.kill_flows();
    client.publish("t", "during").await.unwrap();
    assert_eq!(routes(&client), [true]);
    nat.block_handshakes(false);
    eventually("a new connection uses UDP", async || {
        let link = client.connect_to(BrokerId::new(1)).await.ok()?;
        (!link.stats().tunnelled).then_some(())
    })
    .await;
}

#[quorate_tests::test]
fn error_names_the_setting_that_is_missing() {
    let cluster = TunnelCluster::start(1, &["gateway.tunnel=false"]);
    let tunnel = format!("client.tunnel={}", cluster.address(1, "gateway"));
    let list = |settings: &[&str]| {
        let settings = settings.iter().flat_map(|setting| ["--set", setting]);
        CommandOutput::of(cluster.home.command(&["topic", "list"]).args(settings))
    };
    let servers = format!("client.servers={}", cluster.address(1, "client"));
    assert_eq!(list(&[&tunnel, &servers]).code, 0);
    for (settings, expected) in [
        (
            &[&tunnel, "client.transport=tcp"][..],
            "gateway.tunnel = true",
        ),
        (&["client.transport=tcp"], "needs `client.tunnel`"),
        (
            &["client.proxy=http://127.0.0.1:1"],
            "needs `client.tunnel`",
        ),
    ] {
        let ran = list(settings);
        assert!(ran.code != 0 && ran.stderr.contains(expected), "{ran:?}");
    }
}

#[quorate_tests::test]
async fn balancer_may_have_seven_gateways_without_tunnels_in_a_row() {
    let (on, off) = (
        TunnelCluster::start(1, &[]),
        TunnelCluster::start(1, &["gateway.tunnel=false"]),
    );
    let forwarder = Forwarder::start();
    for (without, works) in [(7, true), (8, false)] {
        // The forwarder begins with its second target.
        let targets = [on.gateways(), off.gateways().repeat(without)].concat();
        let client = on.client(forwarder.listen(targets, false));
        match client.set("client.transport", "tcp").await {
            Ok(_) => assert!(works),
            Err(error) => {
                let is_expected = !works && error.to_string().contains("accepts no tunnels");
                assert!(is_expected, "{error}");
            }
        }
    }
}
