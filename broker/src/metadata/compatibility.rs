//! A method that [`Metadata`] offered in version 0.2. It delegates to the authorizer's policy.

use crate::auth::Policy;
use crate::metadata::handle::Metadata;

#[doc(hidden)]
impl Metadata {
    /// Resolves at the next change of the access rules, revocations or gateway tokens.
    #[deprecated = "use `Monitor::authorizer().changed()`"]
    pub fn access_changed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.policy().changed()
    }
}
