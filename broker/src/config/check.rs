//! Validates the type and range of a setting's value.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::Path;

use quorate_protocol::{ZONE_NAME_FORM, is_zone_name};

use crate::config::error::ConfigError;
use crate::config::key::Form;
use crate::config::raw::{RawSetting, RawValue};
use crate::config::value::Unit;

/// The longest text of a setting, in bytes.
const TEXT_BYTES_MAX: usize = 256;
/// With names of 253 bytes, the certificate still fits into the 16 KiB of a handshake.
pub const HOSTS_MAX: usize = 32;
/// The longest path or list of a setting, in bytes.
const PATH_BYTES_MAX: usize = 4096;

/// A checked value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    /// In base units: ones, bytes, microseconds.
    Number(u64),
    /// Text, a path, an address or a word.
    Text(String),
}

/// Checks that a raw setting has this form, and returns its value.
pub(crate) fn check_form(raw: &RawSetting, form: Form) -> Result<Value, ConfigError> {
    match form {
        Form::Number { unit, min, max } => check_number(raw, unit, min, max),
        Form::CountOrAuto(max) if !matches!(&raw.value, RawValue::Text(text) if text == "auto") => {
            check_number(raw, Unit::One, 1, max).map_err(|_| wrong_form(raw, &text_form(form)))
        }
        _ => check_text(raw, form),
    }
}

fn check_number(raw: &RawSetting, unit: Unit, min: u64, max: u64) -> Result<Value, ConfigError> {
    let base = match &raw.value {
        RawValue::Number(number) => number.checked_mul(unit.factor()),
        RawValue::Text(text) => unit.parse(text),
        RawValue::List(_) | RawValue::Other(_) => None,
    };
    let base = base.ok_or_else(|| wrong_form(raw, unit.form()))?;
    let min = min * unit.factor();
    let max = max * unit.factor();
    if (min..=max).contains(&base) {
        return Ok(Value::Number(base));
    }
    Err(ConfigError::OutOfRange {
        key: raw.key.clone(),
        value: raw.value.to_string(),
        source_of: raw.source.clone(),
        range: format!("{} to {}", unit.print(min), unit.print(max)),
    })
}

fn check_text(raw: &RawSetting, form: Form) -> Result<Value, ConfigError> {
    let expected = text_form(form);
    let ((RawValue::Text(text), _)
    | (RawValue::Other(text), Form::Word(_))
    | (RawValue::List(text), Form::Origins | Form::Hosts)) = (&raw.value, form)
    else {
        return Err(wrong_form(raw, &expected));
    };
    let fits = match form {
        Form::Text => is_text(text),
        Form::Path => is_path(text),
        Form::Name => is_name(text),
        Form::Zone => text.is_empty() || is_zone_name(text),
        Form::Socket => text.parse::<SocketAddr>().is_ok(),
        Form::HostPort => is_host_port(text),
        Form::Origins => text.len() <= PATH_BYTES_MAX && text.split(',').all(is_origin),
        Form::Hosts => are_hosts(text),
        Form::Endpoint => text.is_empty() || is_endpoint(text),
        Form::Word(words) => words.contains(&text.as_str()),
        Form::CountOrAuto(_) => text == "auto",
        Form::Number { .. } => false,
    };
    if fits {
        Ok(Value::Text(text.clone()))
    } else {
        Err(wrong_form(raw, &expected))
    }
}

/// What a form accepts, for error messages.
fn text_form(form: Form) -> String {
    match form {
        Form::CountOrAuto(max) => format!("a number from 1 to {max}, or \"auto\""),
        Form::Text => format!("a text of 1 to {TEXT_BYTES_MAX} bytes, without spaces at its ends"),
        Form::Path => "a path".to_owned(),
        Form::Name => "1 to 128 of a-z, 0-9, '.', '_' and '-', without '..'".to_owned(),
        Form::Zone => ZONE_NAME_FORM.to_owned(),
        Form::Socket => "IP:PORT, for example \"0.0.0.0:4747\" or \"[::]:4747\"".to_owned(),
        Form::HostPort => "HOST:PORT with a port above 0".to_owned(),
        Form::Origins => "origins such as \"https://app.example.org\", with commas".to_owned(),
        Form::Hosts => format!("1 to {HOSTS_MAX} host names or addresses, with commas, no ports"),
        Form::Endpoint => "http://HOST:PORT, with or without a path".to_owned(),
        Form::Word(words) => format!("one of {}", words.join(", ")),
        Form::Number { unit, .. } => unit.form().to_owned(),
    }
}

fn wrong_form(raw: &RawSetting, expected: &str) -> ConfigError {
    ConfigError::WrongForm {
        key: raw.key.clone(),
        value: raw.value.to_string(),
        source_of: raw.source.clone(),
        expected: expected.to_owned(),
    }
}

fn is_text(text: &str) -> bool {
    (1..=TEXT_BYTES_MAX).contains(&text.len())
        && text.trim() == text
        && !text.contains(char::is_control)
}

fn is_path(text: &str) -> bool {
    (1..=PATH_BYTES_MAX).contains(&text.len())
        && !text.contains('\0')
        && !quorate_pem::is_content(Path::new(text))
}

pub(super) fn is_name(text: &str) -> bool {
    let allowed =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
    (1..=128).contains(&text.len())
        && text != "."
        && !text.contains("..")
        && text.bytes().all(allowed)
}

/// Whether a text is an origin as browsers send it: scheme, host and port, without a path or a
/// final slash.
fn is_origin(text: &str) -> bool {
    let text = text.trim();
    let address = text
        .strip_prefix("https://")
        .or_else(|| text.strip_prefix("http://"));
    address.is_some_and(|address| is_host_port(address) || is_host_port(&format!("{address}:443")))
}

fn are_hosts(text: &str) -> bool {
    let mut hosts = text.split(',').map(str::trim);
    hosts.clone().count() <= HOSTS_MAX && hosts.all(quorate_certs::is_host)
}

fn is_endpoint(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("http://") else {
        return false;
    };
    let (address, path) = rest.split_once('/').unwrap_or((rest, ""));
    is_host_port(address) && path.bytes().all(|byte| byte.is_ascii_graphic())
}

fn is_host_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    let named = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let bracketed = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let host_fits = match bracketed {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(named),
    };
    text.len() <= TEXT_BYTES_MAX && host_fits && port.parse::<u16>().is_ok_and(|port| port > 0)
}
