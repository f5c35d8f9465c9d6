"""Runs the release's C and C++ programs with the library of this checkout.

The tests in ffi/tests build and run them. They are those of this checkout, because the
release's would have to be compiled together with its broker.
"""

import re
from pathlib import Path

from last_release.changes import TestFile, differing, names_one_of, read_tests, readers
from last_release.checks import expect, expect_equal
from last_release.processes import Variables, run_shown
from last_release.selection import Selection
from last_release.versions import ROOT, Version, unpack_release

PROGRAMS = ("ffi/tests/library/programs/**/*", "ffi/examples/**/*")
PAGES = ("README.md", "docs/clients/c.md")
# Only the slow tests of the installation build this example, so it is run here.
ROUND_TRIP = "ffi/examples/roundtrip.cpp"
# These run a second time, as binaries that were built with the release's headers.
BINARY_TESTS = (
    "programs::each_function_works_as_documented",
    "programs::group_gets_each_answer_of_its_members",
    "programs::jobs_have_reasons_delays_notices_and_tables",
    "programs::service_opens_lazily_and_checks_its_health",
    "programs::deferred_calls_complete_through_their_queue",
    "examples::device_continues_where_its_spool_ends",
)
TEST = re.compile(r"^#\[[\w:]*test\b.*?\bfn (?P<name>\w+).*?^}", re.MULTILINE | re.DOTALL)


def _test_files(tree: Path) -> list[tuple[str, TestFile]]:
    """Each file with its module. The tests in header.rs read the header, and run no program."""
    return [
        (file.stem, read_tests(file, TEST))
        for target in ("library", "cpp")
        for file in tree.glob(f"ffi/tests/{target}/*.rs")
        if file.name != "header.rs"
    ]


def _tests(tree: Path) -> dict[str, str]:
    """The source of each test."""
    return {
        f"{module}::{name}": source
        for module, file in _test_files(tree)
        for name, source in file.tests.items()
    }


def _changed_tests(release: Path, inputs: list[Path]) -> set[str]:
    """Only programs can differ. A test that this checkout lacks is chosen so that it fails."""
    missing = _tests(release).keys() - _tests(ROOT).keys()
    return missing | {
        f"{module}::{name}"
        for module, file in _test_files(release)
        for name in readers(file, inputs)
    }


def _run_tests(names: list[str], variables: Variables) -> list[str]:
    """Returns the tests that have passed."""
    # Without a name, Cargo would run all.
    if not names:
        return []

    # With the whole workspace, the features are those of `cargo test --workspace`.
    command = ["cargo", "test", "--workspace", "--locked", "--test", "library", "--test", "cpp"]
    command += ["--", "--format=pretty", "--color=never", "--exact", *names]
    printed = run_shown(command, variables, cwd=ROOT)
    return re.findall(r"^test (\S+) \.\.\. ok$", printed, re.MULTILINE)


def _expect_all_built(programs: list[Path], built: list[str], excepted_code: str) -> None:
    missing = [
        file.name
        for file in programs
        if file.suffix in (".c", ".cpp") and not file.match(ROUND_TRIP)
        if str(file) not in built and not names_one_of(excepted_code, [file])
    ]
    expect(not missing, f"no test has built these programs of the release: {missing}")


def _run_round_trip(new: Version, release: Path, work: Path) -> None:
    library = work / "libquorate.so.0"
    library.symlink_to(new.library)
    program = work / "roundtrip"
    compiler = ["c++", "-std=c++17", "-Wall", "-Wextra", "-Wpedantic", "-Werror", "-pthread"]
    cluster = [new.quorate, "dev", "--quiet", "--nodes", 1, "--base-port", 0]
    variables = {"LD_LIBRARY_PATH": work, "XDG_CONFIG_HOME": work, "TMPDIR": work}

    for tree in ROOT, release:
        run_shown([*compiler, "-I", tree / "include", release / ROUND_TRIP, library, "-o", program])
        printed = run_shown([*cluster, "--", program, "orders"], variables)
        expect("published 10, found 10\n" in printed, f"{ROUND_TRIP} has not found its messages")


def run(new: Version, only_changed: bool, work: Path) -> None:
    release = unpack_release(work, "ffi", "include", *PAGES)
    tests = _tests(release)
    selection = Selection("c", tests)
    programs = [file for pattern in PROGRAMS for file in release.glob(pattern)]
    changed = differing(release, *PROGRAMS, *PAGES)
    # Any program may include a header that stands beside it.
    if only_changed and not any(file.suffix in (".h", ".hpp") for file in changed):
        selection.keep_only(_changed_tests(release, changed))
        programs = changed

    built = work / "built"
    built.touch()
    variables = {
        "QUORATE_BIN": new.quorate,
        "QRT_LIBRARY": new.library,
        "QRT_PROGRAMS_TREE": release,
        "QRT_BUILT_LIST": built,
    }

    selection.expect_all_ran(_run_tests(selection.required, variables))
    excepted_code = "".join(tests[name] for name in selection.excepted)
    _expect_all_built(programs, built.read_text().splitlines(), excepted_code)

    names = sorted(set(BINARY_TESTS) - selection.excepted.keys())
    passed = _run_tests(names, {**variables, "QRT_HEADERS_TREE": release})
    expect_equal("the tests with the release's headers", sorted(passed), names)

    _run_round_trip(new, release, work)
