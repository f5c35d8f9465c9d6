//! `quorate manifests kubernetes`: prints the manifests of a cluster.

mod certificates;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_broker::config::Config;

use crate::commands::manifests::certificates::CertificateParts;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::server::audit_log::AuditFile;
use crate::server::config;

const TEMPLATE: &str = include_str!("kubernetes.yaml");
/// How much longer than `limits.shutdown_ms_max` the kubelet waits before it kills a broker.
const GRACE_MARGIN: Duration = Duration::from_secs(35);
/// The names of a pod and of its revision are the name of the cluster and a suffix, and must fit
/// into a label.
const NAME_CHARACTERS_MAX: usize = 50;
/// The limit of Kubernetes.
const NAMESPACE_CHARACTERS_MAX: usize = 63;
/// Settings that differ between pods, or that ports and volumes of the manifests depend on.
const RESERVED: [&str; 9] = [
    "node.id",
    "node.name",
    "node.cluster",
    "node.data_dir",
    "node.state_dir",
    "listeners.",
    "tls.",
    "authority.",
    "gateway.listen",
];
/// The variable of a pod for `--zones`.
const ZONE_VARIABLE: &str = r#"            # Kubernetes 1.35 and later copy this label from the node. Without it, the broker has no zone.
            - name: QUORATE_NODE__ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
"#;
/// The most brokers that the cluster metadata allows.
const BROKERS_MAX: u16 = 64;

/// The subcommands of `manifests`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Print the manifests of a cluster for `kubectl apply -f -`; `--set` adds settings of the
    /// brokers
    Kubernetes(Arguments),
}

/// Arguments of `manifests kubernetes`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the cluster and of its objects
    #[arg(long, value_name = "NAME", value_parser = name)]
    name: String,
    /// Namespace of the objects
    #[arg(long, value_name = "NAME", value_parser = namespace, default_value = "default")]
    namespace: String,
    /// Number of brokers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(BROKERS_MAX)), default_value = "3")]
    brokers: u16,
    /// Size of each broker's volume, such as 100Gi
    #[arg(long, value_name = "SIZE", value_parser = quantity)]
    storage: String,
    /// Container image, as named in your registry
    #[arg(long, value_name = "IMAGE", value_parser = image, default_value = concat!("quorate:", env!("CARGO_PKG_VERSION")))]
    image: String,
    /// Start without access rules, so that clients are denied whatever an administrator has not
    /// allowed [default: every client may do everything]
    #[arg(long)]
    closed: bool,
    /// Require an even spread of the pods over the zones, and give each broker the zone in its
    /// pod's label topology.kubernetes.io/zone
    #[arg(long)]
    zones: bool,
    /// Mount certificates of your own CA, and no key of a CA: the Secret NAME has peer-ca.pem and
    /// client-ca.pem, and NAME-1, NAME-2 and so on have each broker's tls.crt and tls.key
    #[arg(long, value_name = "NAME", value_parser = namespace)]
    tls_secret: Option<String>,
}

impl Arguments {
    fn certificates(&self) -> CertificateParts {
        CertificateParts::new(self.tls_secret.as_deref(), self.brokers)
    }
}

/// Runs a subcommand of `manifests`.
pub(crate) fn run(command: &Command, invocation: &Invocation) -> Result<Exit, Failure> {
    let Command::Kubernetes(arguments) = command;
    let settings = settings(arguments, &invocation.overrides)?;
    let config = check(&settings, invocation)?;
    let grace = config.limits.shutdown_max + GRACE_MARGIN;
    let manifests = kubernetes(arguments, &settings, grace);
    invocation.output.line(manifests.trim_end())?;
    Ok(Exit::Done)
}

/// The settings in the ConfigMap, by `section.key`.
type Settings = BTreeMap<String, String>;

