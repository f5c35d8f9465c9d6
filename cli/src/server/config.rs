//! Loads a broker's configuration from its file, the environment and `--set`.

use std::env;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;

use quorate_broker::config::{Config, ConfigError, is_setting};
use rustix::io::Errno;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::process::cores;

/// The configuration file of the Debian package and the container image.
pub(crate) const DEFAULT_FILE: &str = "/etc/quorate/quorate.toml";
const UNREADABLE_HELP: &str =
    "check the path and its permissions, or name another file with --config FILE";

/// Loads the configuration. Prints every problem before it returns an error.
pub(crate) fn load(file: Option<&Path>, invocation: &Invocation) -> Result<Config, Failure> {
    load_for_machine(file, &variables()?, &invocation.overrides, has_ipv6).map_err(|errors| {
        if file.is_none() && is_unconfigured(&errors) {
            return no_configuration();
        }

        for error in &errors {
            invocation.output.failure(&config_failure(error));
        }
        Failure::silent(Exit::Usage)
    })
}

/// Variables and flags alone can configure a broker, but then they have its id. A misspelled one
/// must still be reported.
fn is_unconfigured(errors: &[ConfigError]) -> bool {
    let missing_keys = errors.iter().map(|error| match error {
        ConfigError::Missing { key, .. } => Some(key.as_str()),
        _ => None,
    });
    let keys: Option<Vec<_>> = missing_keys.collect();
    keys.is_some_and(|keys| keys.contains(&"node.id"))
}

fn no_configuration() -> Failure {
    Failure::usage("no configuration file is given, and no variable or flag sets `node.id`").with_help(format!(
        "name the file, as in --config {DEFAULT_FILE}; `quorate cluster create` and `quorate join` write one, \
         and `quorate dev` starts brokers without one"
    ))
}

/// Loads the configuration, or returns all problems as one text.
pub(crate) fn read_config(
    file: Option<&Path>,
    flags: &[(String, String)],
) -> Result<Config, String> {
    let variables = variables().map_err(|failure| failure.to_string())?;
    load_for_machine(file, &variables, flags, has_ipv6).map_err(|errors| {
        let errors: Vec<_> = errors.iter().map(ToString::to_string).collect();
        errors.join("; ")
    })
}

/// Loads the configuration. `[::]` means every address of the machine, so it becomes `0.0.0.0` if
/// the kernel has no IPv6: the same manifests then work on every node. The default number of
/// threads follows the cores and the memory.
fn load_for_machine(
    file: Option<&Path>,
    variables: &[(String, String)],
    flags: &[(String, String)],
    has_ipv6: fn() -> bool,
) -> Result<Config, Vec<ConfigError>> {
    let threads = cores::default_threads(cores::usable());
    let load = |flags: &[(String, String)]| {
        Config::load(file, variables.to_vec(), flags)
            .map(|config| config.with_default_threads(threads))
    };
    let config = load(flags)?;

    let gateway = config.gateway.as_ref().map(|gateway| gateway.listen);
    let listeners = [
        ("listeners.client", Some(config.listeners.client)),
        ("listeners.peer", Some(config.listeners.peer)),
        ("gateway.listen", gateway),
    ];
    let mut for_ipv4 = Vec::new();
    for (key, address) in listeners {
        if let Some(address) = address.filter(|address| address.ip() == Ipv6Addr::UNSPECIFIED) {
            for_ipv4.push((key.to_owned(), format!("0.0.0.0:{}", address.port())));
        }
    }
    if for_ipv4.is_empty() || has_ipv6() {
        return Ok(config);
    }
    load(&[flags, &for_ipv4].concat())
}

fn has_ipv6() -> bool {
    let error = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).err();
    error.and_then(|error| Errno::from_io_error(&error)) != Some(Errno::AFNOSUPPORT)
}

/// The addresses at which programs of this machine reach a listener. They need neither a name
/// server nor a NAT that forwards from inside.
pub(crate) fn local_addresses(listener: SocketAddr) -> Vec<SocketAddr> {
    let hosts: &[IpAddr] = match listener.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => &[Ipv4Addr::LOCALHOST.into()],
        // Either family may be switched off.
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => {
            &[Ipv6Addr::LOCALHOST.into(), Ipv4Addr::LOCALHOST.into()]
        }
        _ => return vec![listener],
    };
    let with_port = |host: &IpAddr| SocketAddr::new(*host, listener.port());
    hosts.iter().map(with_port).collect()
}

/// The environment variables that are settings of a broker. Other variables need not be UTF-8.
fn variables() -> Result<Vec<(String, String)>, Failure> {
    let mut found = Vec::new();
    for (name, value) in env::vars_os() {
        let Ok(name) = name.into_string() else {
            continue;
        };
        if !is_setting(&name) || quorate::option_of_variable(&name).is_some() {
            continue;
        }
        let value = value.into_string().map_err(|_| {
            Failure::usage(format!("the value of {name} is not UTF-8"))
                .with_help(format!("set {name} to UTF-8 text, or unset it"))
        })?;
        found.push((name, value));
    }
    Ok(found)
}

pub(crate) fn config_failure(error: &ConfigError) -> Failure {
    let failure = Failure::usage(error.to_string());
    let help = match error {
        ConfigError::Unreadable { .. } => Some(UNREADABLE_HELP.to_owned()),
        other => other.help(),
    };
    match help {
        Some(help) => failure.with_help(help),
        None => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_of_ipv6_is_that_of_ipv4_without_ipv6() {
        let flags = [
            ("node.id", "1"),
            ("node.cluster", "prod"),
            ("tls.peer_ca_file", "ca.pem"),
            ("tls.client_ca_file", "ca.pem"),
            ("tls.cert_file", "cert.pem"),
            ("tls.key_file", "key.pem"),
            ("listeners.advertise_client", "b1:1"),
            ("listeners.client", "[::]:1"),
            ("listeners.peer", "[::1]:2"),
            ("gateway.listen", "[::]:3"),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let listeners = |has_ipv6| {
            let config = load_for_machine(None, &[], &flags, has_ipv6).unwrap();
            let (udp, tcp) = (config.listeners, config.gateway.unwrap().listen);
            format!("{} {} {tcp}", udp.client, udp.peer)
        };
        assert_eq!(listeners(|| true), "[::]:1 [::1]:2 [::]:3");
        assert_eq!(listeners(|| false), "0.0.0.0:1 [::1]:2 0.0.0.0:3");
    }
}
