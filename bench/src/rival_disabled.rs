//! Replaces `rival` in a build without the feature `rivals`.

use std::fmt;
use std::future::Ready;
use std::net::Ipv4Addr;
use std::str::FromStr;

use crate::error::BenchError;
use crate::params::Params;
use crate::rival_setup::RivalSetup;
use crate::schema::{Report, RivalReport};
use crate::workload::RunEnvironment;

/// Another broker. This build supports none, so there are no values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rival {}

impl FromStr for Rival {
    type Err = String;

    fn from_str(_: &str) -> Result<Self, String> {
        Err("this build cannot measure other brokers; build it with --features rivals".into())
    }
}

impl fmt::Display for Rival {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

impl Rival {
    /// Cannot be called.
    ///
    /// # Errors
    /// None.
    pub const fn check(self, _: &Params) -> Result<(), BenchError> {
        match self {}
    }

    /// Cannot be called.
    ///
    /// # Errors
    /// None.
    pub fn run(
        self,
        _: &RunEnvironment<'_>,
        _: &Params,
        _: &Report,
        _: &RivalSetup,
    ) -> Ready<Result<RivalReport, BenchError>> {
        match self {}
    }
}

/// The servers of rivals, of which this build has none.
#[derive(Debug, Default)]
pub struct RivalServers;

impl RivalServers {
    /// No servers.
    #[must_use]
    pub const fn at(_: Option<Ipv4Addr>) -> Self {
        Self
    }

    /// Cannot be called.
    pub fn measure(
        &mut self,
        rival: Rival,
        _: &RunEnvironment<'_>,
        _: &Params,
        _: &Report,
        _: &RivalSetup,
    ) -> Ready<Result<RivalReport, BenchError>> {
        match rival {}
    }

    /// Does nothing.
    ///
    /// # Errors
    /// None.
    pub const fn stop(self) -> Result<(), BenchError> {
        Ok(())
    }
}
