//! The broker's configuration: file, environment and flags, merged and checked once at startup.
//!
//! One table (`key`) defines all keys with their ranges and defaults. The printed configuration and
//! the example file are generated from it. This module uses no other module of the broker.

mod changed_files;
mod check;
mod env_aliases;
mod error;
mod example;
mod files;
mod gateway;
mod identity;
mod jwt;
mod key;
mod known_members;
mod load;
mod merge;
mod name_pattern;
mod nearest;
mod peers;
mod print;
mod raw;
mod reload;
mod sections;
mod source;
mod toml_file;
mod value;

pub use crate::config::changed_files::{ChangedFiles, FileChange};
pub use crate::config::check::HOSTS_MAX;
pub use crate::config::env_aliases::is_setting;
pub use crate::config::error::ConfigError;
pub use crate::config::example::example_toml;
pub(crate) use crate::config::files::{CrlFile, read_cas};
pub use crate::config::files::{FileError, TlsMaterial};
pub use crate::config::gateway::{GatewayConfig, TunnelConfig};
pub(crate) use crate::config::identity::{IdentityRule, NameMapping, NameSource};
pub(crate) use crate::config::known_members::KnownMembers;
pub use crate::config::load::Config;
pub use crate::config::peers::PeerSeed;
pub use crate::config::reload::{ConfigSource, ReloadReport};
pub use crate::config::sections::{
    AuditConfig, LimitsConfig, ListenersConfig, LogFormat, LogLevel, LoggingConfig, MetricsConfig,
    NodeConfig, RaftConfig, StorageConfig, TlsFiles,
};
pub use crate::config::source::SettingSource;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::time::Duration;

    use quorate_protocol::{BrokerId, ByteSize};

    use super::*;

    const REQUIRED: [(&str, &str); 8] = [
        ("node.id", "3"),
        ("node.cluster", "prod"),
        ("tls.peer_ca_file", "/c/ca.pem"),
        ("tls.client_ca_file", "/c/client-ca.pem"),
        ("tls.cert_file", "/c/cert.pem"),
        ("tls.key_file", "/c/key.pem"),
        ("listeners.client", "127.0.0.1:0"),
        ("listeners.peer", "127.0.0.1:0"),
    ];

    fn pairs(entries: &[(&str, &str)]) -> Vec<(String, String)> {
        let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        entries.iter().map(pair).collect()
    }

    fn with(flags: &[(&str, &str)]) -> Result<Config, Vec<ConfigError>> {
        let flags = [pairs(&REQUIRED), pairs(flags)].concat();
        Config::load(None, [], &flags)
    }

    fn errors_of(flags: &[(&str, &str)]) -> Vec<String> {
        let errors = with(flags).unwrap_err();
        errors.iter().map(ToString::to_string).collect()
    }

    fn load_text(text: &str) -> Result<Config, Vec<ConfigError>> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("quorate.toml");
        fs::write(&path, text).unwrap();
        Config::load(Some(&path), [], &pairs(&REQUIRED))
    }

    #[test]
    fn defaults_are_the_documented_ones() {
        let config = with(&[]).unwrap();
        assert_eq!(config.node.id, BrokerId::new(3));
        assert_eq!(config.node.name, "broker-3");
        assert_eq!(config.node.data_dir, Path::new("/var/lib/quorate"));
        assert_eq!(config.storage.segment_bytes, ByteSize::new(256 << 20));
        assert_eq!(config.raft.tick, Duration::from_millis(50));
        assert_eq!(config.raft.election_max, Duration::from_secs(1));
        assert_eq!(config.limits.connections_max, 20_000);
        assert_eq!(config.limits.session_age_max, Duration::from_secs(86_400));
        assert_eq!(config.limits.streams_per_connection_max, 33);
        assert_eq!(config.limits.auto_create_partitions, None);
        assert_eq!(config.logging.level, LogLevel::Info);
        assert_eq!(config.logging.format, LogFormat::Auto);
    }

    #[test]
    fn stronger_source_overrides_and_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("quorate.toml");
        fs::write(
            &path,
            "[raft]\ntick_ms = 10\nheartbeat_ms = 40\n\nelection_ms_min = \"600ms\"\n",
        )
        .unwrap();
        let variables = pairs(&[
            ("QUORATE_RAFT__HEARTBEAT_MS", "80"),
            ("QUORATE_RAFT__ELECTION_MS_MIN", "700"),
            ("QUORATE_CONTEXT", "dev"),
            ("QUORATE_CLIENT__SERVERS", "a:1"),
            ("PATH", "/bin"),
        ]);
        let flags = [pairs(&REQUIRED), pairs(&[("raft.election_ms_min", "0.8s")])].concat();
        assert!(Config::load(Some(&path), variables.clone(), &flags).is_err());
        let flags = [
            pairs(&REQUIRED),
            pairs(&[("raft.election_ms_min", "800ms")]),
        ]
        .concat();
        let config = Config::load(Some(&path), variables, &flags).unwrap();
        assert_eq!(config.raft.tick, Duration::from_millis(10));
        assert_eq!(config.raft.heartbeat, Duration::from_millis(80));
        assert_eq!(config.raft.election_min, Duration::from_millis(800));
        let source = |key| config.source(key).unwrap().to_string();
        assert_eq!(source("raft.tick_ms"), format!("file {}:2", path.display()));
        assert_eq!(
            source("raft.heartbeat_ms"),
            "env QUORATE_RAFT__HEARTBEAT_MS"
        );
        assert_eq!(source("raft.election_ms_min"), "flag");
        assert_eq!(source("raft.election_ms_max"), "default");
    }

    #[test]
    fn unknown_key_is_reported_with_its_line_and_a_suggestion() {
        let errors =
            load_text("[raft]\n\n# a comment\ntick_mss = 5\n[rafts]\nx = 1\n").unwrap_err();
        assert_eq!(errors.len(), 2, "{errors:?}");
        let text = errors[0].to_string();
        assert!(
            text.starts_with("unknown key `raft.tick_mss` (file /"),
            "{text}"
        );
        assert!(text.ends_with("quorate.toml:4)"), "{text}");
        let help = errors[0].help().unwrap();
        assert_eq!(help, "did you mean `raft.tick_ms`?");
        let variables = pairs(&[("QUORATE_RAFT__TICKS", "5")]);
        let errors = Config::load(None, variables, &pairs(&REQUIRED)).unwrap_err();
        let text = errors[0].to_string();
        assert_eq!(text, "unknown key `raft.ticks` (env QUORATE_RAFT__TICKS)");
    }

    #[test]
    fn maximum_of_each_key_fits_its_type() {
        let mut loaded = 0;
        for key in &key::KEYS {
            let key::Form::Number { unit, max, .. } = key.form else {
                continue;
            };
            let (path, max) = (key.path(), example::unquoted(unit, max));
            let gateway = [
                ("gateway.listen", "127.0.0.1:0"),
                ("gateway.tunnel", "true"),
            ];
            match with(&[gateway.as_slice(), &[(&path, &max)]].concat()) {
                Ok(_) => loaded += 1,
                Err(errors) => {
                    let text = errors[0].to_string();
                    assert!(!text.contains("it ranges"), "{text}");
                }
            }
        }
        assert!(loaded > 30, "{loaded}");
    }

    #[test]
    fn value_out_of_range_is_reported_with_the_range() {
        assert_eq!(
            errors_of(&[("raft.tick_ms", "2s")]),
            ["`raft.tick_ms` cannot be \"2s\" (flag): it ranges from 5 to 1000"]
        );
        assert_eq!(
            errors_of(&[("limits.batch_bytes_max", "16MiB")]),
            [
                "`limits.batch_bytes_max` cannot be \"16MiB\" (flag): it ranges from \"4KiB\" to \"8MiB\""
            ]
        );
        for (threads, errors) in [("0", 1), ("64", 0), ("65", 1), ("auto", 0), ("all", 1)] {
            let given = [REQUIRED.as_slice(), &[("node.threads", threads)]].concat();
            let loaded = Config::load(None, [], &pairs(&given));
            assert_eq!(loaded.is_err(), errors > 0, "{threads}");
            assert!(loaded.iter().all(|config| config.node.threads > 0));
        }
        assert_eq!(errors_of(&[("node.id", "0")]).len(), 1);
        assert_eq!(errors_of(&[("node.id", "65536")]).len(), 1);
    }

    #[test]
    fn value_of_the_wrong_form_is_reported_with_the_right_one() {
        for (key, value) in [
            ("raft.tick_ms", "soon"),
            ("node.cluster", "Prod"),
            ("node.cluster", "../prod"),
            ("node.cluster", ""),
            ("node.data_dir", ""),
            ("listeners.client", "localhost"),
            ("listeners.client", "localhost:4747"),
            ("listeners.advertise_client", "broker"),
            ("listeners.advertise_client", "broker:0"),
            ("listeners.advertise_client", "bro ker:1"),
            ("logging.level", "loud"),
        ] {
            let found = errors_of(&[(key, value)]);
            assert_eq!(found.len(), 1, "{found:?}");
            let expected = format!("`{key}` cannot be \"{value}\" (flag): it takes ");
            assert!(found[0].starts_with(&expected), "{found:?}");
        }
        for text in ["-1", "1.5", "true", "[1]", "1979-05-27", "{ a = 1 }"] {
            let errors = load_text(&format!("[raft]\ntick_ms = {text}\n")).unwrap_err();
            assert!(
                matches!(errors[..], [ConfigError::WrongForm { .. }]),
                "{errors:?}"
            );
        }
    }

    #[test]
    fn conflicting_keys_are_refused() {
        for (flags, culprit) in [
            (&[("raft.heartbeat_ms", "120")][..], "raft.heartbeat_ms"),
            (&[("raft.election_ms_min", "299")], "raft.election_ms_min"),
            (&[("raft.election_ms_max", "599")], "raft.election_ms_max"),
            (
                &[("limits.batch_bytes_max", "64KiB")],
                "limits.batch_bytes_max",
            ),
            (
                &[("storage.disk_stop_percent", "20")],
                "storage.disk_stop_percent",
            ),
            (&[("listeners.client", "0.0.0.0:4747")], "listeners.client"),
            (&[("listeners.peer", "[::]:4748")], "listeners.peer"),
        ] {
            let errors = with(flags).unwrap_err();
            assert!(
                matches!(&errors[..], [ConfigError::Conflict { key, .. }] if key == culprit),
                "{errors:?}"
            );
        }
        let wildcard = [
            ("listeners.client", "0.0.0.0:4747"),
            ("listeners.advertise_client", "b1.example.org:4747"),
        ];
        assert!(with(&wildcard).is_ok());
    }

    #[test]
    fn all_problems_are_reported_at_once() {
        let errors = Config::load(None, [], &pairs(&[("node.id", "x"), ("a.b", "1")])).unwrap_err();
        let missing = |error: &&ConfigError| matches!(error, ConfigError::Missing { .. });
        assert_eq!(errors.iter().filter(missing).count(), 5, "{errors:?}");
        assert_eq!(errors.len(), 7, "{errors:?}");
        let cluster = errors
            .iter()
            .find(|error| error.to_string().contains("node.cluster"));
        let help = cluster.and_then(ConfigError::help).unwrap();
        assert!(help.contains("QUORATE_NODE__CLUSTER"), "{help}");
    }

    #[test]
    fn alias_variables_override_defaults_but_not_a_file() {
        let variables = pairs(&[
            ("PORT", "8080"),
            ("MAX_TOPICS", "100"),
            ("MAX_SUBSCRIBERS_PER_TOPIC", "50"),
            ("TOPIC_HISTORY_SIZE", "1000"),
            ("SUBSCRIBER_QUEUE_SIZE", "64"),
        ]);
        let config = Config::load(None, variables.clone(), &pairs(&REQUIRED)).unwrap();
        let gateway = config.gateway.as_ref().unwrap();
        assert_eq!(gateway.listen.to_string(), "0.0.0.0:8080");
        assert_eq!(gateway.subscribers_per_topic_max, Some(50));
        assert_eq!(gateway.subscriber_queue_messages_max, 64);
        assert!(gateway.topics_in_memory);
        assert_eq!(config.limits.topics_max, 100);
        assert_eq!(config.limits.memory_topic_records_max, Some(1000));
        let source = config.source("gateway.listen").unwrap();
        assert_eq!(source.to_string(), "env PORT");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("quorate.toml");
        fs::write(&path, "[gateway]\nlisten = '127.0.0.1:4750'\n").unwrap();
        let config = Config::load(Some(&path), variables, &pairs(&REQUIRED)).unwrap();
        let listen = config.gateway.unwrap().listen;
        assert_eq!(listen.to_string(), "127.0.0.1:4750");
        let errors = Config::load(None, pairs(&[("PORT", "http")]), &pairs(&REQUIRED));
        let text = errors.unwrap_err()[0].to_string();
        assert!(text.contains("(env PORT)"), "{text}");
    }

    #[test]
    fn overridden_alias_variable_is_not_checked() {
        let flags = [&REQUIRED[..], &[("gateway.listen", "127.0.0.1:0")]].concat();
        for port in ["", "3000/tcp"] {
            Config::load(None, pairs(&[("PORT", port)]), &pairs(&flags)).unwrap();
        }
    }

    #[test]
    fn empty_alias_variable_is_named_in_the_error() {
        let variables = pairs(&[("PORT", " "), ("MAX_TOPICS", "")]);
        let errors = Config::load(None, variables, &pairs(&REQUIRED)).unwrap_err();
        let texts: Vec<_> = errors.iter().map(ToString::to_string).collect();
        let expected = ["PORT", "MAX_TOPICS"];
        assert_eq!(
            texts,
            expected.map(|name| format!("the environment variable {name} is empty"))
        );
    }

    #[test]
    fn cors_origins_are_an_array_or_separated_by_commas() {
        let listen = ("gateway.listen", "127.0.0.1:0");
        let origins = |config: Config| config.gateway.unwrap().cors_origins;
        let two = "https://a.example.org, http://localhost:8000";
        let config = with(&[listen, ("gateway.cors_origins", two)]).unwrap();
        let expected = ["https://a.example.org", "http://localhost:8000"];
        assert_eq!(origins(config), expected);
        let listed = format!("[gateway]\nlisten = '127.0.0.1:0'\ncors_origins = {expected:?}\n");
        assert_eq!(origins(load_text(&listed).unwrap()), expected);
        for wrong in [
            "a.example.org",
            "https://a.example.org/",
            "*",
            "null",
            "https://",
        ] {
            assert!(with(&[("gateway.cors_origins", wrong)]).is_err(), "{wrong}");
        }
        let other = load_text("[node]\nname = ['a']\n").unwrap_err();
        assert!(
            other[0].to_string().contains("cannot be an array"),
            "{other:?}"
        );
    }

    #[test]
    fn extra_hosts_are_at_most_32_names_or_addresses() {
        let listed = load_text("[tls]\nextra_hosts = ['a.example.org', '::1']\n").unwrap();
        assert_eq!(listed.extra_hosts, ["a.example.org", "::1"]);
        let hosts = |count| vec!["a"; count].join(", ");
        assert!(with(&[("tls.extra_hosts", &hosts(32))]).is_ok());
        for wrong in ["", "a:4747", "a,", "a.", "*.a", &hosts(33)] {
            assert!(with(&[("tls.extra_hosts", wrong)]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn invalid_toml_is_reported_with_the_line() {
        let errors = load_text("[node]\nid = 1\nname = = 2\n").unwrap_err();
        assert!(
            errors[0].to_string().contains("quorate.toml:3: "),
            "{errors:?}"
        );
        let absent = Config::load(Some(Path::new("/nowhere/q.toml")), [], &pairs(&REQUIRED));
        let text = absent.unwrap_err()[0].to_string();
        assert!(text.starts_with("cannot read /nowhere/q.toml: "), "{text}");
    }

    #[test]
    fn printed_configuration_loads_with_the_same_values() {
        let config = with(&[
            ("raft.tick_ms", "20ms"),
            ("limits.session_age_h_max", "90m"),
        ])
        .unwrap();
        let text = config.print();
        assert!(text.contains("[raft]\ntick_ms = 20 # flag\n"), "{text}");
        assert!(text.contains("election_ms_min = 500 # default\n"), "{text}");
        assert!(
            text.contains("session_age_h_max = \"90m\" # flag\n"),
            "{text}"
        );
        let again = load_text(&text).unwrap();
        assert_eq!(again.limits, config.limits);
        assert_eq!(again.node, config.node);
        assert_eq!(again.storage, config.storage);
        assert_eq!(again.raft, config.raft);
    }

    #[test]
    fn address_is_printed_without_its_token() {
        let address = "http://collector:4318/v1?token=secret";
        let config = with(&[("metrics.otlp_endpoint", address)]).unwrap();
        assert_eq!(config.metrics.otlp_endpoint.as_deref(), Some(address));
        for text in [config.print(), config.print_json()] {
            assert!(text.contains("http://collector:4318/v1"), "{text}");
            assert!(!text.contains("secret"), "{text}");
        }
    }

    const THREE: &str = "[[peers]]\nid = 3\nname = 'broker-3'\naddr = 'c:4748'\n\
         [[peers]]\nid = 1\nname = 'one'\naddr = 'a:4748'\n\
         [[peers]]\nid = 2\nname = 'two'\naddr = '[::1]:4748'\n";

    #[test]
    fn peers_keep_the_order_of_the_file() {
        let config = load_text(THREE).unwrap();
        let ids: Vec<_> = config.peers.iter().map(|peer| peer.id.get()).collect();
        assert_eq!(ids, [3, 1, 2]);
        assert_eq!(config.peers[2].name, "two");
        assert_eq!(config.peers[2].address, "[::1]:4748");
        let again = load_text(&config.print()).unwrap();
        assert_eq!(again.peers, config.peers);
        let json = config.print_json();
        assert!(
            json.contains(
                "\"peers\":{\"value\":[{\"id\":3,\"name\":\"broker-3\",\"addr\":\"c:4748\"},"
            ),
            "{json}"
        );
        assert!(with(&[]).unwrap().peers.is_empty());
    }

    #[test]
    fn invalid_peers_are_reported_with_their_line() {
        for (text, problems) in [
            (
                "[peers]\nid = 1\n",
                &["write [[peers]] with two brackets"][..],
            ),
            ("peers = [1]\n", &["write each broker as a table"]),
            (
                "[[peers]]\nid = 1\n",
                &["`name` is not set", "`addr` is not set"],
            ),
            (
                "[[peers]]\nid = 0\nname = 'One'\naddr = 'a'\n",
                &[
                    "`peers.addr` cannot be",
                    "`peers.id` cannot be 0",
                    "`peers.name` cannot be",
                ],
            ),
            (
                "[[peers]]\nid = 1\nname = 'one'\naddr = 'a:1'\nadr = 'x'\n",
                &["`adr` is not one of its keys"],
            ),
            (
                "[[peers]]\nid = 1\nname = 'one'\naddr = 'a:1'\n\
                 [[peers]]\nid = 1\nname = 'one'\naddr = 'a:1'\n",
                &["have the id 1", "have the name one", "have the addr a:1"],
            ),
            (
                "[[peers]]\nid = 3\nname = 'drei'\naddr = 'a:1'\n",
                &["broker 3 is `drei` here, but its node.name is `broker-3`"],
            ),
            (
                "[[peers]]\nid = 4\nname = 'broker-3'\naddr = 'a:1'\n",
                &["`broker-3` is broker 4 here, but its node.id is 3"],
            ),
        ] {
            let errors = load_text(text).unwrap_err();
            assert_eq!(errors.len(), problems.len(), "{errors:?}");
            for (error, problem) in errors.iter().zip(problems) {
                let text = error.to_string();
                assert!(text.contains(problem), "{text}");
                assert!(text.contains("quorate.toml:"), "{text}");
            }
        }
        let many = |count: u32| {
            let one = |id: u32| format!("[[peers]]\nid = {id}\nname = 'n{id}'\naddr = 'h:{id}'\n");
            (100..100 + count).map(one).collect::<String>()
        };
        assert_eq!(load_text(&many(64)).unwrap().peers.len(), 64);
        let errors = load_text(&many(65)).unwrap_err();
        assert!(errors[0].to_string().contains("at most 64"), "{errors:?}");
    }

    #[test]
    fn authority_needs_a_rule_for_the_names_that_it_issues() {
        let text = "[authority]\ndir = '/ca'\n\
            [[identity]]\nfrom = 'cn'\nmatch = 'a'\nprincipal = 'client/a'\n";
        let errors = load_text(text).unwrap_err();
        assert!(
            errors[0].to_string().contains("from = \"quorate\""),
            "{errors:?}"
        );
        let own = "[[identity]]\nfrom = 'quorate'\nca_file = '/ca.pem'\n";
        let config = load_text(&format!("{text}{own}")).unwrap();
        assert_eq!(load_text(&config.print()).unwrap().identity.len(), 2);
    }

    #[test]
    fn json_has_value_and_source_of_each_key() {
        let json = with(&[]).unwrap().print_json();
        assert!(
            json.starts_with("{\"node.id\":{\"value\":3,\"source\":\"flag\"},"),
            "{json}"
        );
        let entry = "\"storage.segment_bytes\":{\"value\":\"256MiB\",\"source\":\"default\"}";
        assert!(json.contains(entry), "{json}");
        assert!(json.ends_with("}}"), "{json}");
    }

    #[test]
    fn example_config_is_fresh() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/quorate.toml");
        if std::env::var_os("QUORATE_GENERATE").is_some() {
            fs::write(&path, example_toml()).unwrap();
        }
        let committed = fs::read_to_string(&path).unwrap();
        assert!(
            committed == example_toml(),
            "docs/reference/quorate.toml is stale: run cargo xtask generate config"
        );
    }

    #[test]
    fn example_loads_with_and_without_commented_lines() {
        let example = example_toml();
        let advertised = pairs(&[
            ("listeners.advertise_client", "b:1"),
            ("listeners.advertise_peer", "b:2"),
        ]);
        for text in [
            example.clone(),
            example.replace("\n#", "\n").replace("\n ", "\n# "),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("quorate.toml");
            fs::write(&path, text).unwrap();
            let config = Config::load(Some(&path), [], &advertised).unwrap();
            assert_eq!(config.node.cluster, "example");
        }
    }
}
