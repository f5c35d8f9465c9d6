//! Types the manual's section "Rebuild a lost cluster" line by line, from a backup and from one
//! surviving disk.
//!
//! Each host of the page is a directory, which is put in front of its paths, and a port of the
//! loopback interface.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;

use quorate_tests::{ReservedPorts, copy_dir, eventually};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use crate::operator::Operator;

const PAGE: &str = include_str!("../../docs/operations/recover.md");

/// The hosts of the page.
pub(crate) struct Site {
    hosts: BTreeMap<&'static str, (Operator, ReservedPorts)>,
    brokers: BTreeMap<String, Child>,
    /// What all hosts have at `/mnt`.
    shared: Operator,
    token: String,
}

impl Site {
    pub(crate) fn of<const N: usize>(names: [&'static str; N]) -> Self {
        Self {
            hosts: names
                .map(|name| (name, (Operator::new(), ReservedPorts::take())))
                .into(),
            brokers: BTreeMap::new(),
            shared: Operator::new(),
            token: String::new(),
        }
    }

    /// Types a line, and returns its output. A broker that it sets up is started, as the service of
    /// the package would be.
    pub(crate) async fn type_line(&mut self, host: &str, line: &str) -> String {
        let (operator, port) = &self.hosts[host];
        let mounted = format!(" {}/", self.shared.path("").display());
        let mut line = line
            .strip_prefix("quorate ")
            .expect(line)
            .replace(" /mnt/", &mounted);
        line = line
            .replace("/var/lib/quorate", "etc/data")
            .replace("'*'", "*")
            .replace("TOKEN", &self.token);
        for (name, (_, port)) in &self.hosts {
            line = line.replace(
                &format!("{name}.example.com:4747"),
                &format!("127.0.0.1:{port}"),
            );
        }
        let advertised = format!("--advertise {host}.example.com");
        let is_broker = line.contains(&advertised);
        let dir = if line.starts_with("join") {
            "--out"
        } else {
            "--dir"
        };
        let local = format!("--advertise 127.0.0.1 --port {port} --no-gateway {dir} etc");
        let output = operator.ok(&line.replace(&advertised, &local)).await;
        if line.starts_with("cert token") {
            output.trim().clone_into(&mut self.token);
        }
        if is_broker {
            let mut serve = operator.command("serve --config etc/quorate.toml --init --json");
            let mut broker = serve
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()
                .unwrap();
            let mut lines = BufReader::new(broker.stdout.as_mut().unwrap()).lines();
            assert!(lines.next_line().await.unwrap().unwrap().contains("ready"));
            drop(lines);
            self.brokers.insert(host.to_owned(), broker);
        }
        output.replace(&mounted[1..], "/mnt/")
    }

    /// Copies the CAs of a broker to `/mnt/authority`.
    pub(crate) fn share_authority(&self, host: &str) {
        copy_dir(
            &self.hosts[host].0.path("etc/authority"),
            &self.shared.path("authority"),
        );
    }

    /// A cluster with three orders, of which the group `billing` has handled one, loses all disks
    /// but that of `old3`.
    async fn lose_cluster(&mut self) {
        for (host, line) in [
            ("old1", "cluster create prod --advertise old1.example.com"),
            ("old1", "cert token --role broker --uses 2"),
            ("old2", "join TOKEN --advertise old2.example.com"),
            ("old3", "join TOKEN --advertise old3.example.com"),
            ("old1", "topic create orders --replicas 3"),
            (
                "old1",
                "cert token --name billing --publish orders --consume orders",
            ),
            ("app", "join TOKEN"),
            ("app", "pub orders first"),
            ("app", "sub orders --group billing --count 1"),
            ("app", "pub orders second"),
            ("app", "pub orders third"),
            ("old1", "backup create /mnt/backup"),
        ] {
            self.type_line(host, &format!("quorate {line}")).await;
        }
        let logs = self.hosts["old3"].0.path("etc/data/g");
        let has_last = async || {
            let mut files = fs::read_dir(&logs)
                .ok()?
                .flat_map(|log| fs::read_dir(log.unwrap().path()).unwrap());
            let has = |bytes: Vec<u8>| bytes.windows(5).any(|text| text == b"third");
            files
                .any(|file| fs::read(file.unwrap().path()).is_ok_and(has))
                .then_some(())
        };
        eventually("the survivor has the last record", has_last).await;
        self.share_authority("old1");
        for (host, mut broker) in std::mem::take(&mut self.brokers) {
            broker.kill().await.unwrap();
            if host != "old3" {
                fs::remove_dir_all(self.hosts[host.as_str()].0.path("etc")).unwrap();
            }
        }
    }
}

/// A line without its times, terms and sizes.
fn stable(line: &str) -> Vec<&str> {
    let words: Vec<_> = line
        .split([' ', ',', ';'])
        .filter(|word| !word.is_empty())
        .collect();
    let varies = |at: usize| {
        words[at].contains('Z') || (at > 0 && words[at - 1] == "term") || words[at].ends_with('B')
    };
    (0..words.len())
        .filter(|at| !varies(*at))
        .map(|at| words[at])
        .collect()
}

/// Types the commands in these parts of a page, and compares what they print. Returns the output of
/// the last one.
pub(crate) async fn type_sections(site: &mut Site, sections: impl Iterator<Item = &str>) -> String {
    let blocks = sections.flat_map(|text| text.split("```console\n").skip(1));
    let mut lines = blocks
        .flat_map(|block| block.split("```").next().unwrap().lines())
        .peekable();
    let mut last = String::new();
    while let Some(line) = lines.next() {
        let (host, command) = line.split_once("$ ").expect(line);
        last = site.type_line(host, command).await;
        let shown: Vec<_> = std::iter::from_fn(|| lines.next_if(|line| !line.contains("$ ")))
            .map(stable)
            .collect();
        // Where the page shows no output, the command only has to succeed.
        if !shown.is_empty() {
            assert_eq!(
                last.lines().map(stable).collect::<Vec<_>>(),
                shown,
                "{last}"
            );
        }
    }
    last
}

async fn type_page_without(section: &str) {
    let (_, rest) = PAGE.split_once("\n## Rebuild a lost cluster\n").unwrap();
    let (steps, _) = rest.split_once("\n## ").unwrap();
    assert!(steps.contains(&format!("\n### {section}\n")));
    let mut site = Site::of(["old1", "old2", "old3", "new1", "new2", "new3", "app"]);
    site.lose_cluster().await;
    let sections = steps
        .split("\n### ")
        .filter(|text| !text.starts_with(section));
    let last = type_sections(&mut site, sections).await;
    assert_eq!(last, "second\n");
}

#[quorate_tests::test]
async fn page_leads_from_a_backup_to_the_next_record() {
    type_page_without("From a surviving disk").await;
}

#[quorate_tests::test]
async fn page_leads_from_one_disk_to_the_next_record() {
    type_page_without("From a backup").await;
}

#[quorate_tests::test]
async fn old_authority_needs_the_old_name_and_its_keys() {
    let operator = Operator::new();
    operator
        .ok("cluster create prod --advertise 127.0.0.1 --dir old")
        .await;
    operator.ok("ctx rm prod").await;
    let create =
        |name, ca| format!("cluster create {name} --advertise 127.0.0.1 --dir new --ca {ca}");
    operator
        .expect(
            &create("other", "old/authority"),
            2,
            &["cluster create prod"],
        )
        .await;
    operator
        .expect(&create("prod", "old"), 2, &["peer-ca.pem"])
        .await;
    fs::remove_file(operator.path("old/authority/peer-ca.key")).unwrap();
    operator
        .expect(&create("prod", "old/authority"), 2, &["peer-ca.key"])
        .await;
    assert!(!operator.path("new").exists());
}
