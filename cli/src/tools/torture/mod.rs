//! `quorate torture`: kills, pauses and isolates brokers under load, slows their links, and checks
//! that no message is lost. With `--planned` it checks that clients do not notice planned work.

mod arguments;
mod balancing;
mod call_log;
mod client_tasks;
mod consumers;
mod copies;
mod fault_injector;
mod fault_plan;
mod growth;
mod handlings;
mod http;
mod jobs;
pub(crate) mod member_process;
mod members;
mod network;
mod other_version;
mod planned;
mod power;
mod producers;
mod rollback;
mod round;
mod slow_link;
mod summary;
mod topic;

use std::fs;
use std::time::Duration;

pub(crate) use crate::tools::torture::arguments::Arguments;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::local;
use crate::local::{ClusterOptions, ConfigKeys, Layout};
use crate::logging;
use crate::output::encoding;
use crate::process::runtime;
use crate::process::signals::Stop;
use crate::tools::random;
use crate::tools::step_reporter::StepReporter;
use crate::tools::torture::fault_injector::FaultInjector;
use crate::tools::torture::fault_plan::FaultPlan;
use crate::tools::torture::http::gateways::Gateways;
use crate::tools::torture::network::Network;
use crate::tools::torture::other_version::{OtherVersion, VersionPart};
use crate::tools::torture::power::{MountNamespace, PowerSupply};
use crate::tools::torture::producers::ValueSizes;
use crate::tools::torture::round::RoundRunner;
use crate::tools::torture::summary::Summary;
use crate::tools::torture::topic::retry;

/// The longest round: its history is held in memory.
const ROUND_MAX: Duration = Duration::from_secs(60);
/// Small segments, so that every run has many of them. `--set` overrides this.
const SEGMENT: (&str, &str) = ("storage.segment_bytes", "4MiB");
/// A topic without records that exists during the whole run.
const IDLE_TOPIC: &str = "torture-idle";
/// The file beside the data that lists every violation.
const FINDINGS: &str = "findings.txt";

/// Runs the test; succeeds only if every guarantee held.
pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    if ![1, 3, 5].contains(&arguments.brokers) {
        return Err(Failure::usage(format!(
            "--brokers {} is not 1, 3 or 5",
            arguments.brokers
        )));
    }
    if arguments.planned && arguments.brokers == 1 {
        let failure = Failure::usage("--planned needs other brokers that serve during a restart");
        return Err(failure.with_help("use --brokers 3 or 5"));
    }

    logging::start_client(invocation.verbose);
    let run = |namespace| runtime::run(Box::pin(test(arguments, invocation, namespace)));
    if arguments.power_cuts {
        power::isolate(arguments.file_system, |namespace| run(Some(namespace)))
    } else {
        run(None)
    }
}

