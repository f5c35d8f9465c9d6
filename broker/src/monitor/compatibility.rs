//! The access checks that [`Monitor`] offered in version 0.2. They delegate to the authorizer.

use std::sync::Arc;

use quorate_protocol::{Access, Permission};

use crate::auth::{AccessRules, Credential};
use crate::monitor::Monitor;

#[doc(hidden)]
impl Monitor {
    #[deprecated = "use `authorizer().rules()`"]
    #[must_use]
    pub fn access_rules(&self) -> Arc<AccessRules> {
        self.authorizer().rules()
    }

    #[deprecated = "use `authorizer().authorize()`"]
    pub fn check_access(
        &self,
        caller: Credential<'_>,
        permission: Permission,
        topic: Option<&str>,
    ) -> Result<(), String> {
        let authorizer = self.authorizer();
        authorizer
            .check_revocation(caller)
            .map_err(|revoked| revoked.to_string())?;
        let access = Access {
            topic,
            ..Access::to(permission)
        };
        let checked = authorizer.check(caller.principal, access);
        checked.map_err(|denied| denied.to_string())
    }

    #[deprecated = "use `authorizer().check_revocation()`"]
    pub fn check_revocation(&self, caller: Credential<'_>) -> Result<(), String> {
        let checked = self.authorizer().check_revocation(caller);
        checked.map_err(|revoked| revoked.to_string())
    }

    #[deprecated = "use `authorizer().changed()`"]
    pub fn access_changed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.authorizer().changed()
    }
}
