//! Errors about unusable key files name the reason and never show any part of the key.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use quorate_tests::revealed;

use crate::process::{CommandOutput, Home, read};

/// A CA, the key of an administrator, and unusable variants of that key.
struct UnusableKeys {
    home: Home,
    /// The PEM text and the bytes of the key.
    secrets: [Vec<u8>; 2],
}

const KEY: &str = "pki/admins/admin/key.pem";
const BEGIN: &str = "-----BEGIN PRIVATE KEY-----";

impl UnusableKeys {
    fn new() -> Self {
        let home = Home::new();
        let init = ["cert", "init", "--cluster", "one", "--out", "pki"];
        home.json(&[&init[..], &["--broker", "b1=127.0.0.1"]].concat());
        let key = read(&home.path(KEY));
        let body: String = key.lines().filter(|line| !line.starts_with('-')).collect();
        let der = Self::decoded(&home, &key);
        Self {
            home,
            secrets: [body.into_bytes(), der],
        }
    }

    /// The key as DER, decoded with the `base64` command.
    fn decoded(home: &Home, key: &str) -> Vec<u8> {
        let body: String = key.lines().filter(|line| !line.starts_with('-')).collect();
        let decode = "printf %s \"$0\" | base64 -d > key.der";
        let mut command = std::process::Command::new("sh");
        let command = command.args(["-c", decode, &body]);
        assert_eq!(
            CommandOutput::of(command.current_dir(home.path(""))).code,
            0
        );
        fs::read(home.path("key.der")).unwrap()
    }

    /// Name and content of each file, and the reason that the error must contain.
    fn unusable_files(&self) -> Vec<(&'static str, Vec<u8>, &'static str)> {
        let key = read(&self.home.path(KEY));
        let certificate = read(&self.home.path("pki/admins/admin/cert.pem"));
        let escaped = key.replace('\n', "\\n");
        let units = std::iter::once(0xfeff).chain(key.encode_utf16());
        let utf_16 = units.flat_map(u16::to_le_bytes).collect();
        let half = key.split_at(key.len() / 2).0;
        vec![
            (
                "escaped",
                escaped.clone().into_bytes(),
                "the two characters \\n",
            ),
            (
                "marked",
                format!("\u{feff}{escaped}").into_bytes(),
                "the two characters \\n",
            ),
            (
                "glued",
                key.replace("KEY-----\n", "KEY----").into_bytes(),
                "no private key",
            ),
            ("truncated", half.into(), "cut off"),
            ("empty", Vec::new(), "empty"),
            ("utf-16", utf_16, "UTF-16"),
            ("binary", self.secrets[1].clone(), "binary"),
            (
                "encrypted",
                key.replace("PRIVATE", "ENCRYPTED PRIVATE").into(),
                "passphrase",
            ),
            (
                "relabelled",
                key.replace("PRIVATE KEY", "CERTIFICATE").into(),
                "a certificate",
            ),
            ("certificate", certificate.into_bytes(), "a certificate"),
            (
                "damaged",
                key.replace(BEGIN, &format!("{BEGIN}?")).into_bytes(),
                "damaged",
            ),
        ]
    }

