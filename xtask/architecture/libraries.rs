//! Foreign libraries are named in their homes only, unsafe code in its own.

use crate::source;

/// (what may be named, where: path prefixes)
const HOMES: [(&[&str], &[&str]); 21] = [
    (&["opentelemetry"], &["sdk/src/telemetry/", "examples/"]),
    (
        &["prometheus_client"],
        &["broker/src/metrics/", "cli/src/process/copy_metrics.rs"],
    ),
    (&["raft", "protobuf", "slog"], &["broker/src/replication/"]),
    (
        &[
            "quinn",
            "quinn_proto",
            "quinn_udp",
            "rustls",
            "webpki",
            "aws_lc_rs",
        ],
        &[
            "internal/net/src/",
            "broker/src/transport/",
            "broker/src/environment/mod.rs",
            "sdk/src/connection/",
            "gateway/src/listener/",
            "gateway/src/access/",
            "gateway/src/live/message_id.rs",
            "gateway/src/live/upgrade.rs",
            "bench/src/skeleton/",
            "bench/src/driver/rabbitmq",
            "copy/src/format/mod.rs",
            "copy/src/store/cipher.rs",
            "copy/src/store/keys.rs",
            "cli/src/local/relay.rs",
            "cli/src/server/audit_log/",
            "cli/src/tools/torture/http/gateways.rs",
        ],
    ),
    (&["axum"], &["gateway/src/"]),
    (
        &["hyper", "hyper_util"],
        &[
            "gateway/src/",
            "cli/src/process/copy_metrics.rs",
            "cli/src/server/otlp.rs",
            "cli/src/tools/torture/http/",
        ],
    ),
    (
        &["tokio_rustls"],
        &[
            "gateway/src/",
            "sdk/src/connection/tunnel/",
            "cli/src/tools/torture/http/gateways.rs",
            "bench/src/driver/rabbitmq",
        ],
    ),
    (&["amqprs"], &["bench/src/driver/rabbitmq_queue.rs"]),
    (
        &["postcard"],
        &[
            "protocol/src/",
            "broker/src/metadata/state/command",
            "broker/src/partition/checkpoint",
        ],
    ),
    (
        &["std::fs", "rustix::fs"],
        &[
            "storage/src/file/",
            "broker/src/lifecycle/dry_storage.rs",
            "cli/src/",
            "certs/src/",
            "internal/pem/src/file.rs",
            "internal/pem/src/platform.rs",
            "internal/pem/src/replacement.rs",
            "broker/src/platform/",
            "sdk/src/runtime/platform.rs",
            "broker/src/config/",
            "broker/src/environment/memory_limit.rs",
            "broker/src/transport/",
            "sdk/src/connection/",
            "sdk/src/config/",
            "sdk/src/contexts/",
            "sdk/src/spool/directory.rs",
            "ffi/src/fork.rs",
            "ffi/src/standard_error.rs",
            "copy/src/store/",
            "bench/src/",
            "gateway/src/access/",
            "sdk/testing/src/",
        ],
    ),
    (
        &["Instant::now", "SystemTime::now"],
        &[
            "broker/src/clock/",
            // A slice belongs to a thread, not to a broker, and reads the clock of its runtime.
            "broker/src/metrics/time_slice.rs",
            "internal/net/src/waits.rs",
            "sdk/src/runtime/clock.rs",
            // The end of a process takes real time.
            "sdk/src/runtime/exit.rs",
            "sdk/src/runtime/log_relay/queue.rs",
            "ffi/src/log_limit.rs",
            "gateway/src/clock.rs",
            "copy/src/clock.rs",
            "bench/src/",
            "cli/src/",
            "certs/src/",
        ],
    ),
    (&["x509_parser"], &["broker/src/auth/", "certs/src/"]),
    (
        &["object_store"],
        &[
            "copy/src/store/bucket.rs",
            "copy/src/store/credentials.rs",
            "copy/src/store/profile.rs",
        ],
    ),
    (&["rcgen"], &["certs/src/"]),
    (
        &["lz4_flex", "zstd"],
        &[
            "protocol/src/batch/compression.rs",
            "bench/src/driver/rabbitmq_codec.rs",
            "bench/src/payload/mod.rs",
        ],
    ),
    (
        &["toml"],
        &[
            "broker/src/config/",
            "sdk/src/contexts/",
            "cli/src/",
            "sdk/testing/src/",
        ],
    ),
    (&["libc"], &["ffi/src/fork.rs", "ffi/src/threads.rs"]),
    (
        &["clap", "clap_complete", "indicatif", "comfy_table"],
        &["cli/src/"],
    ),
    (&["hdrhistogram"], &["bench/src/"]),
    (
        &["thread::spawn", "thread::Builder", "spawn_blocking"],
        &[
            "storage/src/file/",
            "ffi/src/threads.rs",
            "copy/src/task.rs",
            "sdk/src/runtime/threads.rs",
            "sdk/src/runtime/log_relay/queue.rs",
            "sdk/src/spool/directory.rs",
            "cli/src/server/gateway/",
            "cli/src/server/thread_limit.rs",
            "cli/src/local/relay.rs",
            "cli/src/logging/mod.rs",
            "cli/src/process/platform.rs",
            "cli/src/server/audit_log/",
            // The check before a restart reads the data directory, whose disk may hang.
            "cli/src/server/serve.rs",
            "bench/src/skeleton/journal.rs",
            "sdk/testing/src/",
        ],
    ),
    (
        &["println!", "eprintln!", "io::stdout", "io::stderr"],
        &[
            "cli/src/output/mod.rs",
            "cli/src/logging/mod.rs",
            "ffi/src/log.rs",
            "ffi/src/standard_error.rs",
            // Nothing else can tell a program without a log of what its exit loses.
            "sdk/src/runtime/exit.rs",
        ],
    ),
];

