//! Revokes credentials before they expire, and lists the revocations.

use std::sync::Arc;

use quorate_protocol::{
    Bounded, ChangeRevocation, JoinTokenInfo, RevocationChanged, RevocationList, RevocationText,
    Text,
};

use crate::auth::{Principal, Revocation, Revocations, Role, TrustDomain, spelling_hint};
use crate::metadata::error::MetadataError;
use crate::metadata::handle::Metadata;
use crate::metadata::join_tokens::state::JoinToken;
use crate::metadata::revocations::credentials::CredentialCommand;
use crate::metadata::revocations::state::{RevocationCommand, key};
use crate::metadata::state::command::Command;

/// Maximum number of digits of a serial number. RFC 5280 allows 40.
const SERIAL_DIGITS_MAX: usize = 64;

impl Metadata {
    /// The credentials that are no longer accepted, as far as this broker has applied the metadata.
    #[must_use]
    pub fn revocations(&self) -> Arc<Revocations> {
        Arc::clone(self.topology().revocations())
    }

    /// The revocations of a principal; all for an empty text.
    #[must_use]
    pub fn list_revocations(&self, principal: &str) -> RevocationList {
        let revocations = self.revocations();
        let wanted = revocations
            .list
            .iter()
            .filter(|revocation| principal.is_empty() || revocation.principal == principal);
        RevocationList {
            revocations: Bounded::clipped(wanted.map(to_text)),
        }
    }

    /// Revokes a principal's current credentials and withdraws its join tokens, or accepts the
    /// credentials again.
    ///
    /// # Errors
    /// The principal or serial number is not valid, there is nothing to undo, or the change was not
    /// committed.
    pub async fn change_revocation(
        &self,
        wanted: &ChangeRevocation,
    ) -> Result<RevocationChanged, MetadataError> {
        let principal = self.checked_principal(wanted.principal.as_str())?;
        let serial = checked_serial(wanted.serial.as_str())?;
        if !wanted.dry_run {
            self.shared.proposer.catch_up().await?;
        }
        let revocation = Revocation {
            principal,
            serial,
            issued_until_us: self.shared.clock.now_micros(),
            banned: wanted.ban,
        };
        if wanted.undo {
            self.undo_revocation(&revocation, wanted.dry_run).await
        } else {
            self.revoke(&revocation, wanted.dry_run).await
        }
    }

    /// Stores a revocation of another cluster with its own time. It never narrows one that is
    /// stored.
    pub(crate) async fn restore_revocation(
        &self,
        wanted: &RevocationText,
    ) -> Result<RevocationText, MetadataError> {
        let mut revocation = Revocation {
            principal: self.checked_principal(wanted.principal.as_str())?,
            serial: checked_serial(wanted.serial.as_str())?,
            issued_until_us: wanted.issued_until_us,
            banned: wanted.banned,
        };
        self.shared.proposer.catch_up().await?;
        let stored = self.revocations();
        let known = stored
            .list
            .iter()
            .find(|known| key(known) == key(&revocation));
        if let Some(known) = known {
            revocation.banned |= known.banned;
            revocation.issued_until_us = revocation.issued_until_us.max(known.issued_until_us);
        }
        let text = to_text(&revocation);
        if known != Some(&revocation) {
            let undo = false;
            self.propose_and_apply(Command::Revocation(RevocationCommand { revocation, undo }))
                .await?;
        }
        Ok(text)
    }

    async fn revoke(
        &self,
        wanted: &Revocation,
        dry_run: bool,
    ) -> Result<RevocationChanged, MetadataError> {
        let command = Command::Credential(CredentialCommand::Revoke(wanted.clone()));
        let mut state = self.shared.applied.state.read().clone();
        let mut revocation = state.widened(wanted);
        let mut ended = state.join_tokens.sorted();
        ended.retain(|token| token.ends_with(wanted));
        state.apply(command.clone())?;
        if !dry_run {
            self.propose_and_apply(command).await?;
            state = self.shared.applied.state.read().clone();
            let mut stored = state.topology.revocations().list.iter();
            let stored = stored.find(|stored| key(stored) == key(wanted));
            revocation = stored.cloned().unwrap_or(revocation);
        }
        // Only administrators make tokens.
        let may_be_author = wanted.principal.starts_with("admin/");
        let mut left = state.join_tokens.sorted();
        left.retain(|token| token.ends_with(wanted) || (may_be_author && token.author.is_empty()));
        let open = |tokens: &[JoinToken]| {
            let now_us = wanted.issued_until_us;
            let open = tokens.iter().filter(|token| token.is_open(now_us));
            Bounded::clipped(open.map(JoinTokenInfo::from))
        };
        Ok(RevocationChanged {
            revocation: to_text(&revocation),
            withdrawn: open(&ended),
            left_open: open(&left),
        })
    }

