//! `quorate bench pub --spool`: measures a spool, and prints the rates.

use std::path::Path;

use quorate_bench::{Params, RunProgress, SpoolRates};

use crate::client::settings::Settings;
use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::output::Output;
use crate::output::delay_notes::size_text;
use crate::process::runtime;
use crate::tools::bench::cluster::BenchCluster;
use crate::tools::bench::progress::ProgressReporter;
use crate::tools::bench::{Arguments, Workload};

pub(super) fn run(
    arguments: &Arguments,
    directory: &Path,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    if !matches!(arguments.workload, Workload::Pub) {
        return Err(Failure::usage("--spool supports only `pub`"));
    }
    let params = arguments.params();
    Params {
        messages: 0,
        ..params.clone()
    }
    .validate()?;
    arguments.check_links()?;
    let measure = async |settings: &Settings, _: Option<&mut BenchCluster>| {
        let pairs = settings.pairs();
        let measuring = settings.with_client(async |client| {
            let reporter = ProgressReporter::new(&invocation.output, &params);
            let report = |progress: RunProgress<'_>| reporter.report(progress);
            Ok(quorate_bench::measure_spool(client, &pairs, &params, directory, &report).await?)
        });
        measuring.await
    };
    runtime::run(async {
        let rates = Box::pin(arguments.with_cluster(&params, invocation, measure)).await?;
        print(&rates, &invocation.output).map(|()| Exit::Done)
    })
}

fn print(rates: &SpoolRates, output: &Output) -> Result<(), Failure> {
    if output.is_json() {
        return output.object(rates);
    }
    let rate = |per_s: f64| {
        format!(
            "{per_s:.0} msg/s, {:.1} MB/s",
            per_s * rates.size_bytes as f64 / 1e6
        )
    };
    let (size, files) = (
        size_text(rates.size_bytes as u64),
        size_text(rates.spool_bytes),
    );
    output.line(format_args!(
        "{} messages of {size}, {files} in the spool",
        rates.messages
    ))?;
    if let Some(send) = &rates.send_us {
        output.line(format_args!(
            "one send   p50 {} us, p99 {} us",
            send.p50, send.p99
        ))?;
    }
    output.line(format_args!("accepting  {}", rate(rates.accepted_per_s)))?;
    output.line(format_args!("opening    {:.1} ms", rates.open_ms))?;
    let ratio = rates.drained_per_s / rates.producer_per_s;
    output.line(format_args!(
        "draining   {}: {ratio:.2} x the producer",
        rate(rates.drained_per_s)
    ))?;
    output.line(format_args!("producer   {}", rate(rates.producer_per_s)))
}
