//! The options of the client: named `section.key`, set as text, stored in one struct per section.
//!
//! Invariant: an unknown name or an invalid value is refused with an error that has the name.
//! Nothing is ignored.

mod address;
mod client;
mod group;
mod identity_text;
mod keys;
mod named_context;
mod option_key;
mod producer;
mod proxy;
mod read;
mod spool;
mod subscribe;
mod topic;
mod variables;

pub(crate) use client::{BrokerCheck, ClientOptions, Hosting};
pub(crate) use group::GroupOptions;
pub(crate) use identity_text::{IdentityText, PemSource};
pub(crate) use producer::ProducerOptions;
pub(crate) use proxy::HttpProxy;
pub(crate) use read::ReadOptions;
pub(crate) use spool::{OpenLockFile, SpoolOptions};
pub(crate) use subscribe::SubscribeOptions;
pub(crate) use topic::TopicOptions;

pub use group::Commit;
pub use identity_text::is_secret_option;
pub use named_context::check_named_context;
pub use producer::{Compression, Partitioner};
pub use spool::WhenFull;
pub use subscribe::{OnTruncated, WhenSlow};
pub use topic::{Flush, Storage, TopicSettings};
pub use variables::{Variable, environment_options, option_of_variable};

use crate::config::keys::unknown_key;
use crate::contexts;
use crate::error::{Error, Result};

/// All options, with the defaults of those that were not set.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    pub(crate) client: ClientOptions,
    pub(crate) producer: ProducerOptions,
    pub(crate) spool: SpoolOptions,
    pub(crate) subscribe: SubscribeOptions,
    pub(crate) group: GroupOptions,
    pub(crate) read: ReadOptions,
    pub(crate) topic: TopicOptions,
}

impl Options {
    /// Sets one option by its name, such as `producer.linger_us`.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let unknown = || unknown_key(name);
        let (section, key) = name.split_once('.').ok_or_else(unknown)?;
        let set = match section {
            "client" => self.client.set(key, value),
            "producer" => self.producer.set(key, value),
            "spool" => self.spool.set(key, value),
            "subscribe" => self.subscribe.set(key, value),
            "group" => self.group.set(key, value),
            "read" => self.read.set(key, value),
            "topic" => self.topic.set(key, value),
            _ => return Err(unknown()),
        };
        match set {
            Ok(true) => Ok(()),
            Ok(false) => Err(unknown()),
            Err(problem) => {
                let error = Error::invalid(format!("option `{name}`: {problem}"));
                Err(error.with_help(keys::help(name)))
            }
        }
    }

    /// The defaults, and what the environment sets.
    pub(crate) fn of_environment() -> Result<Self> {
        let mut options = Self::default();
        options.set_variables(environment_options(None)?)?;
        Ok(options)
    }

    /// Sets all options of a context, by default the context in use, and then those of the
    /// environment. Returns what was set, in this order.
    pub(crate) fn load(&mut self, context: Option<&str>) -> Result<Vec<(String, String)>> {
        let mut all = Vec::new();
        if let Some(context) = contexts::chosen(context)? {
            all = self.set_context(context)?;
        }
        all.extend(self.set_variables(environment_options(context)?)?);
        self.client.named_cluster = context.map_or(Ok(None), check_named_context);
        Ok(all)
    }

    /// Takes servers and certificates from the context in use if none are set. If both are set, the
    /// contexts file is not read.
    pub(crate) fn complete(mut self) -> Result<Self> {
        let (needs_servers, needs_identity) = {
            let client = &self.client;
            let parts = [&client.ca, &client.cert, &client.key];
            (
                client.servers.is_empty() && client.tunnel.is_none(),
                parts.iter().all(|part| part.is_none()),
            )
        };
        if !needs_servers && !needs_identity {
            return Ok(self);
        }
        let Some(context) = contexts::chosen(None)? else {
            return Ok(self);
        };
        for (option, value) in &context.options {
            // The three files belong together, so a single missing one is not taken from the
            // context.
            if needs_servers && option == "client.servers" {
                self.set(option, value)?;
                context.known.extend(&mut self.client.servers);
            }
            let is_missing = match option.as_str() {
                "client.tunnel" => true,
                "client.transport" => !self.client.tcp_only,
                "client.proxy" => self.client.proxy.is_none(),
                _ => false,
            };
            if needs_servers && is_missing {
                self.set(option, value)?;
            }
            if needs_identity && option == "client.cluster_id" && self.client.cluster_id.is_none() {
                self.set(option, value)?;
            }
            if needs_identity && is_identity_part(option) {
                self.set(option, value)?;
                self.client.identity_origin = Some(context.origin.as_str().into());
                self.client.known_cluster_id = context.known.id;
            }
        }
        Ok(self)
    }

    fn set_context(&mut self, context: contexts::Chosen) -> Result<Vec<(String, String)>> {
        self.client.inherits_target = true;
        for (option, value) in &context.options {
            self.set(option, value)?;
        }
        let mut options = context.options.iter();
        if options.any(|(option, _)| is_identity_part(option)) {
            self.client.identity_origin = Some(context.origin.into());
            self.client.known_cluster_id = context.known.id;
        }
        // The brokers that a context has learned do not belong to the target of another source.
        if !self.client.inherits_target || self.client.seeds().is_empty() {
            context.known.extend(&mut self.client.servers);
        }
        self.client.inherits_target = true;
        Ok(context.options)
    }

    fn set_variables(&mut self, variables: Vec<Variable>) -> Result<Vec<(String, String)>> {
        self.client.inherits_target = true;
        let mut all = Vec::new();
        for Variable {
            name,
            option,
            value,
        } in variables
        {
            self.set(&option, &value).map_err(|error| error.at(&name))?;
            all.push((option, value));
        }
        self.client.inherits_target = true;
        Ok(all)
    }
}

