//! `quorate manifests kubernetes`: prints what a cluster on Kubernetes needs.

use std::time::Duration;

use crate::clock;
use crate::failure::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;

const TEMPLATE: &str = include_str!("kubernetes.yaml");
/// How long after the printing empty volumes found a new cluster.
const FOUNDING_TIME: Duration = Duration::from_secs(24 * 3_600);
/// Like the metadata of a cluster.
const BROKERS_MAX: u16 = 64;

/// The subcommands of `manifests`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Print the manifests of a cluster for `kubectl apply -f -`
    Kubernetes(Arguments),
}

/// Arguments of `manifests kubernetes`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Name of the cluster and of its objects
    #[arg(long, value_name = "NAME", value_parser = label)]
    name: String,
    /// Namespace of the objects
    #[arg(long, value_name = "NAME", value_parser = label, default_value = "default")]
    namespace: String,
    /// Number of brokers
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(BROKERS_MAX)), default_value = "3")]
    brokers: u16,
    /// Size of each broker's volume, such as 100Gi
    #[arg(long, value_name = "SIZE", value_parser = quantity)]
    storage: String,
    /// Container image, as your registry has it
    #[arg(long, value_name = "IMAGE", value_parser = image, default_value = concat!("quorate:", env!("CARGO_PKG_VERSION")))]
    image: String,
    /// Begin without access rules: a client may do only what an administrator allows it [default: every client may do everything]
    #[arg(long)]
    closed: bool,
}

/// Runs a subcommand of `manifests`.
pub(crate) fn run(command: &Command, invocation: &Invocation) -> Result<Exit, Failure> {
    let Command::Kubernetes(arguments) = command;
    let found_until = quorate_json::seconds(clock::wall() + FOUNDING_TIME);
    invocation
        .output
        .line(kubernetes(arguments, &found_until).trim_end())?;
    Ok(Exit::Done)
}

fn kubernetes(arguments: &Arguments, found_until: &str) -> String {
    let Arguments {
        name, namespace, ..
    } = arguments;
    let peer = |id| {
        format!(
            "    [[peers]]\n    id = {id}\n    name = \"{name}-{id}\"\n    addr = \"{name}-{id}.{name}.{namespace}.svc:4748\""
        )
    };
    let peers: Vec<_> = (1..=arguments.brokers).map(peer).collect();
    let access = match arguments.closed {
        true => "\n    initial_access = \"closed\"",
        false => "",
    };
    let values = [
        ("@NAME@", name.as_str()),
        ("@NAMESPACE@", namespace),
        ("@BROKERS@", &arguments.brokers.to_string()),
        ("@STORAGE@", &arguments.storage),
        ("@IMAGE@", &arguments.image),
        ("@ACCESS@", access),
        ("@FOUND_UNTIL@", found_until),
        ("@PEERS@", &peers.join("\n\n")),
    ];
    let fill = |text: String, (mark, value): (&str, &str)| text.replace(mark, value);
    values.into_iter().fold(TEMPLATE.to_owned(), fill)
}

/// Names of pods are names of hosts, and get a number.
fn label(text: &str) -> Result<String, String> {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let ends = [text.bytes().next(), text.bytes().next_back()];
    let fits = text.len() <= 50
        && text.bytes().all(allowed)
        && ends.iter().all(|end| end.is_some_and(|byte| byte != b'-'))
        && text.starts_with(|first: char| first.is_ascii_lowercase());
    match fits {
        true => Ok(text.to_owned()),
        false => Err("use at most 50 of a-z, 0-9 and -, a letter first".to_owned()),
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
        false => Err("expected an image such as registry.example.com/quorate:0.3.0".to_owned()),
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
        };
        let text = kubernetes(&arguments, "2026-12-23T00:00:00Z");
        assert!(!text.contains("@NAME") && !text.contains("@P"), "{text}");
        assert!(!text.contains("@A") && !text.contains("initial_access"));
        assert_eq!(text.matches("[[peers]]").count(), 5);
        assert!(text.contains("addr = \"prod-5.prod.messaging.svc:4748\""));
    }

    #[test]
    fn wrong_values_are_refused() {
        for wrong in ["", "Prod", "-a", "a-", "1a", "a_b", &"a".repeat(51)] {
            assert!(label(wrong).is_err(), "{wrong}");
        }
        for wrong in ["", "100", "0Gi", "Gi", "1.5Gi", "100 Gi"] {
            assert!(quantity(wrong).is_err(), "{wrong}");
        }
        assert!(image("a\nb").is_err());
    }
}
