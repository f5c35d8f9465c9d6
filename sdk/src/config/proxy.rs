//! The value of `client.proxy`. No error and no debug output has the user or the password.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::config::address::with_port;

const FORM: &str = "it takes http://HOST:PORT or http://USER:PASSWORD@HOST:PORT";

/// An HTTP proxy.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HttpProxy {
    /// `host:port`.
    pub(crate) address: String,
    /// User and password for the scheme `Basic`.
    pub(crate) credentials: Option<String>,
}

impl fmt::Debug for HttpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HttpProxy").field(&self.address).finish()
    }
}

impl HttpProxy {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let text = match text.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            _ => text,
        };
        if text.contains("://") {
            return Err(FORM.to_owned());
        }
        let (user, host) = text.rsplit_once('@').unwrap_or(("", text));
        let address = with_port(host.trim_end_matches('/'), 80).ok_or(FORM)?;
        let mut credentials = percent_decoded(user).ok_or("write % in a password as %25")?;
        if !user.contains(':') {
            credentials.push(b':');
        }
        Ok(Self {
            address,
            credentials: (!user.is_empty()).then(|| STANDARD.encode(credentials)),
        })
    }
}

fn percent_decoded(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_password_are_decoded_and_never_shown() {
        let proxy = HttpProxy::parse("http://me:s%40cr@t@proxy:3128/").unwrap();
        assert_eq!(proxy.credentials, Some(STANDARD.encode("me:s@cr@t")));
        assert_eq!(format!("{proxy:?}"), r#"HttpProxy("proxy:3128")"#);
        let plain = HttpProxy::parse("proxy").unwrap();
        assert_eq!((&*plain.address, plain.credentials), ("proxy:80", None));
        for wrong in [
            "https://me:secret@proxy",
            "http://me:secret",
            "http://me:secret:x",
            "me:secret%@proxy",
            "me:secret@proxy/path",
        ] {
            let error = HttpProxy::parse(wrong).unwrap_err();
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn scheme_may_have_capital_letters() {
        assert_eq!(
            HttpProxy::parse("HTTP://proxy").unwrap().address,
            "proxy:80"
        );
    }
}
