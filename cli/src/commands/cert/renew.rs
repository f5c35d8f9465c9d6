//! `quorate cert renew`: renews a client's certificate through a broker, or with the CAs on this
//! machine.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_certs::{Authority, IssueError};
use serde::Serialize;

use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::cert::issued;
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::output::Output;
use crate::process::signals::Stop;
use crate::process::{clock, runtime};

/// After a failure, the retry delay is the interval divided by this.
const RETRY_DIVISOR: u32 = 10;
const OTHER_CA_HELP: &str = "a certificate of a removed CA or of another cluster cannot be renewed: get a new one with \
     `quorate cert token` and `quorate join`, or with `quorate cert issue`";

/// Arguments of `cert renew`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Directory with ca.pem, cert.pem and key.pem [default: the files of the context]
    #[arg(value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Shorten the lifetime, such as to 12h; later renewals keep the shorter lifetime
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    ttl: Option<Duration>,
    /// Renew at this interval until stopped, for programs that do not renew their own certificate
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    every: Option<Duration>,
    /// Renew offline with the CAs in this directory, even if the certificate has expired
    #[arg(long, value_name = "DIR", conflicts_with = "every")]
    ca_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Serialize)]
struct RenewedOutput {
    cert_file: String,
    not_after: String,
}

pub(super) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let mut settings = invocation.settings(&arguments.connection)?;
    if let Some(dir) = &arguments.dir {
        settings.use_directory(dir)?;
    }
    if settings.get("client.cert_pem").is_some() {
        let message =
            "the certificate is given as text in `client.cert_pem`, so there is no file to renew";
        return Err(Failure::usage(message).with_help("name the file with --cert-file FILE"));
    }
    if let Some(ca_dir) = &arguments.ca_dir {
        return renew_offline(&settings, ca_dir, arguments.ttl, &invocation.output);
    }
    let ttl = arguments.ttl.unwrap_or_default();
    let output = &invocation.output;
    match arguments.every {
        None => runtime::run(renew(&settings, ttl, output)),
        Some(every) => {
            let every = every.max(Duration::from_secs(1));
            runtime::run(repeat(&settings, ttl, every, output))
        }
    }
}

async fn renew(settings: &Settings, ttl: Duration, output: &Output) -> Result<Exit, Failure> {
    let renewed = settings
        .with_client(async |client| Ok(client.renew_certificate().lifetime(ttl).await?))
        .await?;
    note_shorter(ttl, renewed.not_after, output);
    print(&renewed.file, renewed.not_after, output)
}

fn renew_offline(
    settings: &Settings,
    ca_dir: &Path,
    ttl: Option<Duration>,
    output: &Output,
) -> Result<Exit, Failure> {
    let file = settings
        .get("client.cert_file")
        .map(Path::new)
        .ok_or_else(|| {
            Failure::usage("no certificate to renew, because no context is selected")
                .with_help("name it with --cert-file FILE")
        })?;
    let unusable = |error: String| {
        Failure::identity(error).with_help("--ca-dir must be the directory with the CAs of the cluster and their keys, which only root may read on a broker's host")
    };
    let authority = Authority::load(ca_dir).map_err(|error| unusable(error.to_string()))?;
    let renewed = authority
        .renew_file(file, ttl, clock::wall())
        .map_err(|error| match error {
            IssueError::IssuedElsewhere { .. } => {
                Failure::identity(error.to_string()).with_help(OTHER_CA_HELP)
            }
            IssueError::AuthorityKey { .. } | IssueError::KeyMismatch { .. } => {
                unusable(error.to_string())
            }
            _ => Failure::identity(error.to_string()),
        })?;
    // With only --cert-file, the setting is that of the context, and not that of the holder.
    let configured = settings.get("client.ca_file").map(PathBuf::from);
    let configured = configured.filter(|file| file.is_file());
    let beside = file.with_file_name("ca.pem");
    update_ca_files(&authority, [beside].into_iter().chain(configured), output)?;
    note_shorter(ttl.unwrap_or_default(), renewed.not_after, output);
    print(file, renewed.not_after, output)
}

/// Adds a new CA of the brokers, as a renewal through a broker does.
fn update_ca_files(
    authority: &Authority,
    files: impl Iterator<Item = PathBuf>,
    output: &Output,
) -> Result<(), Failure> {
    let help = "the client's CA file needs the contents of peer-ca.pem in --ca-dir";
    let mut is_found = false;
    for file in files {
        is_found |= authority.update_ca_file(&file).map_err(|error| {
            let file = file.display();
            let message =
                format!("the certificate was renewed, but {file} was not updated: {error}");
            Failure::identity(message).with_help(help)
        })?;
    }
    if !is_found {
        output.remark("found no CA file of this cluster to update", help);
    }
    Ok(())
}

/// Warns if the certificate's lifetime is less than half of `--ttl`.
fn note_shorter(ttl: Duration, not_after: SystemTime, output: &Output) {
    if not_after.duration_since(clock::wall()).unwrap_or_default() < ttl / 2 {
        output.note("warning: a renewal cannot lengthen the lifetime; `quorate cert issue` or a join token gives a longer one");
    }
}

fn print(file: &Path, not_after: SystemTime, output: &Output) -> Result<Exit, Failure> {
    if output.is_json() {
        output.object(&RenewedOutput {
            cert_file: issued::text(file),
            not_after: quorate_json::timestamp(not_after),
        })?;
    } else {
        let until = quorate_json::seconds(not_after);
        output.line(format_args!("{}  until {until}", file.display()))?;
    }
    output.flush()?;
    Ok(Exit::Done)
}

async fn repeat(
    settings: &Settings,
    ttl: Duration,
    every: Duration,
    output: &Output,
) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    loop {
        let pause = match renew(settings, ttl, output).await {
            Ok(_) => every,
            Err(failure) => {
                output.failure(&failure);
                every / RETRY_DIVISOR
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = stop.requested() => return Ok(Exit::Done),
        }
    }
}