fn breaches(path: &str, code: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (names, homes) in HOMES {
        if homes.iter().any(|home| path.starts_with(home)) {
            continue;
        }
        for name in names {
            if names_it(code, name) {
                found.push(format!("{path}: `{name}` belongs to {}", homes.join(", ")));
            }
        }
    }
    found
}

/// Whether the code names a crate (`name::`, `use name;`) or contains a path.
fn names_it(code: &str, name: &str) -> bool {
    let is_path = name.contains("::") || name.ends_with('!');
    code.match_indices(name).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        let after = &code[at + name.len()..];
        let starts = !before.is_some_and(|c| {
            c.is_alphanumeric() || c == '_' || (!is_path && (c == ':' || c == '.'))
        });
        let ends = is_path && !after.starts_with(|c: char| c.is_alphanumeric() || c == '_');
        let used = code[..at].trim_end().ends_with("use") && after.starts_with([';', ' ']);
        starts && (ends || after.starts_with("::") || used)
    })
}

#[test]
fn libraries_stay_in_their_homes() {
    let found: Vec<_> = source::CRATES
        .iter()
        .flat_map(|directory| source::files(&format!("{directory}/src")))
        .flat_map(|file| breaches(&file.path, &file.with_whole_paths()))
        .collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn a_library_away_from_home_is_found() {
    for code in [
        "use quinn;",
        "use quinn::Endpoint;",
        "let e = quinn::Endpoint::x();",
        "use quinn_proto as q;",
    ] {
        assert_eq!(
            breaches("broker/src/session/mod.rs", code).len(),
            1,
            "{code}"
        );
    }
    assert_eq!(
        breaches("broker/src/session/mod.rs", "let t = Instant::now();").len(),
        1
    );
    assert_eq!(
        breaches("sdk/src/producer/mod.rs", "println!(\"\")").len(),
        1
    );
    assert!(breaches("broker/src/transport/mod.rs", "use quinn::Endpoint;").is_empty());
    assert!(breaches("broker/src/session/mod.rs", "use crate::config::toml_like;").is_empty());
}

#[test]
fn unsafe_code_is_forbidden_in_every_crate_that_needs_none() {
    for directory in source::CRATES
        .iter()
        .filter(|directory| **directory != "ffi")
    {
        for root in ["src/lib.rs", "src/main.rs"] {
            let path = source::workspace().join(directory).join(root);
            if let Ok(text) = std::fs::read_to_string(&path) {
                assert!(
                    text.contains("#![forbid(unsafe_code)]"),
                    "{directory}/{root}"
                );
            }
        }
    }
}