/// With a mount namespace, the faults are power cuts.
async fn test(
    arguments: &Arguments,
    invocation: &Invocation,
    namespace: Option<MountNamespace>,
) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    let seed = arguments.seed.unwrap_or_else(random::fresh_seed);
    let options = ClusterOptions {
        nodes: Some(arguments.brokers),
        zones: None,
        base_port: Some(0),
        gateways: true,
    };
    let mut layout = Layout::prepare(None, options)?;
    let other = arguments
        .other_version
        .clone()
        .map(|program| OtherVersion::new(program, &layout));
    if arguments.first_program().is_some() {
        layout.write_configs(ConfigKeys::OfEveryVersion)?;
    }

    let mut summary = Summary::new(arguments.brokers, seed);
    let (result, cuts) = {
        let gateways = Gateways::new(&layout)?;
        let injector = fault_injector(invocation, &layout, seed)?;
        let mut power = namespace.map(|own| PowerSupply::new(own, arguments, &layout, seed));
        if let Some(power) = &mut power
            && let Err(failure) = power.create_disks().await
        {
            power.unmount().await?;
            return layout.remove_if_temporary().and(Err(failure));
        }

        let load = ValueSizes::MIXED.bytes_per_second(arguments.rate);
        let plan = FaultPlan::new(seed, arguments.brokers, load);
        let steps = StepReporter::of_progress(&invocation.output);
        let mut runner = RoundRunner::new(arguments, injector, plan, steps, seed, gateways);
        runner.other = other;
        runner.power = power;

        let result = tokio::select! {
            result = run_rounds(&mut runner, &layout, &mut summary) => result,
            () = stop.requested() => Err(Failure::silent(Exit::Interrupted)),
            // As text, standard output has only the summary.
            () = invocation.output.closed(), if invocation.output.is_json() => {
                Err(Failure::silent(Exit::Done))
            }
        };

        summary.add_faults(&runner.fault_counts, runner.steps.elapsed());
        summary.add_jobs(runner.job_verdicts.drain(..));
        summary.add_calls(&runner.calls.checker(), result.is_ok());
        summary.slow_links = runner.slow_links;

        local::kill(&mut runner.injector.brokers).await?;
        if let Some(power) = &mut runner.power {
            power.unmount().await?;
        }
        (result, runner.power.map(|power| power.counts))
    };

    match result {
        Err(failure) if failure.is_silent() => {
            return layout.remove_if_temporary().and(Err(failure));
        }
        Err(failure) => summary.fail(&failure),
        Ok(()) => {}
    }
    if let Some(cuts) = cuts {
        summary.add_cuts(cuts);
    }

    if arguments.keep || !summary.ok {
        layout.keep();
        let findings = layout.root().join(FINDINGS);
        let written = fs::write(&findings, summary.findings());
        written.map_err(|error| Failure::file("write", &findings, &error))?;
        summary.data = Some(layout.root().display().to_string());
    }
    layout.remove_if_temporary()?;

    summary.print(&invocation.output)?;
    Ok(if summary.ok { Exit::Done } else { Exit::Failed })
}

/// The brokers, not started yet, and the network between them.
fn fault_injector(
    invocation: &Invocation,
    layout: &Layout,
    seed: u64,
) -> Result<FaultInjector, Failure> {
    let network = Network::open(layout.ports(), seed)?;
    let segment = (SEGMENT.0.to_owned(), SEGMENT.1.to_owned());
    let settings = [&[segment], &*invocation.overrides].concat();
    let brokers = network.brokers(layout, &settings);
    Ok(FaultInjector { brokers, network })
}

/// Runs rounds until the time is over or a guarantee was broken.
async fn run_rounds(
    runner: &mut RoundRunner<'_>,
    layout: &Layout,
    summary: &mut Summary,
) -> Result<(), Failure> {
    let program = runner.arguments.first_program();
    for broker in &mut runner.injector.brokers {
        broker.set_program(program);
        // The faults should hit leaders, and the comparison of the replicas makes each broker lead.
        broker.forget_crashes();
    }
    local::start(&mut runner.injector.brokers).await?;

    let text = format!(
        "{} started; seed {}",
        encoding::counted(runner.arguments.brokers, "broker"),
        runner.seed
    );
    runner.steps.step("start", &text)?;

    let client = layout.connect().await?;
    if runner.other.is_some() {
        // Between two rounds a cluster without topics would raise its feature level, and no broker
        // could go back.
        retry(client.admin().create_topic(IDLE_TOPIC).if_not_exists()).await?;
    }
    if let Some(power) = &mut runner.power {
        power
            .run_control(&mut runner.injector, &runner.steps, &client)
            .await?;
    }

    let total = runner.arguments.time;
    let longest = match runner.other {
        Some(_) => ROUND_MAX.min(total / VersionPart::COUNT),
        None => ROUND_MAX,
    };
    let mut left = total;
    let mut number = 0;
    while !left.is_zero() && summary.ok {
        number += 1;
        let time = left.min(longest);
        let part = VersionPart::at(total - left, total);
        runner.begin_part(&client, part).await?;
        left -= time;
        summary.add(&Box::pin(runner.run(&client, layout, number, time)).await?);

        let violations = std::mem::take(&mut runner.group_violations);
        summary.compressed_batches = client.stats().batches_compressed;
        summary.balancer_rounds = runner.balancer_rounds;
        summary.add_groups(runner.group_counts, violations);
        summary.add_jobs(runner.job_verdicts.drain(..));
        summary.ok &= runner.calls.checker().violations().is_empty();
    }
    Ok(())
}
