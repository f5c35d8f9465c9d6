//! `quorate manifests kubernetes`: prints the manifests of a cluster.

mod certificates;
mod identity;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_broker::config::Config;

use crate::commands::manifests::certificates::CertificateParts;
use crate::commands::manifests::identity::{IdentityParts, breaks_yaml, check_mounted};
use crate::failure::{Exit, Failure};
use crate::host::initial_access::InitialAccess;
use crate::input::values;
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
/// Not in the ConfigMap, which pods of an earlier version read too during an upgrade.
const TUNNEL_VARIABLE: &str = "            - {name: QUORATE_GATEWAY__TUNNEL, value: \"true\"}\n";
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
    #[command(flatten)]
    access: InitialAccess,
    /// Require an even spread of the pods over the zones, and give each broker the zone in its
    /// pod's label topology.kubernetes.io/zone
    #[arg(long)]
    zones: bool,
    /// Mount certificates of your own CA, and no key of a CA: the Secret NAME has peer-ca.pem and
    /// client-ca.pem, and NAME-1, NAME-2 and so on have each broker's tls.crt and tls.key
    #[arg(long, value_name = "NAME", value_parser = namespace)]
    tls_secret: Option<String>,
    /// TOML file with identity rules, and the section gateway.jwt for single sign-on; the files
    /// that it names are the keys of the ConfigMap NAME-identity, in /etc/quorate
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Further host name or address for each broker's certificate, such as that of a load balancer;
    /// repeatable
    #[arg(long = "san", value_name = "HOST", value_parser = values::host)]
    #[arg(conflicts_with = "tls_secret")]
    extra_hosts: Vec<String>,
}

impl Arguments {
    fn certificates(&self) -> CertificateParts {
        CertificateParts::new(self.tls_secret.as_deref(), self.brokers)
    }
}

/// Runs a subcommand of `manifests`.
pub(crate) fn run(command: &Command, invocation: &Invocation) -> Result<Exit, Failure> {
    let Command::Kubernetes(arguments) = command;
    let file = arguments.identity.as_deref();
    let identity = file
        .map(IdentityParts::read)
        .transpose()?
        .unwrap_or_default();
    let overrides = [identity.settings.as_slice(), &invocation.overrides].concat();
    let settings = settings(arguments, &overrides)?;
    let config = check(file, &settings, invocation)?;
    let grace = config.limits.shutdown_max + GRACE_MARGIN;
    let manifests = kubernetes(arguments, &settings, &identity, grace);
    invocation.output.line(manifests.trim_end())?;
    Ok(Exit::Done)
}

/// The settings in the ConfigMap, by `section.key`.
type Settings = BTreeMap<String, String>;

fn settings(arguments: &Arguments, overrides: &[(String, String)]) -> Result<Settings, Failure> {
    let own = [
        ("node.cluster", arguments.name.as_str()),
        ("node.data_dir", "/var/lib/quorate/data"),
        ("listeners.client", "[::]:4747"),
        ("listeners.peer", "[::]:4748"),
        ("node.initial_access", arguments.access.setting()),
        ("gateway.listen", "[::]:4750"),
    ];
    let hosts = arguments.extra_hosts.join(",");
    let hosts = (!hosts.is_empty()).then_some(("tls.extra_hosts", hosts.as_str()));
    let own: Settings = own
        .into_iter()
        .chain(arguments.certificates().settings.iter().copied())
        .chain(hosts)
        .map(|(key, value)| (key.into(), value.into()))
        .collect();
    for (key, value) in overrides {
        let is_zone = arguments.zones && key == "node.zone";
        let is_mounted = arguments.tls_secret.is_some() && key == "tls.crl_file";
        let is_reserved = !is_mounted && RESERVED.iter().any(|start| key.starts_with(start));
        let differs = own.get(key).is_some_and(|own| own != value);
        if is_zone || differs || is_reserved {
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
        check_mounted(key, value)?;
        if breaks_yaml(value) {
            let message = format!("the value of `{key}` has a line break or a control character");
            return Err(Failure::usage(message).with_help("remove it from --set"));
        }
    }
    Ok(own.into_iter().chain(overrides.iter().cloned()).collect())
}

/// Checks the settings as the broker in a pod does. Prints every problem before it returns an
/// error.
fn check(
    rules: Option<&Path>,
    settings: &Settings,
    invocation: &Invocation,
) -> Result<Config, Failure> {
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
    Config::load(rules, [], &flags).map_err(|errors| {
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

fn kubernetes(
    arguments: &Arguments,
    settings: &Settings,
    identity: &IdentityParts,
    grace: Duration,
) -> String {
    let (unsatisfiable, zone_variable) = if arguments.zones {
        ("DoNotSchedule", ZONE_VARIABLE)
    } else {
        ("ScheduleAnyway", "")
    };
    let is_chosen = settings.contains_key("gateway.tunnel");
    let tunnel_variable = if is_chosen { "" } else { TUNNEL_VARIABLE };
    let certificates = arguments.certificates();
    // The last two values may themselves contain placeholders, so they are substituted last.
    let values = [
        ("@INTRODUCTION@\n", certificates.introduction.as_str()),
        ("@CERTIFICATE_VARIABLES@\n", certificates.variables),
        (
            "@CERTIFICATE_SOURCES@\n",
            &(certificates.sources + identity.source),
        ),
        ("@NAME@", &arguments.name),
        ("@NAMESPACE@", &arguments.namespace),
        ("@BROKERS@", &arguments.brokers.to_string()),
        ("@STORAGE@", &arguments.storage),
        ("@GRACE_SECONDS@", &grace.as_secs().to_string()),
        ("@UNSATISFIABLE@", unsatisfiable),
        ("@ZONE_VARIABLE@\n", zone_variable),
        ("@TUNNEL_VARIABLE@\n", tunnel_variable),
        ("@IMAGE@", &arguments.image),
        (
            "@CONFIGURATION@",
            &(configuration(arguments, settings) + &identity.rules),
        ),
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
    if letter_first && is_label(text, NAME_CHARACTERS_MAX) {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "use at most {NAME_CHARACTERS_MAX} of a-z, 0-9 and -, with a letter first and no - last"
        ))
    }
}

fn namespace(text: &str) -> Result<String, String> {
    if is_label(text, NAMESPACE_CHARACTERS_MAX) {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "use at most {NAMESPACE_CHARACTERS_MAX} of a-z, 0-9 and -, with no - first or last"
        ))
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
    if !text.is_empty() && text.bytes().all(allowed) {
        Ok(text.to_owned())
    } else {
        Err("expected an image such as registry.example.com/quorate:0.11.0".to_owned())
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
            access: InitialAccess::default(),
            zones: false,
            tls_secret: None,
            identity: None,
            extra_hosts: Vec::new(),
        };
        let settings = settings(&arguments, &[]).unwrap();
        let text = kubernetes(
            &arguments,
            &settings,
            &IdentityParts::default(),
            GRACE_MARGIN,
        );
        assert!(
            !text.contains('@') && text.contains(r#"initial_access = "closed""#),
            "{text}"
        );
        assert_eq!(text.matches("[[peers]]").count(), 5);
        assert!(text.contains("addr = \"prod-5.prod.messaging.svc:4748\""));
        assert!(text.contains("ScheduleAnyway") && !text.contains("NODE__ZONE"));
        let arguments = Arguments {
            zones: true,
            ..arguments
        };
        let text = kubernetes(
            &arguments,
            &settings,
            &IdentityParts::default(),
            GRACE_MARGIN,
        );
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