fn settings(arguments: &Arguments, overrides: &[(String, String)]) -> Result<Settings, Failure> {
    let own = [
        ("node.cluster", arguments.name.as_str()),
        ("node.data_dir", "/var/lib/quorate/data"),
        ("gateway.listen", "0.0.0.0:4750"),
    ];
    let closed = arguments
        .closed
        .then_some(("node.initial_access", "closed"));
    let own: Settings = own
        .into_iter()
        .chain(arguments.certificates().settings.iter().copied())
        .chain(closed)
        .map(|(key, value)| (key.into(), value.into()))
        .collect();
    for (key, value) in overrides {
        let is_zone = arguments.zones && key == "node.zone";
        let is_mounted = arguments.tls_secret.is_some() && key == "tls.crl_file";
        let is_reserved = !is_mounted && RESERVED.iter().any(|start| key.starts_with(start));
        if is_zone || own.contains_key(key) || is_reserved {
            let message = format!("--set cannot change `{key}`: the manifests set it");
            return Err(Failure::usage(message).with_help(
                "leave it out, or edit the printed manifests with all that depends on it",
            ));
        }
        if key == "logging.audit_file" {
            AuditFile::check_name(value.as_ref()).map_err(|error| {
                Failure::file("write to `logging.audit_file`", value.as_ref(), &error)
            })?;
        }
        // YAML treats some of these as line breaks, and rejects the others.
        if value.contains(|c: char| c.is_control() || (c.is_whitespace() && c != ' ')) {
            let message = format!("the value of `{key}` has a line break or a control character");
            return Err(Failure::usage(message).with_help("remove it from --set"));
        }
    }
    Ok(own.into_iter().chain(overrides.iter().cloned()).collect())
}

/// Checks the settings as the broker in a pod does. Prints every problem before it returns an
/// error.
fn check(settings: &Settings, invocation: &Invocation) -> Result<Config, Failure> {
    let of_pod = [
        ("node.id", "1"),
        ("listeners.advertise_client", "pod:4747"),
        ("listeners.advertise_peer", "pod:4748"),
        ("tls.cert_file", "cert.pem"),
        ("tls.key_file", "key.pem"),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let all: Settings = of_pod.into_iter().chain(settings.clone()).collect();
    let flags = Vec::from_iter(all);
    Config::load(None, [], &flags).map_err(|errors| {
        for error in &errors {
            invocation.output.failure(&config::config_failure(error));
        }
        Failure::silent(Exit::Usage)
    })
}

/// The configuration file of the brokers, indented for the ConfigMap.
fn configuration(arguments: &Arguments, settings: &Settings) -> String {
    let mut sections = BTreeMap::new();
    for (path, value) in settings {
        let (section, key) = path.split_once('.').unwrap_or_default();
        let text = sections
            .entry(section)
            .or_insert_with(|| format!("    [{section}]"));
        text.push_str(&format!(
            "\n    {key} = {}",
            toml::Value::from(value.as_str())
        ));
    }
    let Arguments {
        name, namespace, ..
    } = arguments;
    let peers = (1..=arguments.brokers).map(|id| {
        format!(
            "    [[peers]]\n    id = {id}\n    name = \"{name}-{id}\"\n    addr = \"{name}-{id}.{name}.{namespace}.svc:4748\""
        )
    });
    let tables: Vec<_> = sections.into_values().chain(peers).collect();
    tables.join("\n\n")
}

fn kubernetes(arguments: &Arguments, settings: &Settings, grace: Duration) -> String {
    let (unsatisfiable, zone_variable) = match arguments.zones {
        true => ("DoNotSchedule", ZONE_VARIABLE),
        false => ("ScheduleAnyway", ""),
    };
    let certificates = arguments.certificates();
    // The last two values may themselves contain placeholders, so they are substituted last.
    let values = [
        ("@INTRODUCTION@\n", certificates.introduction.as_str()),
        ("@CERTIFICATE_VARIABLES@\n", certificates.variables),
        ("@CERTIFICATE_SOURCES@\n", &certificates.sources),
        ("@NAME@", &arguments.name),
        ("@NAMESPACE@", &arguments.namespace),
        ("@BROKERS@", &arguments.brokers.to_string()),
        ("@STORAGE@", &arguments.storage),
        ("@GRACE_SECONDS@", &grace.as_secs().to_string()),
        ("@UNSATISFIABLE@", unsatisfiable),
        ("@ZONE_VARIABLE@\n", zone_variable),
        ("@IMAGE@", &arguments.image),
        ("@CONFIGURATION@", &configuration(arguments, settings)),
    ];
    let fill = |text: String, (mark, value): (&str, &str)| text.replace(mark, value);
    values.into_iter().fold(TEMPLATE.to_owned(), fill)
}

/// Whether the text is a DNS label.
fn is_label(text: &str, characters_max: usize) -> bool {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=characters_max).contains(&text.len())
        && text.bytes().all(allowed)
        && text.trim_matches('-') == text
}

