//! Validates the name of a consumer group.

use quorate_protocol::Text;

use crate::error::{Error, Result};

/// The name of a group on the wire. A longer one would name another group if it were cut.
pub(crate) fn group_name(name: &str) -> Result<Text<128>> {
    if name.is_empty() {
        return Err(Error::invalid("the name of the consumer group is empty"));
    }
    Text::try_from(name)
        .map_err(|error| Error::invalid(format!("name of a consumer group: {error}")))
}
