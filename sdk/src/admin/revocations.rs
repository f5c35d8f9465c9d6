//! Refuses certificates before they expire.

use std::future::IntoFuture;
use std::pin::Pin;
use std::time::SystemTime;

use quorate_protocol::{
    ChangeRevocation, JoinTokenInfo, ListRevocations, RevocationList, RevocationText, Text, rpc,
};

use crate::admin::join::JoinTokenSummary;
use crate::admin::{Admin, LostAnswer, Repeat};
use crate::error::{Error, Result};
use crate::runtime::any_executor::on_any_executor;
use crate::runtime::clock::time_of;

/// The refusal of a principal's certificates, HTTP tokens and logins.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Revocation {
    /// The principal, such as `client/billing`.
    pub principal: String,
    /// The serial number of the only refused certificate, in hexadecimal; `None`: everything that
    /// the principal has.
    pub serial: Option<String>,
    /// What was issued later is accepted, unless the principal is banned.
    pub issued_until: SystemTime,
    /// New certificates are refused too.
    pub banned: bool,
}

/// A revocation, and what it did to join tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RevocationReport {
    /// The revocation as it is stored.
    pub revocation: Revocation,
    /// The open join tokens that were withdrawn, because the principal made them or they were for
    /// it.
    pub withdrawn: Vec<JoinTokenSummary>,
    /// The join tokens that still work, although the principal may have made them: those from
    /// before feature level 3 have no author. Always `Some`.
    pub left_open: Option<Vec<JoinTokenSummary>>,
}

impl From<&RevocationText> for Revocation {
    fn from(revocation: &RevocationText) -> Self {
        let serial = Some(revocation.serial.to_string());
        Self {
            principal: revocation.principal.to_string(),
            serial: serial.filter(|serial| !serial.is_empty()),
            issued_until: time_of(revocation.issued_until_us),
            banned: revocation.banned,
        }
    }
}

impl Admin {
    /// Refuses the certificates, HTTP tokens and logins that a principal such as `client/billing`
    /// has now, ends its connections, and withdraws the join tokens that it made or that are for
    /// it. A ban stays. Await the returned builder.
    pub fn revoke(&self, principal: &str) -> Revoke {
        Revoke {
            admin: self.clone(),
            principal: principal.to_owned(),
            serial: String::new(),
            ban: false,
            undo: false,
            dry_run: false,
        }
    }

    /// Undoes [`Admin::revoke`]. Await the returned builder.
    pub fn undo_revocation(&self, principal: &str) -> Revoke {
        Revoke {
            undo: true,
            ..self.revoke(principal)
        }
    }

    /// Returns the revocations, ordered by principal.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is not an
    /// administrator.
    pub async fn revocations(&self) -> Result<Vec<Revocation>> {
        let request = ListRevocations {
            principal: Text::clipped(""),
        };
        let list: RevocationList = self.ask(rpc::LIST_REVOCATIONS, &request).await?;
        Ok(list.revocations.iter().map(Revocation::from).collect())
    }
}

/// Refuses or accepts certificates when awaited.
///
/// Every broker applies the change within milliseconds; a partitioned broker applies it later.
/// Fails if there is no such principal, or if this client is not an administrator. If no answer
/// comes within `client.request_timeout_ms`, the outcome of the error is `Unknown`.
///
/// If this future is dropped, the change may or may not be made.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is awaited"]
pub struct Revoke {
    admin: Admin,
    principal: String,
    serial: String,
    ban: bool,
    undo: bool,
    dry_run: bool,
}

impl Revoke {
    /// Only the certificate with this serial number, in hexadecimal. Those that were renewed from
    /// it have others.
    pub fn serial(mut self, serial: &str) -> Self {
        serial.clone_into(&mut self.serial);
        self
    }

    /// Refuses new certificates of the principal too.
    pub fn ban(mut self) -> Self {
        self.ban = true;
        self
    }

    /// Checks the request, but changes nothing.
    pub fn dry_run(mut self) -> Self {
        self.dry_run = true;
        self
    }

    /// Makes the change as awaiting the builder does, and also returns the join tokens that it
    /// concerns.
    ///
    /// If this future is dropped, the change may or may not be made.
    ///
    /// # Errors
    /// See [`Revoke`].
    pub async fn report(self) -> Result<RevocationReport> {
        let too_long = |what: &str| Error::invalid(format!("the {what} is too long"));
        let request = ChangeRevocation {
            principal: Text::try_from(self.principal).map_err(|_| too_long("principal"))?,
            serial: Text::try_from(self.serial).map_err(|_| too_long("serial number"))?,
            ban: self.ban,
            undo: self.undo,
            dry_run: self.dry_run,
        };
        let lost_answer = LostAnswer {
            maybe_done: "the certificates may have been revoked or accepted".to_owned(),
            check_with: "quorate cert revoke --list".to_owned(),
        };
        let admin = &self.admin;
        let once = Repeat::Forbidden;
        let changed = admin
            .change(rpc::REVOKE, &request, once, &lost_answer)
            .await?;

        let tokens = |tokens: &[JoinTokenInfo]| tokens.iter().map(JoinTokenSummary::from).collect();
        Ok(RevocationReport {
            revocation: Revocation::from(&changed.revocation),
            withdrawn: tokens(&changed.withdrawn),
            left_open: Some(tokens(&changed.left_open)),
        })
    }
}

impl IntoFuture for Revoke {
    type Output = Result<Revocation>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(on_any_executor(async move {
            Ok(self.report().await?.revocation)
        }))
    }
}
