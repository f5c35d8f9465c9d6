//! Lists and deletes the names of producers.

use std::time::SystemTime;

use quorate_protocol::{ListProducerNames, SelectProducerNames, Text, rpc};

use crate::admin::{Admin, LostAnswer, Repeat};
use crate::error::{Error, Result};
use crate::group::stored_member_name;
use crate::runtime::clock::time_of;

/// A name that a principal has used as `producer.name`. A name of a group member is listed as
/// `member-` and a hash.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProducerName {
    /// The name.
    pub name: String,
    /// Its principal, such as `client/billing`. `None` if that has used no name since the cluster
    /// reached feature level 5.
    pub principal: Option<String>,
    /// When a producer with this name was last opened; it may still be running. `None` if that was
    /// below feature level 5.
    pub last_opened: Option<SystemTime>,
}

impl ProducerName {
    /// The name under which a member of a group is listed.
    #[doc(hidden)]
    #[must_use]
    pub fn of_member(group: &str, member: &str) -> String {
        stored_member_name(group, member)
    }
}

impl Admin {
    /// Returns the names of producers that match a pattern, in which `*` stands for any characters:
    /// those of one principal, or with `None` of all. They are ordered by principal and name.
    ///
    /// If this future is dropped, the request is cancelled.
    ///
    /// # Errors
    /// The principal is not valid, no broker answers within `client.request_timeout_ms`, or this
    /// client is not authorized.
    pub async fn producer_names(
        &self,
        principal: Option<&str>,
        pattern: &str,
    ) -> Result<Vec<ProducerName>> {
        let mut request = ListProducerNames {
            names: selection(principal, pattern)?,
            ..ListProducerNames::default()
        };
        let mut names = Vec::new();
        loop {
            let page = self.ask(rpc::LIST_PRODUCER_NAMES, &request).await;
            let page = page?;
            let Some(last) = page.names.last() else {
                // Brokers order the principals by a hash.
                names.sort_by(|left: &ProducerName, right| left.principal.cmp(&right.principal));
                return Ok(names);
            };
            request.after = Some((last.owner, last.name.clone()));
            names.extend(page.names.iter().map(|listed| {
                let stored = (!listed.principal.is_empty()).then(|| listed.principal.as_str());
                ProducerName {
                    name: listed.name.to_string(),
                    principal: stored.or(principal).map(str::to_owned),
                    last_opened: listed.opened_us.map(time_of),
                }
            }));
        }
    }

    /// Deletes the names that [`Self::producer_names`] returns for the same arguments. A producer
    /// that still runs with such a name is not fenced by the next one of that name.
    ///
    /// If this future is dropped, the change may or may not be made.
    ///
    /// # Errors
    /// The principal is not valid, or this client is not an administrator. If no answer comes
    /// within `client.request_timeout_ms`, the outcome of the error is `Unknown`.
    pub async fn delete_producer_names(
        &self,
        principal: Option<&str>,
        pattern: &str,
    ) -> Result<()> {
        let request = selection(principal, pattern)?;
        let lost_answer = LostAnswer {
            maybe_done: "the names may have been deleted".to_owned(),
            check_with: "quorate producer list".to_owned(),
        };
        let op = rpc::DELETE_PRODUCER_NAMES;
        let deleting = self.change(op, &request, Repeat::Forbidden, &lost_answer);
        deleting.await.map(drop)
    }
}

/// Refuses a text that is empty or would be cut, because either could select other names.
fn selection(principal: Option<&str>, pattern: &str) -> Result<SelectProducerNames> {
    let selection = SelectProducerNames {
        principal: Text::clipped(principal.unwrap_or_default()),
        pattern: Text::clipped(pattern),
    };
    if principal.is_some_and(|text| text.is_empty() || text != selection.principal.as_str()) {
        return Err(Error::invalid(
            "a principal has 1 to 160 bytes, such as client/billing",
        ));
    }
    if pattern.is_empty() || pattern != selection.pattern.as_str() {
        return Err(Error::invalid(
            "a name or pattern of producers has 1 to 128 bytes",
        ));
    }
    Ok(selection)
}