    fn write(&self, name: &str, content: &[u8]) -> String {
        let path = self.home.path(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path.display().to_string()
    }

    #[track_caller]
    fn assert_not_shown(&self, what: &str, ran: &CommandOutput) {
        for output in [&ran.stdout, &ran.stderr] {
            for secret in &self.secrets {
                assert_eq!(revealed(output, secret), None, "{what}: {output}");
            }
        }
    }

    /// Runs `serve --check` with `file` as the value of setting `key`.
    fn check(&self, key: &str, file: &str) -> CommandOutput {
        self.serve("--check", key, file)
    }

    fn serve(&self, mode: &str, key: &str, file: &str) -> CommandOutput {
        let of_broker = |name: &str| self.home.text_path(&format!("pki/brokers/b1/{name}"));
        let data = self.home.text_path("data");
        let settings = [
            ("node.id", "1".to_owned()),
            ("node.name", "b1".to_owned()),
            ("node.cluster", "one".to_owned()),
            ("node.data_dir", data),
            ("listeners.client", "127.0.0.1:0".to_owned()),
            ("listeners.peer", "127.0.0.1:0".to_owned()),
            ("gateway.listen", "127.0.0.1:0".to_owned()),
            ("tls.peer_ca_file", of_broker("ca.pem")),
            ("tls.client_ca_file", of_broker("client-ca.pem")),
            ("tls.cert_file", of_broker("cert.pem")),
            ("tls.key_file", of_broker("key.pem")),
            (key, file.to_owned()),
        ];
        let mut command = self.home.command(&["serve", mode]);
        for (key, value) in settings {
            command.args(["--set", &format!("{key}={value}")]);
        }
        CommandOutput::of(&mut command)
    }
}

#[quorate_tests::test]
fn unusable_key_file_is_named_with_the_reason() {
    let keys = UnusableKeys::new();
    let identity = [
        "--servers",
        "127.0.0.1:1",
        "--ca-file",
        "pki/admins/admin/ca.pem",
        "--cert-file",
        "pki/admins/admin/cert.pem",
    ];
    for (name, content, reason) in keys.unusable_files() {
        let file = keys.write(name, &content);
        let arguments = [&identity[..], &["--key-file", &file, "topic", "list"]].concat();
        for ran in [
            keys.home.run(&arguments),
            keys.check("tls.key_file", &file),
            keys.check("gateway.key_file", &file),
        ] {
            assert_eq!(ran.code, 2, "{name}: {}", ran.stderr);
            let error = &ran.stderr;
            assert!(
                error.contains(&file) && error.contains(reason),
                "{name}: {error}"
            );
            keys.assert_not_shown(name, &ran);
        }
    }
}

#[quorate_tests::test]
fn key_in_place_of_any_file_is_not_shown() {
    let keys = UnusableKeys::new();
    let home = &keys.home;
    for (name, content, _) in keys.unusable_files() {
        let file = keys.write(name, &content);
        for flag in ["--ca-file", "--cert-file", "--key-file"] {
            for command in [&["topic", "list", "-vvv"][..], &["doctor"]] {
                let ran = home.run(&[command, &["--servers", "127.0.0.1:1", flag, &file]].concat());
                keys.assert_not_shown(&format!("{command:?} {flag} {name}"), &ran);
            }
        }
        for arguments in [
            &["cert", "show", &file][..],
            &[
                "cert", "issue", "client", "x", "--ca", "pki", "--csr", &file,
            ],
            &["serve", "--check", "--config", &file],
            &["serve", "--print-config", "--config", &file],
        ] {
            keys.assert_not_shown(&format!("{arguments:?}"), &home.run(arguments));
        }
        for key in [
            "tls.peer_ca_file",
            "tls.client_ca_file",
            "tls.cert_file",
            "gateway.cert_file",
            "gateway.tokens_file",
        ] {
            keys.assert_not_shown(&format!("{key} {name}"), &keys.check(key, &file));
        }
    }
}

#[quorate_tests::test]
fn unusable_ca_key_is_not_shown() {
    let keys = UnusableKeys::new();
    for (name, content, _) in keys.unusable_files() {
        keys.write("pki/client-ca.key", &content);
        let issue = ["cert", "issue", "client", "x", "--ca", "pki"];
        let ran = keys.home.run(&issue);
        assert_eq!(ran.code, 2, "{name}: {}", ran.stderr);
        assert!(
            ran.stderr.contains("client-ca.key"),
            "{name}: {}",
            ran.stderr
        );
        keys.assert_not_shown(name, &ran);
    }
}

#[quorate_tests::test]
fn text_of_a_key_in_place_of_its_path_is_not_shown() {
    let keys = UnusableKeys::new();
    let home = &keys.home;
    let key = read(&home.path(KEY));
    let [body, _] = &keys.secrets;
    let body = String::from_utf8(body.clone()).unwrap();
    for text in [key.clone(), key.replace('\n', "\\n"), body] {
        for command in [&["topic", "list"][..], &["doctor"], &["ctx", "show"]] {
            let ran = home.run(&[&["--key-file", &text][..], command].concat());
            keys.assert_not_shown(&format!("--key-file TEXT {command:?}"), &ran);
            let mut command = home.command(command);
            let ran = CommandOutput::of(command.env("QUORATE_CLIENT__KEY_FILE", &text));
            keys.assert_not_shown("QUORATE_CLIENT__KEY_FILE=TEXT", &ran);
        }
        if text.contains("BEGIN") {
            for arguments in [
                &["cert", "show", &text][..],
                &["topic", "list", "--set", &text],
            ] {
                let ran = home.run(arguments);
                assert_eq!(ran.code, 2, "{}", ran.stderr);
                keys.assert_not_shown("TEXT as an argument", &ran);
            }
        }
        let ran = keys.check("tls.key_file", &text);
        assert!(ran.stderr.contains("tls.key_file"), "{}", ran.stderr);
        keys.assert_not_shown("tls.key_file=TEXT", &ran);
    }
}

#[quorate_tests::test]
fn options_with_the_text_of_a_key_are_not_shown() {
    let keys = UnusableKeys::new();
    let key = read(&keys.home.path(KEY));
    fs::create_dir_all(keys.home.path("config/quorate")).unwrap();
    // The key in place of the CA ends each command before it connects.
    let context = format!(
        "current = 'a'\n[contexts.a.client]\nservers = '127.0.0.1:1'\n\
         ca_pem = {key:?}\ncert_pem = {key:?}\nkey_pem = {key:?}\n"
    );
    keys.write("config/quorate/contexts.toml", context.as_bytes());
    let add = "ctx add b --servers 127.0.0.1:1 --ca-file a --cert-file a --key-file a --set client.key_pem=x";
    for (line, said) in [
        ("ctx show", "client.key_pem = (not shown)"),
        ("ctx show --json", "(not shown)"),
        ("-vvv topic list", "`client.ca_pem`: it holds a private key"),
        ("doctor", "`client.ca_pem`: it holds a private key"),
        ("cert renew", "no file to renew"),
        (add, "stores the paths"),
    ] {
        let ran = keys.home.run(&line.split(' ').collect::<Vec<_>>());
        let output = format!("{}{}", ran.stdout, ran.stderr);
        assert!(output.contains(said), "{line}: {output}");
        keys.assert_not_shown(line, &ran);
    }
}

#[quorate_tests::test]
fn broken_contexts_file_is_not_quoted() {
    let keys = UnusableKeys::new();
    fs::create_dir_all(keys.home.path("config/quorate")).unwrap();
    for (name, content, _) in keys.unusable_files() {
        keys.write("config/quorate/contexts.toml", &content);
        for command in [&["topic", "list"][..], &["ctx", "list"]] {
            let ran = keys.home.run(command);
            keys.assert_not_shown(&format!("{command:?} {name}"), &ran);
        }
    }
}

#[quorate_tests::test]
fn token_in_place_of_its_hash_is_not_shown() {
    let keys = UnusableKeys::new();
    let token = "dGhpcyBpcyBhIHRva2VuIG9mIGFuIEhUVFAgY2FsbGVy";
    for line in [
        format!("{} {token}", "0".repeat(64)),
        format!("{token} client/till"),
    ] {
        let file = keys.write("tokens", line.as_bytes());
        let ran = keys.serve("--init", "gateway.tokens_file", &file);
        assert_eq!(ran.code, 2, "{}", ran.stderr);
        assert!(
            ran.stderr.contains(&format!("{file}, line 1")),
            "{}",
            ran.stderr
        );
        assert_eq!(
            revealed(&ran.stderr, token.as_bytes()),
            None,
            "{}",
            ran.stderr
        );
        assert!(!keys.home.path("data").exists(), "checked first");
    }
}

#[quorate_tests::test]
fn wrong_file_is_refused_within_a_limit_and_not_quoted() {
    let home = Home::new();
    fs::write(home.path("token"), "c2VjcmV0\n").unwrap();
    let commands = [
        "apply FILE",
        "acl apply FILE",
        "cert show FILE",
        "cert issue client a --ca pki --csr FILE",
        "backup verify copy --identity FILE",
        "serve --check --config FILE",
        "topic list --servers 127.0.0.1:1 --ca-file FILE --cert-file FILE --key-file FILE",
    ];

    for command in commands {
        let run = |file| home.run(&Vec::from_iter(command.replace("FILE", file).split(' ')));
        let endless = run("/dev/zero");
        assert!(
            endless.stderr.contains("larger than"),
            "{command}: {endless:?}"
        );

        let secret = run("token");
        assert_eq!(secret.code, 2, "{command}: {secret:?}");
        assert!(!secret.stderr.contains("c2VjcmV0"), "{command}: {secret:?}");
    }
}