fn is_identity_part(option: &str) -> bool {
    ["client.ca_file", "client.cert_file", "client.key_file"].contains(&option)
        || option.ends_with("_pem")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::config::keys::all_keys;

    #[test]
    fn each_listed_option_exists_and_its_error_names_it() {
        for (section, key) in all_keys() {
            let name = format!("{section}.{}", key.name);
            if let Err(error) = Options::default().set(&name, "\u{1}") {
                assert!(!error.to_string().contains("unknown option"), "{name}");
                assert!(error.to_string().contains(&name), "{error}");
            }
        }
    }

    #[test]
    fn option_value_may_have_its_own_unit() {
        let mut options = Options::default();
        options.set("producer.linger_us", "500").unwrap();
        assert_eq!(options.producer.linger, Duration::from_micros(500));
        options.set("producer.linger_us", "2ms").unwrap();
        assert_eq!(options.producer.linger, Duration::from_millis(2));
        options.set("producer.batch_bytes_max", "64KiB").unwrap();
        assert_eq!(options.producer.batch_bytes_max, 65_536);
    }

    #[test]
    fn misspelt_option_is_refused_with_the_nearest() {
        let error = Options::default()
            .set("producer.linger_ms", "1")
            .unwrap_err();
        assert_eq!(error.help(), Some("did you mean `producer.linger_us`?"));
    }

    #[test]
    fn environment_sets_client_options_and_no_broker_options() {
        let mut options = Options::default();
        let variable = |name: &str, value: &str| Variable {
            name: name.to_owned(),
            option: option_of_variable(name).unwrap(),
            value: value.to_owned(),
        };
        let named = variable("QUORATE_PRODUCER__NAME", "till-7");
        options.set_variables(vec![named]).unwrap();
        assert_eq!(options.producer.name.as_deref(), Some("till-7"));
        for foreign in ["QUORATE_NODE__ID", "QUORATE_LOG", "HOME"] {
            assert_eq!(option_of_variable(foreign), None);
        }

        let wrong = variable("QUORATE_PRODUCER__NAM", "x");
        let error = options.set_variables(vec![wrong]).unwrap_err();
        assert!(error.to_string().starts_with("QUORATE_PRODUCER__NAM:"));
    }

    #[test]
    fn text_of_a_key_is_refused_as_a_path_and_not_shown() {
        let key = "-----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----";
        let mut options = Options::default();
        for name in ["client.key_file", "client.cert_file", "client.ca_file"] {
            let error = options.set(name, key).unwrap_err();
            assert!(error.to_string().contains(name), "{error}");
            assert!(!format!("{error:?}{options:?}").contains("MIGH"), "{error}");
        }
    }

    #[test]
    fn later_file_or_text_replaces_only_its_own_part() {
        let mut options = Options::default();
        for name in ["ca_pem", "cert_file", "key_file", "ca_file", "key_pem"] {
            options.set(&format!("client.{name}"), "x").unwrap();
        }
        let ClientOptions { ca, cert, key, .. } = options.client;
        let is_text = [ca, cert, key].map(|part| matches!(part.unwrap(), PemSource::Text(_)));
        assert_eq!(is_text, [false, false, true]);
    }

    #[test]
    fn secrets_in_an_address_are_not_shown() {
        let mut options = Options::default();
        for address in ["https://me:secret@host/x", "quorate://host:x?token=secret"] {
            let error = options.set("client.servers", address).unwrap_err();
            assert!(error.to_string().contains("host"), "{error}");
            assert!(!error.to_string().contains("secret"), "{error}");
        }
    }

    /// Sets these options of the section `client` to one value.
    fn set_from(options: &mut Options, source: &str, keys: &[&str], value: &str) {
        let pairs = keys
            .iter()
            .map(|key| (format!("client.{key}"), value.to_owned()));
        match source {
            "context" => {
                let context = contexts::Chosen {
                    origin: String::new(),
                    options: pairs.collect(),
                    known: contexts::KnownCluster::default(),
                };
                options.set_context(context).unwrap();
            }
            "environment" => {
                let variables = pairs.map(|(option, value)| Variable {
                    name: String::new(),
                    option,
                    value,
                });
                options.set_variables(variables.collect()).unwrap();
            }
            _ => pairs.for_each(|(option, value)| options.set(&option, &value).unwrap()),
        }
    }

    #[test]
    fn later_source_replaces_servers_and_tunnel_together() {
        let forms: [&[&str]; 4] = [
            &["servers"],
            &["tunnel"],
            &["servers", "tunnel"],
            &["tunnel", "servers"],
        ];
        for (first, second) in [
            ("context", "context"),
            ("context", "environment"),
            ("context", "argument"),
            ("environment", "context"),
            ("environment", "argument"),
            ("argument", "context"),
            ("argument", "environment"),
        ] {
            for (old, new) in forms.iter().flat_map(|old| forms.map(|new| (old, new))) {
                let mut options = Options::default();
                set_from(&mut options, first, old, "old:1");
                set_from(&mut options, second, new, "new:1");
                let is_inherited = options.client.inherits_tunnel;
                let inherited = options.client.tunnel.take_if(|_| is_inherited);
                assert_eq!(
                    inherited.is_some(),
                    old.contains(&"tunnel") && new == ["servers"]
                );
                let expected = |key| new.contains(&key).then(|| "new:1".to_owned());
                assert_eq!(
                    (options.client.servers, options.client.tunnel),
                    (Vec::from_iter(expected("servers")), expected("tunnel")),
                    "{old:?} of {first}, {new:?} of {second}"
                );
            }
        }
    }

    #[test]
    fn empty_or_invalid_tunnel_keeps_the_servers() {
        let mut options = Options::default();
        set_from(&mut options, "context", &["servers", "tunnel"], "old:1");
        options.set("client.tunnel", "a b").unwrap_err();
        options.set("client.tunnel", "").unwrap();
        assert_eq!(options.client.servers, ["old:1"]);
        assert_eq!(options.client.tunnel, None);
    }
}
