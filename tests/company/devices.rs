//! A fleet of devices, each with its own client and one producer on one partition.

use std::time::Duration;

use quorate_tests::could_not_run;
use rustix::process::{Resource, getrlimit};
use tokio::time::sleep;

use crate::instances::Program;
use crate::memory::load_bytes;
use crate::probes::Probes;
use crate::site::Site;
use crate::size::Size;
use crate::worker::{self, Worker};

const MEMORY_MIB: u32 = 2048;
/// They share 20 identities, which keeps each below the 1,000 connections of a principal.
const DEVICES: u32 = 10_000;
/// Devices that connect at once.
const CONNECTING_MAX: usize = 100;
/// The default delivery timeout.
const WAVE_LIMIT: Duration = Duration::from_secs(30);
/// A client keeps one socket. These files are for further ones while it connects, and the test.
const SPARE_FILES: u64 = 1000;
/// A client reserves 2 MiB for receiving and touches little of it. If the allocator touches all,
/// this ends the fleet's growth before the machine runs out of memory.
const LOAD_BYTES_MAX: u64 = 10 << 30;

#[quorate_tests::test(full_load)]
async fn devices_with_one_producer_each_are_served() {
    let size = Size::from_env(MEMORY_MIB);
    let files = u64::from(size.of(DEVICES)) + SPARE_FILES;
    if getrlimit(Resource::Nofile)
        .current
        .is_some_and(|limit| limit < files)
    {
        return could_not_run("devices", &format!("it needs {files} open files"));
    }
    let site = match Site::start(size).await {
        Ok(site) => site,
        Err(why) => return could_not_run("devices", &why),
    };
    let program = Program {
        topic: site.create_topic("readings", 48).await,
        spread: 1,
        period: size.seconds(40, 4),
    };
    let mut probes = Probes::start(&site).await;
    let mut devices = Vec::new();
    let connecting = async {
        connect(&site, &program, &mut devices).await;
        site.tally
            .note(format!("{} devices were started", devices.len()));
    };
    probes.watch("connect", connecting).await;
    // Each device publishes once more while all are connected.
    probes
        .watch("publish", sleep(program.period + Duration::from_secs(1)))
        .await;
    probes.report_memory_of_each("device", devices.len().try_into().unwrap());
    site.step("the devices' stop", worker::stop(devices)).await;
    probes.finish().await;
}

async fn connect(site: &Site, program: &Program, devices: &mut Vec<Worker>) {
    let numbers: Vec<_> = (0..site.size.of(DEVICES)).collect();
    for wave in numbers.chunks(CONNECTING_MAX) {
        let first = devices.len();
        devices.extend(wave.iter().map(|number| program.start(site, *number)));

        // The time for all devices measures the machine. That of a wave shows a collapse.
        let ready = worker::wait_ready(&devices[first..]);
        if site
            .tally
            .within(WAVE_LIMIT, "connecting a wave", ready)
            .await
            .is_none()
        {
            return;
        }

        if load_bytes() > LOAD_BYTES_MAX {
            return site
                .tally
                .fail(format!("the clients take {} MiB", load_bytes() >> 20));
        }
    }
}
