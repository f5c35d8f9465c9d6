"""Runs the release's C and C++ programs with the library of this checkout.

The tests in ffi/tests build and run them. They are those of this checkout, because the
release's would have to be compiled together with its broker.
"""

import re
from pathlib import Path

from last_release.checks import expect, expect_equal
from last_release.processes import Variables, run_shown
from last_release.selection import Selection
from last_release.versions import ROOT, Version, unpack_release

PROGRAM_DIRECTORIES = ("ffi/tests/library/programs", "ffi/examples")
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
TEST = re.compile(r"^#\[[\w:]*test\b.*?\bfn (\w+)(.*?)^}", re.MULTILINE | re.DOTALL)


def _released_tests(release: Path) -> dict[str, str]:
    """The body of each test. Those in header.rs read the header, and run no program."""
    return {
        f"{file.stem}::{name}": body
        for target in ("library", "cpp")
        for file in release.glob(f"ffi/tests/{target}/*.rs")
        if file.name != "header.rs"
        for name, body in TEST.findall(file.read_text())
    }


def _run_tests(names: list[str], variables: Variables) -> list[str]:
    """Returns the tests that have passed."""
    # With the whole workspace, the features are those of `cargo test --workspace`.
    command = ["cargo", "test", "--workspace", "--locked", "--test", "library", "--test", "cpp"]
    command += ["--", "--format=pretty", "--color=never", "--exact", *names]
    printed = run_shown(command, variables, cwd=ROOT)
    return re.findall(r"^test (\S+) \.\.\. ok$", printed, re.MULTILINE)


def _expect_all_built(release: Path, built: list[str], excepted_code: str) -> None:
    missing = [
        file.name
        for directory in PROGRAM_DIRECTORIES
        for file in (release / directory).rglob("*")
        if file.suffix in (".c", ".cpp") and file != release / ROUND_TRIP
        if str(file) not in built and not re.search(rf'["/]{file.stem}[".]', excepted_code)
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


def run(new: Version, work: Path) -> None:
    release = unpack_release(work, "ffi", "include", "README.md", "docs/clients/c.md")
    tests = _released_tests(release)
    selection = Selection("c", tests)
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
    _expect_all_built(release, built.read_text().splitlines(), excepted_code)

    names = sorted(set(BINARY_TESTS) - selection.excepted.keys())
    passed = _run_tests(names, {**variables, "QRT_HEADERS_TREE": release})
    expect_equal("the tests with the release's headers", sorted(passed), names)

    _run_round_trip(new, release, work)
