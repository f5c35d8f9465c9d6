//! What a writer needs from a bucket, and where its keys come from.

use std::collections::BTreeSet;
use std::path::Path;

use tokio::process::Command;

use crate::mock::Mock;
use crate::site::{Ran, Site};

async fn run(site: &Site, mock: &Mock, line: &str) -> Ran {
    let mut command = site.command(&format!("backup {line} --s3-endpoint {}", mock.http));
    command.envs([
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ]);
    Ran::of(&mut command).await
}

#[quorate_tests::test]
async fn writer_copes_with_locks_conflicts_and_a_successor() {
    let site = Site::start(1).await;
    let mock = Mock::start(site.path("mock.pem").as_ref()).await;
    let create = async || run(&site, &mock, "create s3://backups/prod").await;
    site.json(0, "topic create orders").await;
    site.publish("orders", 1, 0..10).await;

    // Each file meets one conflict.
    let mut seen = BTreeSet::new();
    mock.hook(move |request, _| {
        let creates = request.headers.contains_key("if-none-match");
        (creates && seen.insert(request.target.clone())).then_some(409)
    });
    create().await.says(0, "new backup in s3://backups/prod");
    mock.hook(|request, _| {
        (request.method == "PUT" && request.target.contains("/points/")).then_some(409)
    });
    create().await.says(1, "5 times with a conflict");
    // Some servers refuse every `If-Match`.
    mock.hook(|request, _| request.headers.contains_key("if-match").then_some(412));
    let second = create().await;
    second.says(0, "point 2");
    assert_eq!(second.stderr, "");
    run(&site, &mock, "verify s3://backups/prod")
        .await
        .says(0, "last good point 2");
    assert!(
        mock.take_requests()
            .iter()
            .all(|request| request.method != "DELETE")
    );

    // The writer freezes after its last look at the lease, and a successor takes over.
    mock.hook(|request, objects| {
        if request.method == "PUT" && request.target.ends_with("backup.json") {
            for name in ["prod/writer", "prod/backup.json"] {
                objects.insert(name.to_owned(), b"of the successor".to_vec());
            }
        }
        None
    });
    create().await.says(1, "another process writes");
    for name in ["prod/writer", "prod/backup.json"] {
        assert_eq!(mock.state.lock().objects[name], b"of the successor");
    }
}

/// `backup list` in an environment that offers every source of keys, all of them at the mock.
async fn list(home: &Path, mock: &Mock, options: &str, has_token: bool) -> Ran {
    let mut command = Command::new(quorate_tests::program());
    command
        .env_clear()
        .current_dir(home)
        .env("HOME", home)
        .envs([
            ("SSL_CERT_FILE", "mock.pem"),
            ("AWS_ENDPOINT_URL", &mock.http),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &mock.http),
            ("AWS_ENDPOINT_URL_STS", &format!("{}/sts", mock.https)),
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                &format!("{}/container", mock.http),
            ),
            ("AWS_ROLE_ARN", "arn"),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"),
            ("AWS_PROFILE", "backup"),
        ]);
    command.envs(has_token.then_some(("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token")));
    command.args(["backup", "list", "s3://backups/prod"]);
    Ran::of(command.args(options.split_whitespace())).await
}

/// Checks that a command has asked for keys only with requests that have `sign`, and used each new
/// token.
#[track_caller]
fn assert_keys(ran: &Ran, mock: &Mock, sign: Option<&str>) {
    ran.says(1, "there is no backup");
    let requests = mock.take_requests().into_iter();
    let (bucket, keys): (Vec<_>, Vec<_>) =
        requests.partition(|request| request.target.starts_with("/backups"));
    assert_eq!(keys.is_empty(), sign.is_none());
    for request in keys {
        assert!(
            format!("{request:?}").contains(sign.unwrap()),
            "{request:?}"
        );
    }
    let tokens = bucket.iter().map(|request| {
        assert!(request.headers["authorization"].contains("Credential=role/"));
        &request.headers["x-amz-security-token"]
    });
    assert!(tokens.collect::<BTreeSet<_>>().len() > 1, "{bucket:?}");
}

#[quorate_tests::test]
async fn keys_come_from_the_chosen_source_and_are_renewed() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let mock = Mock::start(&home.join("mock.pem")).await;
    std::fs::write(home.join("token"), "of-the-pod").unwrap();
    std::fs::create_dir(home.join(".aws")).unwrap();
    let file = home.join(".aws/credentials");
    let write_profile = move |token: &str| {
        let keys = "aws_access_key_id = role\naws_secret_access_key = secret-of-role";
        let written = file.with_extension("new");
        std::fs::write(
            &written,
            format!("[backup]\n{keys}\naws_session_token = {token}\n"),
        )
        .unwrap();
        std::fs::rename(written, &file).unwrap();
    };
    write_profile("first");

    list(home, &mock, "", true)
        .await
        .says(2, "there are no keys for S3");
    assert!(mock.take_requests().is_empty());
    for (option, has_token, sign) in [
        ("--s3-web-identity", true, "WebIdentityToken=of-the-pod"),
        (
            "--s3-container-role",
            true,
            r#""authorization": "of-the-pod""#,
        ),
        ("--s3-container-role", false, "/container"),
        ("--s3-instance-role", true, "/latest/"),
    ] {
        assert_keys(
            &list(home, &mock, option, has_token).await,
            &mock,
            Some(sign),
        );
    }
    mock.hook(move |_, _| {
        write_profile("second");
        None
    });
    assert_keys(
        &list(home, &mock, "--s3-profile backup", true).await,
        &mock,
        None,
    );

    mock.hook(|_, _| Some(403));
    let refused = list(home, &mock, "--s3-container-role", true).await;
    refused.says(1, r#"refused Some("(secret)")"#);
    list(home, &mock, "--s3-profile other", true)
        .await
        .says(2, "no profile other");
}
