//! `quorate cert issue ROLE NAME`: issues a certificate.

use std::path::PathBuf;
use std::time::Duration;

use quorate_certs::{Authority, IssueRequest, Role};

use crate::commands::cert::issued;
use crate::commands::cert::issued::IssuedOutput;
use crate::failure::Failure;
use crate::input::{file, values};
use crate::invocation::Invocation;
use crate::process::clock;

/// Arguments of `cert issue`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Role: broker, client, admin or gateway
    #[arg(value_name = "ROLE")]
    role: Role,
    /// Name of the broker, client, administrator or gateway
    name: String,
    /// Directory that `quorate cert init` created
    #[arg(long, value_name = "DIR")]
    ca: PathBuf,
    /// Directory for the new files [default: in the CA directory, such as clients/NAME]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Host name or address at which the broker is reached; required for brokers, may be repeated
    #[arg(long = "san", value_name = "HOST", value_delimiter = ',')]
    sans: Vec<String>,
    /// Lifetime, such as 12h or 90d [default: 30d for brokers, 7d for others]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    ttl: Option<Duration>,
    /// Certify the public key of this signing request (PEM) instead of creating a key
    #[arg(long, value_name = "FILE")]
    csr: Option<PathBuf>,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<(), Failure> {
    let csr = arguments
        .csr
        .as_deref()
        .map(|path| file::read_text(path, quorate_pem::FILE_BYTES_MAX))
        .transpose()?;
    let authority =
        Authority::load(&arguments.ca).map_err(|error| Failure::usage(error.to_string()))?;
    let issued = authority
        .issue(&IssueRequest {
            role: arguments.role,
            name: arguments.name,
            sans: arguments.sans,
            ttl: arguments.ttl,
            csr,
            out: arguments.out,
            now: clock::wall(),
        })
        .map_err(|error| Failure::usage(error.to_string()))?;
    if invocation.output.is_json() {
        return invocation.output.object(&IssuedOutput::from(&issued));
    }
    invocation.output.line(issued::summary(&issued))
}
