"""Runs the release's tests of the Python and the Node package on the packages of this checkout."""

import re
import shutil
import subprocess
from pathlib import Path
from xml.etree import ElementTree

from last_release.changes import changed_tests, differing, helpers_differ
from last_release.processes import run_shown
from last_release.selection import Selection
from last_release.versions import ROOT, Version, unpack_release

# The tests, and the programs that they run. Other files that they read, such as the header and the
# version, have to match the package, and so are those of this checkout.
RELEASED_FOR_PYTHON = (
    "python/tests",
    "python/examples",
    "python/requirements-test.txt",
    "python/README.md",
    "docs/guides/telemetry.md",
    "docs/clients/python.md",
    "docs/guides/recipes.md",
)
# A test ends before the next line that is not indented, and closes no bracket.
PYTHON_TEST = re.compile(
    r"^(?:@.*\n(?:[ )].*\n)*)*(?:async )?def (?P<name>test_\w+).*\n(?:[ )].*\n|\n)*", re.MULTILINE
)
NODE_TEST = re.compile(r"""^test\((['"])(?P<name>.*?)\1, .*\n(?:[ })].*\n|\n)*""", re.MULTILINE)


def _copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    if source.is_dir():
        shutil.copytree(source, target)
    else:
        shutil.copy(source, target)


def _combine_for_python(release: Path, tree: Path) -> None:
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listing += [f":(exclude){path}" for path in RELEASED_FOR_PYTHON]
    for path in subprocess.check_output(listing, cwd=ROOT, text=True).split("\0"):
        # Git also lists a file whose deletion is not committed yet.
        if (ROOT / path).is_file():
            _copy(ROOT / path, tree / path)

    for path in RELEASED_FOR_PYTHON:
        _copy(release / path, tree / path)


def _changed_for_python(release: Path) -> set[str]:
    inputs = differing(release, *RELEASED_FOR_PYTHON)
    if differing(release, "python/examples/**/*"):
        inputs.append(release / "python/examples")

    return {
        f"{file.name}::{name}"
        for file in release.glob("python/tests/test_*.py")
        for name in changed_tests(release, file, PYTHON_TEST, inputs)
    }


def _shared_python_differs(release: Path) -> bool:
    """Whether a file differs that any test may use without naming it."""
    files = differing(release, "python/tests/**/*", "python/requirements-test.txt")
    return any(not file.match("test_*.py") for file in files)


def python(new: Version, only_changed: bool, work: Path) -> None:
    tree = work / "tree"
    release = unpack_release(work, *RELEASED_FOR_PYTHON)
    _combine_for_python(release, tree)
    released = [
        f"{file.name}::{name}"
        for file in tree.glob("python/tests/test_*.py")
        for name in re.findall(r"^(?:async )?def (test_\w+)", file.read_text(), re.MULTILINE)
    ]
    selection = Selection("python", released)

    report = work / "report.xml"
    command = [ROOT / "python/test.sh", "--library", new.library, "--broker", new.quorate]
    command += ["--tests-of", tree, f"--junit-xml={report}"]
    if only_changed and not _shared_python_differs(release):
        selection.keep_only(_changed_for_python(release))
        if not selection.required:
            return
        command += ["-k", " or ".join(name.partition("::")[2] for name in selection.required)]
    run_shown([*command, *(f"--deselect=tests/{name}" for name in selection.excepted)])

    passed = []
    for case in ElementTree.parse(report).iter("testcase"):
        module = case.attrib["classname"].removeprefix("tests.")
        function = case.attrib["name"].partition("[")[0]
        if case.find("skipped") is None:
            passed.append(f"{module}.py::{function}")
    selection.expect_all_ran(passed)


def _node_inputs(release: Path) -> list[Path]:
    files = differing(release, "node/test/*", "docs/clients/node.md")
    return [file for file in files if not file.match("*.test.ts")]


def _unchanged_loops(release: Path) -> list[str]:
    """Patterns for the names of tests that a loop makes. Their code counts among the helpers."""
    return [
        ".*".join(map(re.escape, re.split(r"\$\{.*?\}", template)))
        for file in release.glob("node/test/*.test.ts")
        if not helpers_differ(release, file, NODE_TEST, _node_inputs(release))
        for template in re.findall(r"^ +test\(`(.*?)`, ", file.read_text(), re.MULTILINE)
    ]


def _changed_for_node(release: Path) -> set[str]:
    return {
        name.replace("\\", "")
        for file in release.glob("node/test/*.test.ts")
        for name in changed_tests(release, file, NODE_TEST, _node_inputs(release))
    }


def _node_tests(release: Path, *files: str) -> set[str]:
    return {
        found["name"].replace("\\", "")
        for pattern in files
        for file in release.glob(f"node/test/{pattern}.test.ts")
        for found in NODE_TEST.finditer(file.read_text())
    }


def node(new: Version, only_changed: bool, work: Path) -> None:
    release = unpack_release(work, "node", "docs/clients/node.md")
    released = _node_tests(release, "*")
    selection = Selection("node", released)
    skipped = []
    if only_changed and not differing(release, "node/**/tsconfig.json"):
        skipped = _unchanged_loops(release)
        selection.keep_only(_changed_for_node(release))
    in_pages = _node_tests(release, "browser", "pages").intersection(selection.required)

    command = [ROOT / "node/test.sh", "--tests-of", release]
    for pattern in [*skipped, *map(re.escape, released.difference(selection.required))]:
        command += ["--skip", f"^{pattern}$"]
    variables = {"QUORATE_BIN": new.quorate, "TMPDIR": work}

    printed = ""
    # The script also checks the types of the programs beside the tests.
    if in_pages != set(selection.required) or differing(release, "node/test/*"):
        printed += run_shown(command, variables)
    if in_pages:
        printed += run_shown([*command, "--browser"], variables)
    selection.expect_all_ran(re.findall(r"^✔ (.*) \([\d.]+ms\)$", printed, re.MULTILINE))
