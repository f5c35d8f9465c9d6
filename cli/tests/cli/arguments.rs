//! Usage errors, help, error codes and completions; no broker is needed.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use crate::process::{CommandOutput, Home, assert_keys};

#[quorate_tests::test]
fn help_and_version_go_to_standard_output() {
    let home = Home::new();
    for arguments in [
        &["--help"][..],
        &["pub", "--help"],
        &["help", "topic", "create"],
    ] {
        let ran = home.run(arguments);
        assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "{arguments:?}");
        assert!(ran.stdout.contains("Usage: quorate"), "{}", ran.stdout);
    }
    let version = home.run(&["--version"]);
    assert_eq!(
        version.stdout,
        format!("quorate {}\n", env!("CARGO_PKG_VERSION"))
    );
}

#[quorate_tests::test]
fn usage_error_exits_with_2_as_text_or_json() {
    let home = Home::new();
    for arguments in [
        &["pub"][..],
        &["pub", "orders", "x", "--no-such-flag"],
        &["pub", "orders", "x", "--file", "f"],
        &["sub", "orders", "--timeout", "soon"],
        &["cert", "issue", "king", "arthur", "--ca", "x"],
        &["dev", "--nodes", "10"],
        &["explain", "QRT-FFFF"],
        &["frobnicate"],
    ] {
        let ran = home.run(arguments);
        assert_eq!(ran.code, 2, "{arguments:?}: {}", ran.stderr);
        assert!(
            ran.stderr.starts_with("error[QRT-0408]: "),
            "{}",
            ran.stderr
        );
        let ran = home.run(&[arguments, &["--json"]].concat());
        assert_eq!(ran.code, 2, "{arguments:?}");
        assert_eq!(ran.error()["code"], "QRT-0408");
    }
    let ran = home.run(&["cluster", "restart"]);
    assert_eq!(ran.code, 2);
    assert!(ran.stderr.contains("--rolling"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn missing_command_prints_help() {
    let home = Home::new();
    for arguments in [&[][..], &["topic"]] {
        let ran = home.run(arguments);
        assert_eq!((ran.code, ran.stdout.as_str()), (2, ""));
        assert!(ran.stderr.contains("Usage: quorate"), "{}", ran.stderr);
        assert!(!ran.stderr.contains("error["), "{}", ran.stderr);
    }
}

#[quorate_tests::test]
fn missing_file_is_a_usage_error() {
    let home = Home::new();
    let servers = "127.0.0.1:1";
    for file in ["nothing-here", "."] {
        let arguments = [
            "pub",
            "orders",
            "--servers",
            servers,
            "--file",
            file,
            "--json",
        ];
        let ran = home.run(&arguments);
        let error = ran.error();
        assert_eq!((ran.code, &error["code"]), (2, &"QRT-0408".into()));
        assert_eq!(error["retryable"], false);
    }
    let ran = home.run(&["cluster", "rejoin", "--config", "nothing-here"]);
    assert_eq!(ran.code, 2);
    assert!(ran.stderr.contains("--config FILE"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn pub_without_a_message_is_a_usage_error() {
    let home = Home::new();
    let ran = home.run(&["pub", "orders"]);
    assert_eq!(ran.code, 2);
    assert!(ran.stderr.contains("--stdin-lines"), "{}", ran.stderr);
}

#[quorate_tests::test]
fn command_without_a_context_suggests_dev() {
    let home = Home::new();
    for arguments in [
        &["pub", "orders", "x"][..],
        &["sub", "orders"],
        &["topic", "list"],
    ] {
        let ran = home.run(arguments);
        assert_eq!(ran.code, 2, "{}", ran.stderr);
        assert!(ran.stderr.contains("quorate dev"), "{}", ran.stderr);
    }
}

#[quorate_tests::test]
fn only_own_variables_must_be_utf8() {
    let latin_1 = OsStr::from_bytes(b"caf\xe9");
    let home = crate::broker::home();
    for arguments in [
        &["ctx", "list"][..],
        &["serve", "--check", "--config", "quorate.toml"],
    ] {
        let mut command = home.command(arguments);
        let ran = CommandOutput::of(command.env("SOME_NAME", latin_1).env(latin_1, "x"));
        assert_eq!(ran.code, 0, "{}", ran.stderr);
    }
    let list = ["topic", "list", "--servers", "127.0.0.1:1"];
    let serve = ["serve", "--check", "--config", "quorate.toml"];
    for (arguments, name) in [
        (&list, "QUORATE_CLIENT__CLIENT_ID"),
        (&serve, "QUORATE_NODE__NAME"),
    ] {
        let ran = CommandOutput::of(home.command(arguments).env(name, latin_1));
        assert_eq!(ran.code, 2, "{}", ran.stderr);
        assert!(
            ran.stderr
                .contains(&format!("the value of {name} is not UTF-8")),
            "{}",
            ran.stderr
        );
    }
}

#[quorate_tests::test]
fn unknown_setting_is_refused_with_its_source() {
    let home = Home::new();
    let ran = home.run(&[
        "topic",
        "list",
        "--servers",
        "a:1",
        "--set",
        "producer.linger_ms=1",
    ]);
    assert_eq!(ran.code, 2);
    assert!(ran.stderr.contains("producer.linger_ms"), "{}", ran.stderr);
    assert!(
        ran.stderr.contains("from the command line"),
        "{}",
        ran.stderr
    );
    assert!(ran.stderr.contains("producer.linger_us"), "{}", ran.stderr);
    let mut command = home.command(&["topic", "list", "--servers", "a:1"]);
    let ran = CommandOutput::of(command.env("QUORATE_CLIENT__SERVER", "x"));
    assert_eq!(ran.code, 2);
    assert!(
        ran.stderr.contains("QUORATE_CLIENT__SERVER"),
        "{}",
        ran.stderr
    );
}

#[quorate_tests::test]
fn explain_knows_every_error_code() {
    let home = Home::new();
    let explained = home.json(&["explain", "QRT-0201"]);
    let expected = [
        "code",
        "kind",
        "title",
        "cause",
        "fix",
        "retryable",
        "outcome",
    ];
    assert_keys(&explained, &expected);
    assert_eq!(explained["kind"], "NotLeader");
    assert_eq!(explained["retryable"], true);
    assert_eq!(explained["outcome"], "not_applied");
    for same in ["0201", "qrt-0201", "notleader"] {
        assert_eq!(home.json(&["explain", same]), explained);
    }
    for info in quorate::ErrorCode::ALL {
        let ran = home.run(&["explain", &info.code.to_string()]);
        assert_eq!(ran.code, 0);
        assert!(ran.stdout.contains(info.name), "{}", ran.stdout);
    }
}

#[quorate_tests::test]
fn completions_exist_for_each_shell() {
    let home = Home::new();
    for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        let ran = home.run(&["completions", shell]);
        assert_eq!(ran.code, 0);
        assert!(
            ran.stdout.contains("quorate") && ran.stdout.contains("stdin-lines"),
            "{shell}"
        );
    }
}

#[quorate_tests::test]
fn closed_pipe_ends_the_command_without_an_error() {
    let home = Home::new();
    let mut command = home.command(&["completions", "bash"]);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let ran = CommandOutput::from(command.stdout(writer).output().unwrap());
    assert_eq!((ran.code, ran.stderr.as_str()), (0, ""));
}

#[quorate_tests::test]
fn usage_error_ends_with_the_help_of_its_subcommand() {
    let home = Home::new();
    for (line, command) in [
        ("frobnicate", "quorate"),
        ("topic frobnicate", "quorate topic"),
        ("topic create", "quorate topic create"),
        ("--context topic sub orders --timeout soon", "quorate sub"),
        (
            "-v group describe billing --no-such-flag",
            "quorate group describe",
        ),
    ] {
        let ran = home.run(&line.split(' ').collect::<Vec<_>>());

        let help = format!("\n  help: {command} --help\n");
        assert!(ran.stderr.ends_with(&help), "{line}: {}", ran.stderr);
    }
}

#[quorate_tests::test]
fn json_error_has_the_help_of_the_text() {
    let home = Home::new();
    for line in [
        "ctx add a.b/c --servers b1:4747",
        "cert token --servers b1:4747",
        "join QRT1.x",
    ] {
        let arguments: Vec<_> = line.split(' ').collect();
        let text = home.run(&arguments).stderr;

        let error = home.run(&[&arguments[..], &["--json"]].concat()).error();

        let help = text.split_once("\n  help: ").unwrap_or_default().1;
        assert_eq!(error["help"], help.trim_end(), "{line}");
    }
}

#[quorate_tests::test]
fn command_without_certificates_names_its_own_flags() {
    let ran = Home::new().run(&["topic", "list", "--servers", "localhost:4747"]);

    assert_eq!(ran.code, 2);
    assert!(
        ran.stderr.contains("--ca-file, --cert-file and --key-file"),
        "{}",
        ran.stderr
    );
}

#[quorate_tests::test]
fn serve_without_a_configuration_prints_one_error() {
    for flag in ["--init", "--check"] {
        let ran = Home::new().run(&["serve", flag]);

        assert_eq!((ran.code, ran.stderr.matches("error[").count()), (2, 1));
        for step in ["--config", "quorate cluster create", "quorate dev"] {
            assert!(ran.stderr.contains(step), "{}", ran.stderr);
        }
    }
}

#[quorate_tests::test]
fn serve_without_a_file_names_a_misspelled_setting() {
    let ran = Home::new().run(&["serve", "--check", "--set", "node.idd=1"]);

    assert_eq!(ran.code, 2);
    assert!(
        ran.stderr.contains("did you mean `node.id`?"),
        "{}",
        ran.stderr
    );
}
