//! `--recipient` and `--identity` in each command, and the locations that the commands refuse.

use crate::site::{Ran, Site, assert_same, files};

pub(crate) const PUBLIC: [&str; 2] = [
    "age10cp8kh6cskd0cgmq2rjludpf6u7pfxprrqw5vtpnv0a73lcf7yaqa2pqkx",
    "age1ejdvsym9nqrue5nh47ts4kdgymrfd2z9rw0jx2084je3luvc9pxq382evp",
];
pub(crate) const PRIVATE: [&str; 2] = [
    "AGE-SECRET-KEY-15FTLFVHEJ2LZCPE0UCSETRPW255PV4ZA3ZQ7JKSZA9LZ8Y2PWSCS2RXG6N",
    "AGE-SECRET-KEY-1MRAQL5HDGLQ0WAYAPC4JVD6DXM6DRWKNLFAYLVZ2K6CDDYM0TLZSGD37WK",
];

async fn run(site: &Site, line: &str) -> Ran {
    let ran = Ran::of(site.command(line).current_dir(site.brokers.dir())).await;
    assert!(!format!("{ran:?}").contains(PRIVATE[0]), "{ran:?}");
    ran
}

#[quorate_tests::test]
async fn encrypted_backup_is_restored_only_with_a_private_key() {
    let mut site = Site::start(1).await;
    std::fs::write(site.path("one.key"), PRIVATE[0]).unwrap();
    std::fs::write(site.path("two.key"), PRIVATE[1]).unwrap();
    std::fs::write(site.path("both.txt"), PUBLIC.join("\r\n")).unwrap();
    site.json(0, "topic create orders --partitions 2").await;
    site.client
        .admin()
        .revoke("client/thief")
        .ban()
        .await
        .unwrap();
    site.publish("orders", 2, 0..10).await;
    let first = run(&site, "backup create both --recipient both.txt").await;
    first.says(
        0,
        &format!("beginning a new backup in {}", site.path("both")),
    );
    site.publish("orders", 2, 10..20).await;
    check_commands(&site).await;
    assert_same(&site.records("again").await, &site.records("orders").await);

    site.brokers.terminate_all().await;
    check_recovery_and_locations(&site).await;
}

#[quorate_tests::test]
async fn backups_of_version_0_4_are_restored() {
    let site = Site::start(1).await;
    std::fs::write(site.path("one.key"), PRIVATE[0]).unwrap();
    for name in ["plain", "encrypted"] {
        let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../copy/tests/golden");
        let mut restore = site.command(&format!(
            "backup restore 0.4-{name} --topics orders --as {name} --read-only --identity -"
        ));
        let key = std::fs::File::open(site.path("one.key")).unwrap();
        Ran::of(restore.current_dir(golden).stdin(key))
            .await
            .says(0, "log start 3, end 4");
        assert_eq!(
            site.records(name).await[0].value.as_deref(),
            Some(&b"new"[..])
        );
    }
}

async fn check_commands(site: &Site) {
    let [one, two] = PUBLIC.map(|key| format!("--recipient {key}"));
    for (code, line, text) in [
        (0, format!("create both {two} {one} --keep 0s"), "point 2"),
        (0, "create plain".to_owned(), "point 1"),
        (1, "create both".to_owned(), "is encrypted for age1"),
        (1, format!("create both {one}"), ", not for age1"),
        (1, format!("create plain {one}"), "is not encrypted"),
        (
            2,
            "create both --recipient one.key".to_owned(),
            "a private key",
        ),
        (
            2,
            format!("create both --recipient {}", PRIVATE[0]),
            "a private key",
        ),
        (
            2,
            format!("verify both --identity {}", PRIVATE[0]),
            "takes a file",
        ),
        (
            2,
            format!("verify both {}", PRIVATE[0]),
            "(the text of a key)",
        ),
        (0, "list both".to_owned(), "point 2"),
        (0, "verify both".to_owned(), "the hashes were checked"),
        (1, "restore both".to_owned(), "--identity"),
        (
            0,
            "verify both --identity one.key".to_owned(),
            "last good point 2",
        ),
        (
            0,
            "verify plain --identity one.key".to_owned(),
            "is not encrypted",
        ),
        (
            0,
            "restore both --identity two.key --topics orders --as again".to_owned(),
            "restored 1 topic",
        ),
    ] {
        run(site, &format!("backup {line}")).await.says(code, text);
    }
}

async fn check_recovery_and_locations(site: &Site) {
    let one = format!("--recipient {}", PUBLIC[0]);
    let recover = format!(
        "cluster recover --data {} --into",
        site.brokers.data_dir(site.brokers.ids()[0]).display()
    );
    run(site, &format!("{recover} it's {one}"))
        .await
        .says(0, r"backup restore 'it'\''s'");
    run(site, "backup verify it's --identity one.key")
        .await
        .says(0, "last good point 1");
    run(site, "backup restore it's --identity two.key")
        .await
        .says(1, "--identity is the key of age1");
    let shows = |backup: &str, text: &str| {
        let mut contents = files(site.path(backup))
            .into_iter()
            .map(|file| std::fs::read(file).unwrap());
        contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
    };
    for text in ["key-", "client/thief"] {
        assert!(
            shows("plain", text) && !shows("both", text) && !shows("it's", text),
            "{text}"
        );
    }

    for command in [
        "backup create",
        "backup list",
        "backup verify",
        "backup restore",
        &recover,
    ] {
        let refused = run(site, &format!("{command} nas:/srv/backups")).await;
        refused.says(2, "looks like a path on another machine");
    }
    run(site, &format!("{recover} s3://backups/rescue"))
        .await
        .says(2, "no keys for S3");
    std::fs::create_dir_all(site.path("\x1b/\x1b[31mred")).unwrap();
    let used = run(site, &format!("{recover} \x1b")).await;
    used.says(
        1,
        r"\u{1b} is no backup, and already contains $'\033[31mred'",
    );
}
