//! What has issued the credentials of clients. It tells when the last credential that a revocation
//! covers has expired.
//!
//! The cluster does not see each certificate that is issued. But none of its own CAs issues one
//! that outlives the CA.

use quorate_certs::CA_LIFETIME;
use quorate_protocol::internal::micros;

use crate::partition::codec::{CodecError, Reader, Writer};

/// Issuers that are stored. Beyond that, two of them count as one.
const ISSUERS_MAX: usize = 64;
/// The least time for which a revocation stays. Login cookies and login links end earlier.
const KEPT_US_MIN: u64 = 7 * 24 * 3_600 * 1_000_000;

/// The time in which the credentials of one issuer can be valid, in microseconds since the Unix
/// epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IssuerValidity {
    pub(crate) from_us: u64,
    pub(crate) until_us: u64,
}

impl IssuerValidity {
    /// Another CA, an identity provider or a file of tokens: its credentials may have any lifetime.
    pub(crate) const UNKNOWN: Self = Self {
        from_us: 0,
        until_us: u64::MAX,
    };

    pub(crate) const fn includes(self, other: Self) -> bool {
        self.from_us <= other.from_us && other.until_us <= self.until_us
    }

    pub(crate) fn encode(self, writer: &mut Writer) {
        writer.u64(self.from_us);
        writer.u64(self.until_us);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            from_us: reader.u64()?,
            until_us: reader.u64()?,
        })
    }
}

/// The issuers that any broker has trusted since feature level 5. None is ever forgotten, because a
/// broker may trust it again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Issuers(Vec<IssuerValidity>);

impl Issuers {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn includes(&self, issuer: IssuerValidity) -> bool {
        self.0.iter().any(|known| known.includes(issuer))
    }

    pub(crate) fn add(&mut self, issuer: IssuerValidity) {
        if self.includes(issuer) {
            return;
        }
        let is_full = self.0.len() >= ISSUERS_MAX;
        match self.0.last_mut().filter(|_| is_full) {
            Some(last) => {
                last.from_us = last.from_us.min(issuer.from_us);
                last.until_us = last.until_us.max(issuer.until_us);
            }
            None => self.0.push(issuer),
        }
    }

    /// The last moment at which a credential can be valid that was issued until this time.
    pub(crate) fn end_of(&self, issued_us: u64) -> u64 {
        let earlier = self.0.iter().filter(|known| known.from_us <= issued_us);
        let end_us = earlier.map(|known| known.until_us).max();
        // A revocation is older than all CAs if it was restored from another cluster.
        let end_us = end_us.unwrap_or_else(|| issued_us.saturating_add(micros(CA_LIFETIME)));
        end_us.max(issued_us.saturating_add(KEPT_US_MIN))
    }

    pub(crate) fn encode(&self, writer: &mut Writer) {
        writer.count(self.0.len());
        for issuer in &self.0 {
            issuer.encode(writer);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let count = reader.count("issuers", ISSUERS_MAX)?;
        let issuers = (0..count).map(|_| IssuerValidity::decode(reader));
        Ok(Self(issuers.collect::<Result<_, _>>()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuers_beyond_the_limit_end_no_earlier() {
        let mut issuers = Issuers::default();
        let issuer = |number: u64| IssuerValidity {
            from_us: number * KEPT_US_MIN,
            until_us: (number + 5) * KEPT_US_MIN,
        };
        for number in 0..=ISSUERS_MAX as u64 {
            issuers.add(issuer(number));
            assert_eq!(
                issuers.end_of(issuer(number).from_us),
                issuer(number).until_us
            );
        }
        assert_eq!(issuers.0.len(), ISSUERS_MAX);
    }
}
