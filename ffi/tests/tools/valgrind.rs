//! Runs C programs under Valgrind, which also sees the accesses of the library's Rust code.

use crate::broker::TestBroker;
use crate::compilers::CC;
use crate::support;
use crate::support::run;

fn run_under_valgrind(name: &str) {
    if !support::require(&format!("`{name}` under Valgrind"), "valgrind") {
        return;
    }
    let dir = support::scratch();
    let broker = TestBroker::new();
    let source = support::workspace().join(format!("ffi/tests/library/programs/{name}.c"));
    let built = CC.build(&source, &[], dir.path());
    let mut command = broker.command("valgrind".as_ref());
    command.args(["--quiet", "--error-exitcode=99", "--leak-check=full"]);
    // Memory that lives until the process ends is reachable only through interior pointers.
    command.args(["--show-leak-kinds=definite,indirect"]);
    command.arg("--errors-for-leak-kinds=definite,indirect");
    command.arg("--fair-sched=yes").arg(built);
    run(command.env("UNDER_VALGRIND", "1"));
}

#[quorate_tests::test]
fn all_functions_are_clean_under_valgrind() {
    run_under_valgrind("everything");
}

#[quorate_tests::test]
fn misuse_callbacks_and_groups_are_clean_under_valgrind() {
    for name in ["misuse", "callback", "groups"] {
        run_under_valgrind(name);
    }
}
