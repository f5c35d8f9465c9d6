//! Where warnings go in a program that has closed or redirected standard error.

use crate::broker::TestBroker;
use crate::compilers::{CC, program_file};
use crate::support;

#[quorate_tests::test]
fn file_with_descriptor_2_gets_warnings_only_as_the_log() {
    let broker = TestBroker::new();
    let dir = support::scratch();
    let source = program_file("ffi/tests/library/programs/descriptor.c");
    let program = CC.build(&source, &[], dir.path());
    let file = dir.path().join("file");

    for (purpose, level, lines) in [("data", "", 0), ("log", "", 1), ("data", "warn", 1)] {
        let mut command = broker.command(&program);
        support::run(command.arg(purpose).arg(&file).env("QUORATE_LOG", level));

        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(text.lines().count(), lines, "{purpose} {level}: {text}");
    }
}
