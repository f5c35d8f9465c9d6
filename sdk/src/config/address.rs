//! The addresses of a tunnel and a proxy.

use std::net::Ipv6Addr;

/// `host:port` of a text whose port may be omitted; `None` if it is no address. Only the characters
/// of host names are allowed, because the result is sent to a proxy and shown in errors.
pub(super) fn with_port(text: &str, default: u16) -> Option<String> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok()?),
        _ => (text, default),
    };
    let bracketed = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    let is_v6 = bracketed.is_some_and(|inner| inner.parse::<Ipv6Addr>().is_ok());
    let of_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let is_name = !host.is_empty() && host.bytes().all(of_name);
    ((is_v6 || is_name) && port != 0).then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_host_and_port_are_accepted() {
        for (text, address) in [("a", "a:9"), ("a.b:1", "a.b:1"), ("[::1]", "[::1]:9")] {
            assert_eq!(with_port(text, 9).as_deref(), Some(address));
        }
        for text in [
            "",
            "a:0",
            "a:65536",
            "a:1,b:1",
            "https://a",
            "a\r\nb:1",
            "::1",
        ] {
            assert_eq!(with_port(text, 9), None, "{text}");
        }
    }
}
