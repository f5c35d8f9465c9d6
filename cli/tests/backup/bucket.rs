//! `--follow` and `--keep` with an S3 server on loopback.

use std::process::Stdio;
use std::time::Duration;

use quorate_tests::could_not_run;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::site::{Ran, Site, assert_same, line_with, size};

const SECRET: &str = "secret-key-of-this-test";
const DEST: &str = "s3://backups/prod";

/// moto, behind a relay that can be switched off.
struct Server {
    _process: Child,
    _tasks: JoinSet<()>,
    endpoint: String,
    reachable: watch::Sender<bool>,
}

impl Server {
    async fn start() -> std::io::Result<Self> {
        let mut command = Command::new("moto_server");
        command
            .args(["-H", "127.0.0.1", "-p", "0"])
            .kill_on_drop(true);
        let mut process = command
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let line = line_with(&mut log, "Running on http://127.0.0.1:").await;
        let address = line.rsplit("//").next().unwrap().trim().to_owned();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
        let mut stream = TcpStream::connect(&address).await.unwrap();
        let request =
            format!("PUT /backups HTTP/1.0\r\nHost: {address}\r\nContent-Length: 0\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains(" 200 "), "{answer}");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let (reachable, watched) = watch::channel(true);
        tasks.spawn(relay(listener, address, watched));
        Ok(Self {
            _process: process,
            _tasks: tasks,
            endpoint,
            reachable,
        })
    }

    fn command(&self, site: &Site, line: &str) -> Command {
        let mut command = site.command(&format!(
            "backup {line} --json --s3-endpoint {}",
            self.endpoint
        ));
        command
            .env("AWS_ACCESS_KEY_ID", "test")
            .env("AWS_SECRET_ACCESS_KEY", SECRET);
        command
    }

    async fn run(&self, site: &Site, line: &str) -> Ran {
        let ran = Ran::of(&mut self.command(site, line)).await;
        assert!(!format!("{ran:?}").contains(SECRET));
        ran
    }
}

async fn relay(listener: TcpListener, address: String, reachable: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        let (address, mut reachable) = (address.clone(), reachable.clone());
        connections.spawn(async move {
            let mut server = TcpStream::connect(address).await.unwrap();
            tokio::select! {
                biased;
                _ = reachable.wait_for(|reachable| !reachable) => {}
                _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
            }
        });
    }
}

#[quorate_tests::test]
async fn follower_outlasts_a_lost_store_and_each_point_restores() {
    let server = match Server::start().await {
        Ok(server) => server,
        Err(error) => return could_not_run("backups in S3", &format!("moto_server: {error}")),
    };
    let site = Site::start(1).await;
    site.json(0, "topic create orders --partitions 2").await;
    site.publish("orders", 2, 0..100).await;
    let follow = format!("create {DEST} --follow --every 200ms --keep 1h");
    let mut follower = server.command(&site, &follow).spawn().unwrap();
    let mut points = BufReader::new(follower.stdout.take().unwrap()).lines();
    let mut warnings = BufReader::new(follower.stderr.take().unwrap()).lines();
    line_with(&mut points, r#""point":1,"#).await;
    let second = server.run(&site, &format!("create {DEST}")).await;
    second.says(1, "another process writes");

    server.reachable.send_replace(false);
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    for first in (1..=size(1, 300)).map(|step| step * 1000) {
        pace.tick().await;
        site.publish("orders", 2, first..first + 1000).await;
    }
    assert!(!line_with(&mut warnings, "cannot ").await.contains(SECRET));
    server.reachable.send_replace(true);
    // Idle rounds have written no point.
    line_with(&mut points, r#""point":2,"#).await;
    let pid = Pid::from_raw(follower.id().unwrap().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    assert_eq!(follower.wait().await.unwrap().code(), Some(0));

    let all = site.records("orders").await;
    let restore = async |point: u64| {
        let line = format!("restore {DEST} --topics orders --as copy-{point} --point {point}");
        server.run(&site, &line).await.object(0);
        site.records(&format!("copy-{point}")).await
    };
    assert_eq!(restore(1).await.len(), 100);
    assert_same(&restore(2).await, &all);
    let last = server
        .run(&site, &format!("create {DEST} --topics orders --keep 0s"))
        .await;
    assert_eq!(last.stderr, "", "the follower has released the backup");
    let verified: Value = server.run(&site, &format!("verify {DEST}")).await.object(0);
    assert_eq!(verified["points"], 1);
    assert_same(
        &restore(last.object(0)["point"].as_u64().unwrap()).await,
        &all,
    );
    server
        .run(&site, "create s3://no-such-bucket")
        .await
        .says(1, "does not exist (NoSuchBucket)");
    let mut without_keys = server.command(&site, &format!("list {DEST}"));
    without_keys.env_remove("AWS_SECRET_ACCESS_KEY");
    Ran::of(&mut without_keys)
        .await
        .says(2, "there are no keys for S3");
}
