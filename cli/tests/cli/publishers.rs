//! Finding the records of a device, and revoking it.

use crate::messages::cluster;
use crate::process::Home;

#[quorate_tests::test]
fn sub_selects_the_records_of_one_publisher() {
    let (operator, press) = (Home::new(), Home::new());
    let _dev = cluster(&operator);
    let token = operator.run(&["-q", "cert", "token", "--name", "press"]);
    press.json(&["join", token.stdout.trim()]);
    press.json(&["pub", "readings", "before the setting"]);
    operator.json(&["topic", "set", "readings", "--store-publisher"]);
    let forged = r#"{"value":"of the press","publisher":"client/lathe"}"#;
    let published = press.run_with_input(&["pub", "readings", "--records", "-"], forged);
    assert_eq!(published.code, 0, "{published:?}");
    operator.json(&["pub", "readings", "of the operator"]);

    let sub = |principal: &str| {
        let all = ["sub", "readings", "--from", "earliest", "--until", "tail"];
        operator.run(&[&all[..], &["--only-publisher", principal]].concat())
    };

    let selected = sub("client/press");
    assert_eq!(selected.stdout, "of the press\n");
    assert!(
        selected.stderr.contains("left out 1 record"),
        "{selected:?}"
    );
    assert_eq!(sub("client/lathe").stdout, "");
    assert_eq!(sub("press").code, 2);
    let page = operator.json(&["read", "readings"]);
    assert_eq!(page["records"][1]["publisher"], "client/press");
    assert!(page["records"][0].get("publisher").is_none());
}

#[quorate_tests::test]
fn revocation_of_an_unknown_name_warns() {
    let home = Home::new();
    let _dev = cluster(&home);
    home.json(&["cert", "token", "--name", "gw2"]);

    for (name, warns) in [("client/gw-2", true), ("client/gw2", false)] {
        let revoked = home.run(&["cert", "revoke", name]);
        assert_eq!(revoked.code, 0, "{revoked:?}");
        assert_eq!(
            revoked.stderr.contains("has the name"),
            warns,
            "{revoked:?}"
        );
    }
}
