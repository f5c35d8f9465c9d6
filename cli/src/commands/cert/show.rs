//! `quorate cert show FILE`: shows the content of each certificate in a file.

use std::path::{Path, PathBuf};

use quorate_broker::{Environment, identify_certificate};
use quorate_certs::CertificateReport;
use serde::Serialize;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::encoding;
use crate::process::clock;
use crate::server::config;
use crate::server::failures::start_failed;

/// Arguments of `cert show`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Certificate file (PEM)
    file: PathBuf,
    /// Configuration of a broker: also show the identity rule that applies there, and the principal
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

#[derive(Serialize)]
struct CertificateOutput {
    identity: Option<String>,
    subject: String,
    issuer: String,
    authority: bool,
    development: bool,
    serial: String,
    not_before: String,
    not_after: String,
    expired: bool,
    usages: Vec<&'static str>,
    sans: Vec<String>,
    #[serde(flatten)]
    mapping: Option<MappingOutput>,
    /// The certificates after the first one of a file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    others: Vec<Self>,
}

/// What a broker makes of the certificate.
#[derive(Serialize)]
struct MappingOutput {
    /// From 1; null if the broker has no rules.
    rule: Option<usize>,
    /// Where the rule is written.
    #[serde(skip)]
    source: String,
    name: String,
    principal: String,
}

pub(super) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<(), Failure> {
    let reports = quorate_certs::inspect_all(&arguments.file)
        .map_err(|error| Failure::identity(error.to_string()))?;
    let Some((report, others)) = reports.split_first() else {
        unreachable!("a file without a certificate is an error");
    };
    let mut first = line(report);
    if let Some(config) = &arguments.config {
        first.mapping = Some(mapping(&arguments.file, config, invocation)?);
    }
    if invocation.output.is_json() {
        first.others = others.iter().map(line).collect();
        return invocation.output.object(&first);
    }
    print(first, report, invocation)?;
    for report in others {
        invocation.output.line("")?;
        print(line(report), report, invocation)?;
    }
    Ok(())
}

fn print(
    line: CertificateOutput,
    report: &CertificateReport,
    invocation: &Invocation,
) -> Result<(), Failure> {
    let rows = [
        (
            "identity",
            line.identity.unwrap_or_else(|| "none".to_owned()),
        ),
        ("subject", line.subject),
        ("issuer", line.issuer),
        (
            "authority",
            if line.authority { "yes" } else { "no" }.to_owned(),
        ),
        ("serial", line.serial),
        ("not before", quorate_json::seconds(report.not_before)),
        ("not after", quorate_json::seconds(report.not_after)),
        (
            "expired",
            if line.expired { "yes" } else { "no" }.to_owned(),
        ),
        ("used as", line.usages.join(", ")),
        ("hosts", line.sans.join(", ")),
    ];
    let mapped = line.mapping.into_iter().flat_map(|mapping| {
        let rule = match mapping.rule {
            Some(number) => format!("{number} ({})", mapping.source),
            None => "none; the broker has no identity rules".to_owned(),
        };
        [
            ("rule", rule),
            ("name", mapping.name),
            ("principal", mapping.principal),
        ]
    });
    for (name, value) in rows.into_iter().chain(mapped) {
        invocation.output.line(format_args!("{name:<11} {value}"))?;
    }
    Ok(())
}

fn mapping(file: &Path, broker: &Path, invocation: &Invocation) -> Result<MappingOutput, Failure> {
    let config = config::load(Some(broker), invocation)?;
    let pem = quorate_pem::read_file(file).map_err(|error| Failure::file("read", file, &error))?;
    let found = identify_certificate(&config, &Environment::machine(), &pem);
    let found = found
        .map_err(|error| start_failed(&error))?
        .map_err(|cause| {
            let (broker, file) = (broker.display(), file.display());
            let cause = encoding::visible(cause.as_bytes());
            Failure::identity(format!("a broker with {broker} refuses {file}: {cause}")).with_help(
                "use another certificate, or correct [[identity]] and [tls] on every broker",
            )
        })?;
    let source = found.rule.and_then(|number| config.rule_source(number));
    Ok(MappingOutput {
        rule: found.rule,
        source: source.map(ToString::to_string).unwrap_or_default(),
        name: encoding::visible(found.name.as_bytes()),
        principal: found.principal.short_name(),
    })
}

fn line(report: &CertificateReport) -> CertificateOutput {
    CertificateOutput {
        identity: report.identity.as_ref().map(ToString::to_string),
        subject: encoding::visible(report.subject.as_bytes()),
        issuer: encoding::visible(report.issuer.as_bytes()),
        authority: report.authority,
        development: report.development,
        serial: report.serial.clone(),
        not_before: quorate_json::timestamp(report.not_before),
        not_after: quorate_json::timestamp(report.not_after),
        expired: report.not_after < clock::wall(),
        usages: report.usages.clone(),
        sans: report.sans.clone(),
        mapping: None,
        others: Vec::new(),
    }
}
