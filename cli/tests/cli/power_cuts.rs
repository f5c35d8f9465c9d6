//! `torture --power-cuts`: loses nothing, notices cuts that are not real, and leaves nothing
//! behind.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use quorate_tests::{could_not_run, eventually};
use rustix::process::Signal;
use serde_json::Value;

use crate::process::{CommandOutput, Home, JsonProcess, assert_keys};

fn command(home: &Home, more: &[&str]) -> Command {
    home.command(&[&["torture", "--power-cuts", "--json"], more].concat())
}

/// Whether this machine has what the command needs. The command is not asked, so that a wrong
/// refusal fails the tests.
fn can_run(test: &str) -> bool {
    let probe = "mkfs.ext4 -V && xfs_io -V && losetup --find && unshare --mount --pid --fork true";
    let probed = CommandOutput::of(Command::new("sh").args(["-c", probe]));
    let can = probed.code == 0 && rustix::process::geteuid().is_root();
    if !can {
        could_not_run(test, "needs root, loop devices, e2fsprogs and xfsprogs");
    }
    can
}

/// The loop devices whose image is in this home directory.
fn attached(home: &Home) -> usize {
    let own = home.text_path("tmp");
    let devices = fs::read_dir("/sys/block").unwrap();
    let images = devices.map(|device| device.unwrap().path().join("loop/backing_file"));
    let images = images.filter_map(|path| fs::read_to_string(path).ok());
    images.filter(|image| image.contains(&own)).count()
}

async fn wait_until_detached(home: &Home) {
    let detached = async || (attached(home) == 0).then_some(());
    eventually("the loop devices are detached", detached).await;
}

fn result(ran: &CommandOutput) -> Value {
    let result = ran.objects().pop().expect(&ran.stderr);
    assert_eq!(result["event"], "result", "{}", ran.stderr);
    result
}

#[quorate_tests::test(full_load)]
async fn acknowledged_messages_survive_power_cuts() {
    if !can_run("acknowledged_messages_survive_power_cuts") {
        return;
    }
    let home = Home::new();
    let arguments = ["--for", "1s", "--rate", "300", "--seed", "5"];
    let ran = CommandOutput::of(&mut command(&home, &arguments));
    let result = result(&ran);
    assert_eq!((ran.code, &result["ok"]), (0, &true.into()), "{result}");
    assert_eq!(result["lost"], 0, "{result}");
    assert!(result["acked"].as_u64().unwrap() > 0, "{result}");
    let cuts = &result["power_cuts"];
    let keys = [
        "file_system",
        "partitions",
        "cuts",
        "cuts_during_recovery",
        "cuts_with_journal",
        "control_acked",
        "control_lost",
        "real",
    ];
    assert_keys(cuts, &keys);
    assert_eq!(cuts["partitions"], 48, "{result}");
    assert_eq!(cuts["cuts"], 6, "{result}");
    // On a busy machine, the cut that is aimed at a new generation may come without one.
    assert!(
        cuts["cuts_during_recovery"].as_u64().unwrap() >= 2,
        "{result}"
    );
    assert!(cuts["cuts_with_journal"].as_u64().unwrap() > 0, "{result}");
    assert!(cuts["control_lost"].as_u64().unwrap() > 0, "{result}");
    assert_eq!(home.temporary_files(), 0);
    wait_until_detached(&home).await;
}

#[quorate_tests::test]
fn cuts_that_remove_nothing_fail_the_test() {
    if !can_run("cuts_that_remove_nothing_fail_the_test") {
        return;
    }
    // Without the shutdown, unmounting flushes everything.
    let home = Home::new();
    fs::create_dir(home.path("bin")).unwrap();
    fs::write(home.path("bin/xfs_io"), "#!/bin/sh\n").unwrap();
    fs::set_permissions(home.path("bin/xfs_io"), fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!(
        "{}:{}",
        home.text_path("bin"),
        std::env::var("PATH").unwrap()
    );
    let ran = CommandOutput::of(command(&home, &["--brokers", "1"]).env("PATH", path));
    let result = result(&ran);
    assert_eq!((ran.code, &result["ok"]), (1, &false.into()), "{result}");
    let failure = result["failure"].as_str().unwrap();
    assert!(failure.contains("the power cuts are not real"), "{failure}");
    assert_eq!(result["power_cuts"]["control_lost"], 0, "{result}");
}

#[quorate_tests::test]
async fn no_disk_is_left_after_a_signal() {
    if !can_run("no_disk_is_left_after_a_signal") {
        return;
    }
    for (signal, status) in [(Signal::INT, Some(130)), (Signal::KILL, None)] {
        let home = Home::new();
        let mut process = JsonProcess::start(&mut command(&home, &["--brokers", "1"]));
        assert_eq!(process.event("step")["name"], "start");
        let mounted = async || (attached(&home) == 1).then_some(());
        eventually("the disk is attached", mounted).await;
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(&home.text_path("tmp")), "{mounts}");
        assert_eq!(process.end(signal), status);
        wait_until_detached(&home).await;
        assert_eq!(home.temporary_files(), usize::from(signal == Signal::KILL));
    }
}

#[quorate_tests::test]
fn missing_privilege_or_tool_is_named_with_its_remedy() {
    let home = Home::new();
    let ran = CommandOutput::of(command(&home, &[]).env("PATH", home.path("empty")));
    let (missing, remedy) = if rustix::process::geteuid().is_root() {
        ("--power-cuts needs mkfs.ext4", "e2fsprogs")
    } else {
        ("--power-cuts needs root", "sudo")
    };
    let error = ran.error();
    assert_eq!((ran.code, &error["message"]), (2, &missing.into()));
    assert!(error["help"].as_str().unwrap().contains(remedy), "{error}");
    assert_eq!(home.temporary_files(), 0);
}
