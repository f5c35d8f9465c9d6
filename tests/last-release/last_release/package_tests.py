"""Runs the release's tests of the Python and the Node package on the packages of this checkout."""

import re
import shutil
import subprocess
from pathlib import Path
from xml.etree import ElementTree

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


def python(new: Version, work: Path) -> None:
    tree = work / "tree"
    _combine_for_python(unpack_release(work, *RELEASED_FOR_PYTHON), tree)
    released = [
        f"{file.name}::{name}"
        for file in tree.glob("python/tests/test_*.py")
        for name in re.findall(r"^(?:async )?def (test_\w+)", file.read_text(), re.MULTILINE)
    ]
    selection = Selection("python", released)

    report = work / "report.xml"
    command = [ROOT / "python/test.sh", "--library", new.library, "--broker", new.quorate]
    command += ["--tests-of", tree, f"--junit-xml={report}"]
    run_shown([*command, *(f"--deselect=tests/{name}" for name in selection.excepted)])

    passed = []
    for case in ElementTree.parse(report).iter("testcase"):
        module = case.attrib["classname"].removeprefix("tests.")
        function = case.attrib["name"].partition("[")[0]
        if case.find("skipped") is None:
            passed.append(f"{module}.py::{function}")
    selection.expect_all_ran(passed)


def node(new: Version, work: Path) -> None:
    release = unpack_release(work, "node", "docs/clients/node.md")
    released = [
        name.replace("\\", "")
        for file in release.glob("node/test/*.test.ts")
        for _, name in re.findall(r"""^test\((['"])(.*?)\1, """, file.read_text(), re.MULTILINE)
    ]
    selection = Selection("node", released)

    command = [ROOT / "node/test.sh", "--tests-of", release]
    for name in selection.excepted:
        command += ["--skip", f"^{re.escape(name)}$"]
    variables = {"QUORATE_BIN": new.quorate, "TMPDIR": work}
    printed = run_shown(command, variables) + run_shown([*command, "--browser"], variables)

    selection.expect_all_ran(re.findall(r"^✔ (.*) \([\d.]+ms\)$", printed, re.MULTILINE))
