//! Warns an administrator that access rules have no effect while one rule allows every client
//! everything.

use quorate::ErrorCode;
use quorate::admin::{AccessRule, Admin};

use crate::failure::Failure;
use crate::output::Output;

/// The rules that leave a cluster open.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OpenCluster {
    /// The warning.
    pub(crate) message: String,
    /// How to close the cluster.
    pub(crate) help: String,
}

impl OpenCluster {
    /// `None` if the cluster is closed, or this client may not read the rules.
    pub(crate) async fn find(admin: &Admin) -> Result<Option<Self>, Failure> {
        match admin.access_rules().await {
            Ok(rules) => Ok(Self::of(&rules.rules)),
            Err(error) if error.code() == ErrorCode::AUTHORIZATION_FAILED => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Warns after a command has succeeded; an error here is only a warning too.
    pub(crate) async fn warn(admin: &Admin, output: &Output) {
        match Self::find(admin).await {
            Ok(Some(open)) if !output.is_quiet() => output.remark(&open.message, &open.help),
            Ok(_) => {}
            Err(failure) => output.warning(&failure),
        }
    }

    fn of(rules: &[AccessRule]) -> Option<Self> {
        let opens = |rule: &&AccessRule| {
            !rule.denies
                && matches!(rule.principals.as_str(), "*" | "client/*")
                && rule.on == "*"
                && rule.actions.split(',').any(|action| action == "all")
        };
        let ids: Vec<_> = rules
            .iter()
            .filter(opens)
            .map(|rule| rule.id.to_string())
            .collect();
        let first = ids.first()?;
        let except = if rules.iter().any(|rule| rule.denies) {
            ", unless a rule denies it"
        } else {
            ""
        };
        Some(Self {
            message: format!(
                "the cluster is open: rule {first} allows every client to publish to, read and delete every topic{except}"
            ),
            help: format!(
                "close it with `quorate acl remove {}`; `quorate acl suggest` prints rules for the current clients",
                ids.join(" ")
            ),
        })
    }
}
