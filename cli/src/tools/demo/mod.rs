//! `quorate demo`: kills a partition leader under load, and verifies that no message is lost.

mod arguments;
pub(crate) mod processing_step;
mod publisher;
mod scenario;
mod subscriber;
mod summary;

pub(crate) use crate::tools::demo::arguments::Arguments;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;
use crate::local;
use crate::local::{ClusterOptions, Layout};
use crate::process::runtime;
use crate::process::signals::Stop;
use crate::tools::demo::scenario::Scenario;
use crate::tools::step_reporter::StepReporter;

const CLUSTER: ClusterOptions = ClusterOptions {
    nodes: Some(3),
    zones: None,
    base_port: Some(0),
    gateways: false,
};

/// Runs the demonstration; succeeds only if no message was lost, duplicated or reordered.
pub(crate) fn run(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    runtime::run(demonstrate(arguments, invocation))
}

async fn demonstrate(arguments: &Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    let steps = StepReporter::of_results(&invocation.output);
    let mut layout = Layout::prepare(None, CLUSTER)?;
    if arguments.keep {
        layout.keep();
    }
    let mut brokers = local::brokers(&layout, &invocation.overrides);
    let result = {
        let mut scenario = Scenario::new(arguments, &layout, &steps, &mut brokers);
        tokio::select! {
            result = scenario.run() => result,
            () = stop.requested() => Err(Failure::silent(Exit::Interrupted)),
            () = invocation.output.closed() => Err(Failure::silent(Exit::Done)),
        }
    };
    let stopped = if arguments.keep {
        local::stop(&mut brokers).await
    } else {
        // Temporary brokers are killed, not drained.
        local::kill(&mut brokers).await
    };
    let removed = layout.remove_if_temporary();
    if arguments.keep {
        let shown = layout.root().display();
        let kept = format_args!("data and logs: {shown}");
        invocation.output.note(kept);
    }
    let result = result?;
    result.print(&invocation.output)?;
    stopped
        .and(removed)
        .map(|()| if result.ok { Exit::Done } else { Exit::Failed })
}
