//! The limit of attempts of a new group, for each way to create one.

use quorate::Client;

use crate::world::{Site, broker_with, connect};

const LIMIT: &str = "retry_attempts_max";
const DEAD_LETTER: (&str, &str) = ("dead_letter", "failed");

type NamedSettings = &'static [(&'static str, &'static str)];

/// What the creator names, and the limit that follows.
const ROWS: [(NamedSettings, &str); 6] = [
    (&[], "0"),
    (&[("dead_letter", "")], "0"),
    (&[(LIMIT, "0")], "0"),
    (&[DEAD_LETTER], "16"),
    (&[(LIMIT, "0"), DEAD_LETTER], "0"),
    (&[DEAD_LETTER, (LIMIT, "3")], "3"),
];

async fn limit_of(client: &Client, group: &str) -> String {
    client.admin().group(group).await.unwrap().settings[LIMIT].clone()
}

#[quorate_tests::test]
async fn new_group_has_a_limit_only_with_dead_letters() {
    let site = Site::new();
    let (_broker, client) = broker_with(&site, &["jobs"]).await;

    for (row, (named, limit)) in ROWS.into_iter().enumerate() {
        let created = format!("created-{row}");
        let joined = format!("joined-{row}");
        let mut creating = client.admin().create_group(&created);
        let mut joining = client.group(&joined).topics(["jobs"]);
        for (name, value) in named {
            creating = creating.set(name, value);
            joining = joining.set(&format!("group.{name}"), value);
        }
        creating.await.unwrap();
        let member = joining.await.unwrap();

        assert!(member.inherited().is_empty(), "{named:?}");
        assert_eq!(limit_of(&client, &created).await, limit, "{named:?}");
        assert_eq!(limit_of(&client, &joined).await, limit, "{named:?}");
    }
}

#[quorate_tests::test]
async fn existing_and_restored_groups_get_no_limit() {
    let site = Site::new();
    let broker = site.start().await;
    let client = connect(&site, broker.client_address()).await;
    let admin = client.admin();
    admin.create_group("mail").await.unwrap();

    for request in [admin.alter_group("mail"), admin.create_group("mail")] {
        request.set("dead_letter", "failed").await.unwrap();
        assert_eq!(limit_of(&client, "mail").await, "0");
    }

    // Backups and mirrors copy a group in this way.
    let copies = client.copies();
    let saved = copies.groups().await.unwrap().remove(0);
    admin.delete_group("mail").await.unwrap();
    copies.restore_group(&saved, false).await.unwrap();
    assert_eq!(limit_of(&client, "mail").await, "0");
}
