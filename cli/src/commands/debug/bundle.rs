//! `quorate debug bundle`: writes the diagnostics of all brokers to one file.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate::Client;
use serde_json::json;

use crate::client::settings;
use crate::commands::debug::collect::BundleContent;
use crate::commands::debug::{archive, collect};
use crate::failure::{Exit, Failure};
use crate::host::local_admin::AdminOptions;
use crate::invocation::Invocation;
use crate::logging;
use crate::output::{Output, encoding};
use crate::process::{clock, runtime};

/// Arguments of `debug bundle`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// New file for the bundle; `-` writes it to standard output [default:
    /// quorate-debug-CLUSTER-TIME.tar.gz]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    admin: AdminOptions,
}

/// The exit status is 3 if the bundle is incomplete.
pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    logging::start_client(invocation.verbose);
    let output = &invocation.output;
    let to_stdout = arguments.out.as_deref() == Some(Path::new("-"));
    if to_stdout && (output.is_terminal() || output.is_json()) {
        return Err(Failure::usage(
            "--out - writes an archive, which cannot go to a terminal or be combined with --json",
        )
        .with_help("redirect it, without --json: quorate debug bundle --out - > bundle.tar.gz"));
    }
    runtime::run(async {
        let client = arguments
            .admin
            .connect(invocation, Client::builder())
            .await?;
        let content = collect::collect(&client.admin()).await;
        settings::disconnect(&client).await;
        write(content?, arguments.out.as_deref(), to_stdout, output)
    })
}

fn write(
    mut content: BundleContent,
    out: Option<&Path>,
    to_stdout: bool,
    output: &Output,
) -> Result<Exit, Failure> {
    let now = clock::wall();
    let created = quorate_json::seconds(now);
    let cluster = collect::file_name(&content.cluster).unwrap_or_default();
    let name = format!(
        "quorate-debug-{cluster}-{}",
        created.replace([':', '-'], "")
    );
    let mut summary = json!({
        "cluster": content.cluster,
        "created": created,
        "version": env!("CARGO_PKG_VERSION"),
        "brokers": content.brokers,
        "missing": content.missing,
    });
    content
        .files
        .insert(0, ("bundle.json".to_owned(), format!("{summary:#}\n")));
    let packed = archive::pack(&name, &content.files, now)
        .map_err(|error| Failure::system("cannot pack the bundle", &error))?;
    if to_stdout {
        output.bytes(&packed)?;
    } else {
        let path = out.map_or_else(|| PathBuf::from(format!("{name}.tar.gz")), Path::to_owned);
        create(&path, &packed)?;
        if let Some(summary) = summary.as_object_mut() {
            summary.insert("file".to_owned(), path.display().to_string().into());
        }
        let files = encoding::counted(content.files.len(), "file");
        if output.is_json() {
            output.object(&summary)?;
        } else {
            output.line(format_args!(
                "wrote {}: {files}, {} bytes",
                path.display(),
                packed.len()
            ))?;
        }
    }
    output.flush()?;
    for missing in &content.missing {
        let file = missing.file.unwrap_or("the report");
        let owner = missing.broker.as_deref().unwrap_or("the cluster");
        let message = format!("the bundle lacks all or part of {file} of {owner}");
        let help = "for a broker that is down or older, add its log and the output of `quorate doctor` on its machine";
        output.warning(
            &Failure::local(message)
                .with_cause(&missing.reason)
                .with_help(help),
        );
    }
    Ok(if content.missing.is_empty() {
        Exit::Done
    } else {
        Exit::Partly
    })
}

/// An existing file is not replaced: others may have access to it.
fn create(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let created = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    let mut file = created.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::usage(format!("{} exists already", path.display()))
                .with_help("choose a new file with --out")
        }
        _ => Failure::file("write", path, &error)
            .with_help("choose another file with --out, or write to standard output with --out -"),
    })?;
    file.write_all(bytes)
        .and_then(|()| file.sync_all())
        .map_err(|error| {
            let failure = Failure::file("write", path, &error);
            match fs::remove_file(path) {
                Ok(()) => failure,
                Err(error) => {
                    failure.with_cause(format!("the incomplete file cannot be removed: {error}"))
                }
            }
        })
}
