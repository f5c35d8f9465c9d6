//! The parameters of a run that [`Params`] cannot gain, because programs construct it.

use serde::{Deserialize, Serialize};

use crate::error::BenchError;
use crate::params::{Mode, Params};
use crate::payload::{JSON_BYTES_MIN, PayloadKind};

/// Further parameters of a run. A report has them among its `params`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadOptions {
    /// What messages contain.
    pub payload: PayloadKind,
    /// For `sub`: each consumer reads the topic again until the measured time has passed.
    pub reread: bool,
}

impl LoadOptions {
    /// Checks that they suit the other parameters.
    ///
    /// # Errors
    /// They do not; the error names the flag.
    pub fn validate(self, params: &Params) -> Result<(), BenchError> {
        let refuse = |name, problem| Err(BenchError::Parameter { name, problem });
        if self.payload == PayloadKind::Json && params.size_bytes < JSON_BYTES_MIN {
            refuse("--size", "must be at least 64B with --payload json")
        } else if self.reread && params.mode != Mode::Sub {
            refuse("--reread", "needs `sub`")
        } else {
            Ok(())
        }
    }

    /// The options in the `params` of a report.
    pub(crate) fn of(params: &serde_json::Value) -> Result<Self, BenchError> {
        Self::deserialize(params).map_err(|error| {
            BenchError::Compare(format!("the parameters of the report are invalid: {error}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_do_not_suit_the_workload_are_refused() {
        let options = LoadOptions {
            payload: PayloadKind::Json,
            reread: true,
        };
        let valid = |mode, size_bytes| {
            let params = Params {
                size_bytes,
                ..Params::new(mode)
            };
            options.validate(&params).is_ok()
        };
        assert!(valid(Mode::Sub, JSON_BYTES_MIN));
        assert!(!valid(Mode::Sub, JSON_BYTES_MIN - 1));
        assert!(!valid(Mode::Pub, JSON_BYTES_MIN));
    }
}
