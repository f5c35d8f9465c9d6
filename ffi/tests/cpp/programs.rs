//! Runs C++ programs that use every class.

use crate::broker::TestBroker;
use crate::compilers::CXX;
use crate::support::run;
use crate::{build, sanitized, support};

fn run_cpp_program(name: &str, options: &[&str]) {
    let (broker, dir) = (TestBroker::new(), support::scratch());
    run(&mut broker.command(&build(name, options, dir.path())));
}

#[quorate_tests::test]
fn cpp_group_answers_for_its_handler() {
    if CXX.works("the C++ classes") {
        // Optimised, because GCC finds some mistakes in the classes only then.
        run_cpp_program("classes", CXX.sanitizers("classes"));
    }
}

#[quorate_tests::test]
fn cpp_values_own_what_they_need() {
    if CXX.works("the ownership of C++ values") {
        run_cpp_program("ownership", &sanitized("ownership"));
    }
}

#[quorate_tests::test]
fn calls_work_while_a_thread_or_the_process_exits() {
    if CXX.works("calls during an exit") {
        // Plain, because the sanitisers add their own steps to the exit of a thread or a process.
        run_cpp_program("exiting", &[]);
    }
}