    /// Version 0.2 has stored serial numbers as they were typed, so one certificate may have
    /// several revocations.
    async fn undo_revocation(
        &self,
        wanted: &Revocation,
        dry_run: bool,
    ) -> Result<RevocationChanged, MetadataError> {
        let mut stored = self.revocations().list.clone();
        stored.retain(|revocation| {
            revocation.principal == wanted.principal && revocation.has_serial(&wanted.serial)
        });
        if stored.is_empty() {
            return Err(MetadataError::invalid(format!(
                "there is no such revocation of {}: see quorate cert revoke --list",
                wanted.principal
            )));
        }
        for revocation in stored.into_iter().filter(|_| !dry_run) {
            let undo = true;
            self.propose_and_apply(Command::Revocation(RevocationCommand { revocation, undo }))
                .await?;
        }
        Ok(RevocationChanged {
            revocation: to_text(wanted),
            withdrawn: Bounded::clipped([]),
            left_open: Bounded::clipped([]),
        })
    }

    fn checked_principal(&self, text: &str) -> Result<String, MetadataError> {
        let cluster = &self.shared.config.cluster;
        let domain = TrustDomain::parse(cluster)
            .map_err(|error| MetadataError::invalid(error.to_string()))?;
        let principal = Principal::parse(&format!("spiffe://{cluster}/{text}"), &domain);
        match principal.map(|principal| principal.role()) {
            Ok(Role::Client | Role::Admin | Role::Gateway) => Ok(text.to_owned()),
            Ok(Role::Broker) => Err(MetadataError::invalid(
                "a broker keeps its rights until `quorate cluster remove`",
            )),
            Ok(Role::Join) => Err(MetadataError::invalid(
                "a join token ends with `quorate cert token --withdraw`",
            )),
            Err(_) => Err(MetadataError::invalid(format!(
                "`{}` is not a principal: write client/NAME, admin/NAME or gateway/NAME{}",
                text.escape_debug(),
                spelling_hint(text)
            ))),
        }
    }
}

/// A serial number as the bytes in a certificate, which is the only form that brokers of version
/// 0.2 recognise.
fn checked_serial(text: &str) -> Result<String, MetadataError> {
    if text.is_empty() {
        return Ok(String::new());
    }
    let text = text.trim().to_ascii_lowercase();
    let number = ["serial=", "0x"]
        .iter()
        .fold(text.as_str(), |text, start| text.trim_start_matches(start));
    let digits = number.replace([':', ' '], "");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(MetadataError::invalid(
            "the serial number must be hexadecimal, as `quorate cert show` or `openssl x509 -serial` prints it",
        ));
    }
    let digits = digits.trim_start_matches('0');
    let padding = match digits.len() % 2 {
        1 => "0",
        _ if digits.starts_with(|first| first < '8') => "",
        _ => "00",
    };
    if padding.len() + digits.len() > SERIAL_DIGITS_MAX {
        return Err(MetadataError::invalid(format!(
            "the serial number has more than {SERIAL_DIGITS_MAX} digits: revoke the principal without --serial"
        )));
    }
    Ok(format!("{padding}{digits}"))
}

fn to_text(revocation: &Revocation) -> RevocationText {
    RevocationText {
        principal: Text::clipped(&revocation.principal),
        serial: Text::clipped(&revocation.serial),
        issued_until_us: revocation.issued_until_us,
        banned: revocation.banned,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serial_number_is_stored_as_in_a_certificate() {
        for (typed, stored) in [
            ("", ""),
            ("9F31", "009f31"),
            ("serial=9F31\n", "009f31"),
            ("00:9f:31", "009f31"),
            ("0x7f31", "7f31"),
            ("00007f 31", "7f31"),
            ("b", "0b"),
            ("0", "00"),
        ] {
            assert_eq!(checked_serial(typed).unwrap(), stored);
        }
        assert!(checked_serial(&"7".repeat(SERIAL_DIGITS_MAX)).is_ok());
        // Without digits it would stand for all credentials.
        for wrong in [":", " ", "0x", "9g", &"8".repeat(SERIAL_DIGITS_MAX)] {
            assert!(checked_serial(wrong).is_err(), "{wrong}");
        }
    }
}