/// The name of a Service begins with a letter.
fn name(text: &str) -> Result<String, String> {
    let letter_first = text.starts_with(|first: char| first.is_ascii_lowercase());
    match letter_first && is_label(text, NAME_CHARACTERS_MAX) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "use at most {NAME_CHARACTERS_MAX} of a-z, 0-9 and -, with a letter first and no - last"
        )),
    }
}

fn namespace(text: &str) -> Result<String, String> {
    match is_label(text, NAMESPACE_CHARACTERS_MAX) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "use at most {NAMESPACE_CHARACTERS_MAX} of a-z, 0-9 and -, with no - first or last"
        )),
    }
}

fn quantity(text: &str) -> Result<String, String> {
    let units = ["Mi", "Gi", "Ti", "M", "G", "T"];
    let number = units.iter().find_map(|unit| text.strip_suffix(unit));
    match number.map(str::parse::<u32>) {
        Some(Ok(1..)) => Ok(text.to_owned()),
        _ => Err("expected a size such as 100Gi".to_owned()),
    }
}

fn image(text: &str) -> Result<String, String> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:@".contains(&byte);
    match !text.is_empty() && text.bytes().all(allowed) {
        true => Ok(text.to_owned()),
        false => Err("expected an image such as registry.example.com/quorate:0.5.0".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mark_is_filled() {
        let arguments = Arguments {
            name: "prod".to_owned(),
            namespace: "messaging".to_owned(),
            brokers: 5,
            storage: "1Ti".to_owned(),
            image: "quorate:1".to_owned(),
            closed: false,
            zones: false,
            tls_secret: None,
        };
        let settings = settings(&arguments, &[]).unwrap();
        let text = kubernetes(&arguments, &settings, GRACE_MARGIN);
        assert!(
            !text.contains('@') && !text.contains("initial_access"),
            "{text}"
        );
        assert_eq!(text.matches("[[peers]]").count(), 5);
        assert!(text.contains("addr = \"prod-5.prod.messaging.svc:4748\""));
        assert!(text.contains("ScheduleAnyway") && !text.contains("NODE__ZONE"));
        let arguments = Arguments {
            zones: true,
            ..arguments
        };
        let text = kubernetes(&arguments, &settings, GRACE_MARGIN);
        assert!(text.contains("DoNotSchedule") && text.contains("- name: QUORATE_NODE__ZONE\n"));
        assert!(super::settings(&arguments, &[("node.zone".into(), "a".into())]).is_err());
    }

    #[test]
    fn wrong_values_are_refused() {
        for wrong in ["", "Prod", "-a", "a-", "1a", "a_b", &"a".repeat(51)] {
            assert!(name(wrong).is_err(), "{wrong}");
        }
        for wrong in ["", "Prod", "-a", "a-", "a.b", &"a".repeat(64)] {
            assert!(namespace(wrong).is_err(), "{wrong}");
        }
        assert!(name(&"a".repeat(50)).is_ok() && namespace(&"1".repeat(63)).is_ok());
        for wrong in ["", "100", "0Gi", "Gi", "1.5Gi", "100 Gi"] {
            assert!(quantity(wrong).is_err(), "{wrong}");
        }
        assert!(image("a\nb").is_err());
    }
}
