//! Runs C++ programs that reuse a message, or write "no limit" as C does.

use std::process::Command;

use crate::broker::TestBroker;
use crate::compilers::CXX;
use crate::support::run;
use crate::{build, sanitized, support};

/// Only the warning of a reused message has this text.
const ADVICE: &str = "std::string_view";

fn warnings_on_stderr(command: &mut Command) -> usize {
    let output = command.output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();

    assert!(output.status.success(), "{command:?}: {said}");
    said.matches(ADVICE).count()
}

#[quorate_tests::test]
fn cpp_message_warns_once_when_its_copy_may_be_stale() {
    if !CXX.works("reused C++ messages") {
        return;
    }
    let broker = TestBroker::new();
    let dir = support::scratch();
    let program = build("reuse", &sanitized("reuse"), dir.path());
    let command = || broker.command(&program);

    assert_eq!(warnings_on_stderr(command().arg("ordinary")), 0);

    for case in [
        ["array", "send"],
        ["string", "try_send"],
        ["pointer", "atomic"],
        ["key", "publish"],
        ["header", "spool"],
        ["header-name", "spool-all"],
        ["array", "new-producer"],
        ["array", "two-threads"],
    ] {
        assert_eq!(warnings_on_stderr(command().args(case)), 1, "{case:?}");
    }

    let mut silenced = command();
    silenced.args(["array", "send"]).env("QUORATE_LOG", "off");
    assert_eq!(warnings_on_stderr(&mut silenced), 0);

    let mut logging = command();
    logging.args(["array", "send"]).env("LOG_TO_STDOUT", "1");
    assert_eq!(run(&mut logging).matches(ADVICE).count(), 1);
}

#[quorate_tests::test]
fn cpp_minus_one_waits_except_in_next_and_poll() {
    if !CXX.works("the timeouts of C++") {
        return;
    }
    let broker = TestBroker::new();
    let dir = support::scratch();
    let program = build("no_limit", &sanitized("no_limit"), dir.path());

    run(&mut broker.command(&program));
}
