//! Refuses certificates before they expire.

use std::future::IntoFuture;
use std::pin::Pin;
use std::time::SystemTime;

use quorate_protocol::ChangeRevocation;
use quorate_protocol::ListRevocations;
use quorate_protocol::RevocationList;
use quorate_protocol::RevocationText;
use quorate_protocol::Text;
use quorate_protocol::rpc;

use crate::admin::Admin;
use crate::admin::LostAnswer;
use crate::admin::Repeat;
use crate::clock::time_of;
use crate::error::Error;
use crate::error::Result;

/// The refusal of a principal's certificates, HTTP tokens and logins.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Revocation {
    /// The principal, such as `client/billing`.
    pub principal: String,
    /// The serial number of the only refused certificate, in hexadecimal; `None`: everything that the principal has.
    pub serial: Option<String>,
    /// What was issued later is accepted, unless the principal is banned.
    pub issued_until: SystemTime,
    /// New certificates are refused too.
    pub banned: bool,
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
    /// Refuses the certificates, HTTP tokens and logins that a principal such as `client/billing` has now, and ends its
    /// connections. Await the returned builder.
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

    /// Accepts again what [`Admin::revoke`] has refused. Await the returned builder.
    pub fn undo_revocation(&self, principal: &str) -> Revoke {
        Revoke {
            undo: true,
            ..self.revoke(principal)
        }
    }

    /// Returns the revocations, ordered by principal.
    ///
    /// If this future is dropped, the request ends.
    ///
    /// # Errors
    /// No broker answers within `client.request_timeout_ms`, or this client is no administrator.
    pub async fn revocations(&self) -> Result<Vec<Revocation>> {
        let question = ListRevocations {
            principal: Text::clipped(""),
        };
        let list: RevocationList = self.ask(rpc::LIST_REVOCATIONS, &question).await?;
        Ok(list.revocations.iter().map(Revocation::from).collect())
    }
}

/// Refuses or accepts certificates when awaited.
///
/// Every broker follows within milliseconds; one that is cut off from the others hears of it later. Fails if there is no such
/// principal, if this client is no administrator, or if the cluster still has the feature level of an earlier version. If no
/// answer comes within `client.request_timeout_ms`, the outcome of the error is `Unknown`.
///
/// If this future is dropped, the change may be made or not.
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
    /// Only the certificate with this serial number, in hexadecimal. Those that were renewed from it have others.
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

    async fn change(self) -> Result<Revocation> {
        let too_long = |what: &str| Error::invalid(format!("the {what} is too long"));
        let question = ChangeRevocation {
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
        let changed: RevocationText = self
            .admin
            .change(
                rpc::CHANGE_REVOCATION,
                &question,
                Repeat::Forbidden,
                &lost_answer,
            )
            .await?;
        Ok(Revocation::from(&changed))
    }
}

impl IntoFuture for Revoke {
    type Output = Result<Revocation>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.change())
    }
}
