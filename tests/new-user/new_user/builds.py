"""Builds on this machine what a user builds in a clone. The hosts reach no registry."""

import json
import os
import shlex
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from new_user.checks import expect_equal
from new_user.hosts import Ran
from new_user.pages import ROOT, Section

# With the whole workspace, the features are those of `cargo test --workspace`, so nothing is
# compiled after that.
TEST_BUILD = "cargo test --workspace --locked --test library --no-run"
MESSAGES = "--message-format json-render-diagnostics"


def run(command: str, directory: Path = ROOT, **variables: str) -> str:
    print("$", command, flush=True)
    environment = os.environ | variables
    environment.pop("PYTHONPATH", None)

    ended = subprocess.run(
        ["bash", "-c", command],
        cwd=directory,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    return Ran(command, ended.returncode, ended.stdout, ended.stderr).succeeded().stdout


def quoted(path: Path) -> str:
    return shlex.quote(str(path))


def only_file(directory: Path, pattern: str) -> Path:
    files = list(directory.glob(pattern))
    expect_equal(f"the number of files {pattern} in {directory}", len(files), 1)
    return files[0]


def installed_command(work: Path) -> Path:
    line = Section("README.md", "Builds and platforms").line("cargo install")
    for _ in range(2):
        run(line, CARGO_INSTALL_ROOT=str(work / "cargo"))
    return work / "cargo/bin/quorate"


def debian_package(work: Path, broker: Path) -> Path:
    line = Section("docs/operations/install.md", "Three machines, one cluster").line("packaging/")
    command = f"{line.replace('DIR', quoted(work))} {quoted(broker)}"
    run(command, DPKG_DEB_COMPRESSOR_TYPE="none")
    return only_file(work, "quorate_*.deb")


def wheel(work: Path, library: Path) -> Path:
    run(f"python/build.sh --library {quoted(library)} --out {quoted(work)}")
    return only_file(work, "*.whl")


def npm_package(work: Path) -> Path:
    """Builds in a copy, because `npm ci` would delete the modules of other tests."""
    built = shutil.ignore_patterns("node_modules", "dist", "build", "*.tgz")
    shutil.copytree(ROOT / "node", work / "QUORATE/node", ignore=built)

    line = Section("docs/clients/node.md", "Node and web pages").line(r"\(cd QUORATE")
    run(line, work, npm_config_prefer_offline="true", npm_config_audit="false")
    return only_file(work / "QUORATE/node", "*.tgz")


def _artifacts(command: str, directory: Path) -> list[dict[str, Any]]:
    messages = map(json.loads, run(f"{command} {MESSAGES}", directory).splitlines())
    return [message for message in messages if message["reason"] == "compiler-artifact"]


@dataclass
class RustBuilder:
    work: Path
    # Whether a program is a project without our lock file, which compiles the SDK again.
    as_project: bool

    def build(self, name: str, source: str) -> Path:
        if self.as_project:
            return self._build_project(name, source)
        return self._link_with_test_build(name, source)

    def _build_project(self, name: str, source: str) -> Path:
        page = Section("docs/clients/rust.md", "A first program")
        project = self.work / name
        run(f"{page.line('cargo new')} {name}", self.work)

        package, _ = (project / "Cargo.toml").read_text().split("[dependencies]")
        dependencies = page.code("toml").replace("../quorate/", f"{ROOT}/")
        (project / "Cargo.toml").write_text(package + dependencies)
        (project / "src/main.rs").write_text(source)

        # The programs share one directory, so that the second does not compile the SDK.
        target = ROOT / os.environ.get("CARGO_TARGET_DIR", self.work / "target")
        built = _artifacts(f"cargo build --target-dir {quoted(target)}", project)
        return Path(built[-1]["executable"])

    def _link_with_test_build(self, name: str, source: str) -> Path:
        artifacts = _artifacts(TEST_BUILD, ROOT)
        # The metadata of a library is in a file of its own, and each crate has its own directory.
        crates = [
            f"--extern {crate}={quoted(_library(artifacts, crate).with_suffix(suffix))}"
            for crate in ("quorate", "tokio")
            for suffix in (".rlib", ".rmeta")
        ]
        directories = {Path(file).parent for each in artifacts for file in each["filenames"]}
        search = [f"-Ldependency={directory}\n" for directory in sorted(directories)]

        (self.work / "search").write_text("".join(search))
        (self.work / f"{name}.rs").write_text(source)
        run(f"rustc {name}.rs --edition 2024 {' '.join(crates)} @search", self.work)
        return self.work / name


def _library(artifacts: list[dict[str, Any]], crate: str) -> Path:
    # The C library is called `quorate` too, but has other kinds.
    files = {
        file
        for artifact in artifacts
        if artifact["target"]["name"] == crate and artifact["target"]["kind"] == ["lib"]
        for file in artifact["filenames"]
        if file.endswith(".rlib")
    }
    expect_equal(f"the number of builds of the crate {crate}", len(files), 1)
    return Path(files.pop())
