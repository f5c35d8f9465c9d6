//! Runs C programs that use and misuse every function, under the sanitisers.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::broker::TestBroker;
use crate::compilers::{CC, program_file};
use crate::support;
use crate::support::run;

pub(crate) fn program(name: &str, options: &[&str], dir: &TempDir) -> PathBuf {
    let source = program_file(&format!("ffi/tests/library/programs/{name}.c"));
    CC.build(&source, options, dir.path())
}

/// Builds a program, runs it against a broker and returns its output.
fn run_program(name: &str, options: &[&str]) -> String {
    let (broker, dir) = (TestBroker::new(), support::scratch());
    run(&mut broker.command(&program(name, options, &dir)))
}

/// Runs a program under the sanitisers, or plain where they do not work.
fn run_sanitized(name: &str) {
    run_program(name, CC.sanitizers(name));
}

#[quorate_tests::test]
fn each_function_works_as_documented() {
    run_sanitized("everything");
}

#[quorate_tests::test]
fn failed_atomic_batch_reaches_the_flush_of_its_thread() {
    run_sanitized("atomic");
}

#[quorate_tests::test]
fn misuse_returns_errors() {
    run_sanitized("misuse");
}

#[quorate_tests::test]
fn group_gets_each_answer_of_its_members() {
    run_sanitized("groups");
}

#[quorate_tests::test]
fn jobs_have_reasons_delays_notices_and_tables() {
    run_sanitized("jobs");
}

#[quorate_tests::test]
fn jobs_are_listed_and_changed_and_groups_paused() {
    run_sanitized("operating");
}

#[quorate_tests::test]
fn losses_reach_stderr_unless_that_is_turned_off() {
    let broker = TestBroker::new();
    let dir = support::scratch();
    // Plain, because the program exits with open handles.
    let program = program("warnings", &[], &dir);

    for (way, level, lines) in [
        ("flush", "", 0),
        ("atexit", "", 0),
        ("exit", "", 0),
        ("expire", "", 5),
        ("expire", "warn", 6),
        ("silent", "", 0),
    ] {
        let mut command = broker.command(&program);
        let output = command.arg(way).env("QUORATE_LOG", level).output().unwrap();

        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{way}: {said}");
        assert_eq!(said.lines().count(), lines, "{way} {level}: {said}");
        assert_eq!(said.matches("not delivered").count(), lines, "{said}");
    }
}

#[quorate_tests::test]
fn exit_waits_and_close_fails_after_a_loss() {
    // Plain, because the program exits with open handles.
    run_program("ending", &[]);
}

#[quorate_tests::test]
fn patterns_expiry_deletion_and_positions_work() {
    run_sanitized("topics");
}

#[quorate_tests::test]
fn deferred_calls_complete_through_their_queue() {
    run_sanitized("deferred");
}

#[quorate_tests::test]
fn callback_gets_each_report_once_on_one_thread() {
    run_sanitized("callback");
}

#[quorate_tests::test]
fn close_ends_calls_of_other_threads() {
    run_sanitized("threads");
}

#[quorate_tests::test]
fn calls_keep_their_timeouts_while_other_threads_wait() {
    run_sanitized("waiting");
}

#[quorate_tests::test]
fn forked_child_connects_but_cannot_use_parents_handles() {
    // Only the plain program forks beside a busy thread, which may lock a sanitiser's allocator.
    run_program("forking", &["-DFORK_BESIDE_BUSY_THREAD"]);
    let sanitizers = CC.sanitizers("forking");
    if !sanitizers.is_empty() {
        run_program("forking", sanitizers);
    }
}

#[quorate_tests::test]
fn threads_of_the_library_take_no_signals() {
    // Plain, because the sanitisers change the signal mask while they start a thread.
    run_program("signals", &[]);
}

#[quorate_tests::test]
fn spool_lock_ends_with_the_process_that_took_it() {
    // Plain, because it forks beside the spool's threads, which may lock a sanitiser's allocator.
    run_program("spool_lock", &[]);
}

#[quorate_tests::test]
fn service_opens_lazily_and_checks_its_health() {
    run_sanitized("service");
}

#[quorate_tests::test]
fn spool_moves_to_another_cluster_only_if_asked() {
    let (first, standby, dir) = (TestBroker::new(), TestBroker::new(), support::scratch());
    let program = program("standby", CC.sanitizers("standby"), &dir);
    let spool = dir.path().join("spool");
    run(first.command(&program).arg(&spool));
    run(standby.command(&program).arg(&spool).arg("moved"));
}

#[quorate_tests::test]
fn log_messages_go_to_the_latest_function() {
    run_sanitized("logging");
}

#[quorate_tests::test]
fn send_allocates_per_batch_not_per_message() {
    // Plain, because the program replaces `malloc`.
    let output = run_program("allocations", &[]);
    assert!(
        output.contains(" allocations for 200000 messages"),
        "{output}"
    );
}

#[quorate_tests::test]
fn producer_memory_is_bounded_without_a_broker() {
    let (mut broker, dir) = (TestBroker::new(), support::scratch());
    // Plain, because AddressSanitizer keeps freed memory resident.
    let mut command = broker.command(&program("full", &[], &dir));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(output.next().unwrap().unwrap(), "ready");
    broker.stop();
    child.stdin.take().unwrap().write_all(b"\n").unwrap();
    let output = output.next();
    assert!(child.wait().unwrap().success(), "{output:?}");
}

#[quorate_tests::test]
fn library_exports_exactly_the_functions_of_the_header() {
    if !support::require("the exports of the library", "nm") {
        return;
    }
    let library = support::library().shared.join("libquorate.so.0");
    let symbols = run(Command::new("nm")
        .args(["-D", "--defined-only"])
        .arg(&library));
    let mut exported: Vec<_> = symbols
        .lines()
        .filter_map(|line| line.rsplit(' ').next())
        .collect();
    exported.sort_unstable();
    let header = std::fs::read_to_string(crate::header::path()).unwrap();
    let declared = crate::header::declarations(&header);
    let mut declared: Vec<_> = declared.into_iter().map(|(_, name)| name).collect();
    declared.sort_unstable();
    assert_eq!(exported, declared);
}

#[quorate_tests::test]
fn library_has_soname_and_is_never_unloaded() {
    if !support::require("the soname of the library", "readelf") {
        return;
    }
    let library = support::library().shared.join("libquorate.so.0");
    let dynamic = run(Command::new("readelf").arg("-d").arg(&library));
    assert!(dynamic.contains("soname: [libquorate.so.0]"), "{dynamic}");
    assert!(dynamic.contains("NODELETE"), "{dynamic}");
}
