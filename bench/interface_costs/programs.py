"""Finds or compiles the program that uses each interface of a build."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from interface_costs.task import payload_text

ROOT = Path(__file__).resolve().parents[2]
DRIVERS = Path(__file__).resolve().parent / "drivers"
BUILD_PRODUCT = "run cargo build --release -p quorate-cli -p quorate-ffi"
BUILD_DRIVER = "run cargo build --release -p quorate-bench --example interfaces-driver"


class Interface(Enum):
    RUST = "Rust"
    C = "C"
    CPP = "C++"
    PYTHON = "Python"
    NODE = "Node"
    HTTP = "HTTP"
    SSE = "SSE"
    WEBSOCKET = "WebSocket"
    COMMAND = "command"

    @property
    def is_plain_http(self) -> bool:
        """Whether the client contains no code of Quorate."""
        return self in (Interface.HTTP, Interface.SSE, Interface.WEBSOCKET)

    @property
    def uses_gateway(self) -> bool:
        return self.is_plain_http or self is Interface.NODE


@dataclass(frozen=True)
class Build:
    """The absolute paths of what is measured."""

    broker: Path
    library: Path
    rust_driver: Path
    include: Path
    python_package: Path
    node_package: Path


@dataclass(frozen=True)
class Program:
    """The start of a command line, and the variables that the program needs."""

    command: list[str]
    environment: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Programs:
    """The programs of the selected rows, and the file from which drivers cut their payloads."""

    by_interface: Mapping[Interface, Program]
    payloads: Path

    @staticmethod
    def prepare(build: Build, interfaces: Iterable[Interface], directory: Path) -> "Programs":
        payloads = directory / "payloads"
        payloads.write_bytes(payload_text())

        # Each row needs the brokers, and the Rust driver fills the topics of all.
        needed = dict.fromkeys([Interface.COMMAND, Interface.RUST, *interfaces])
        return Programs({each: program(each, build, directory) for each in needed}, payloads)


def program(interface: Interface, build: Build, directory: Path) -> Program:
    match interface:
        case Interface.COMMAND:
            return Program([existing(build.broker, BUILD_PRODUCT)])
        case Interface.RUST:
            return Program([existing(build.rust_driver, BUILD_DRIVER)])
        case Interface.C:
            return compiled([os.environ.get("CC", "cc"), "-std=c11"], "driver.c", build, directory)
        case Interface.CPP:
            compiler = [os.environ.get("CXX", "c++"), "-std=c++17"]
            return compiled(compiler, "driver.cpp", build, directory)
        case Interface.PYTHON:
            existing(build.python_package / "quorate/__init__.py", "check --python-package")
            existing(build.library, BUILD_PRODUCT)
            return python_driver("python_client", build, directory)
        case Interface.NODE:
            return node_driver(build)
        case Interface.HTTP | Interface.SSE | Interface.WEBSOCKET:
            return python_driver("plain_http", build, directory)


def existing(path: Path, remedy: str) -> str:
    if not path.is_file():
        sys.exit(f"{path} does not exist; {remedy}")
    return str(path)


def run_tool(command: list[str]) -> None:
    try:
        # The standard output is for the table.
        subprocess.run(command, check=True, stdout=sys.stderr)
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"cannot build a driver: {error}")


def compiled(compiler: list[str], source: str, build: Build, directory: Path) -> Program:
    # The name under which a program looks for the library.
    library = directory / "libquorate.so.0"
    if not library.exists():
        library.symlink_to(existing(build.library, BUILD_PRODUCT))

    driver = str(directory / source.replace(".", "_"))
    flags = ["-O2", "-g", "-pthread", "-Wall", "-Wextra", "-Werror", f"-I{build.include}"]
    run_tool([*compiler, *flags, str(DRIVERS / source), str(library), "-o", driver])
    return Program([driver], {"LD_LIBRARY_PATH": str(directory)})


def python_driver(module: str, build: Build, directory: Path) -> Program:
    environment = {
        "QUORATE_LIBRARY": str(build.library),
        "PYTHONPATH": os.pathsep.join([str(build.python_package), str(ROOT / "bench")]),
        # Compiled once for all runs, and not into the source tree.
        "PYTHONPYCACHEPREFIX": str(directory / "bytecode"),
        "PYTHONDONTWRITEBYTECODE": "",
    }
    return Program([sys.executable, "-m", f"interface_costs.drivers.{module}"], environment)


def node_driver(build: Build) -> Program:
    node = shutil.which("node") or sys.exit("the rows of Node need the program `node`")
    if build.node_package == ROOT / "node":
        run_tool([str(ROOT / "node/build.sh")])

    entry = existing(build.node_package / "dist/index.js", "run build.sh of that package")
    return Program([node, str(DRIVERS / "driver.mjs"), entry])
