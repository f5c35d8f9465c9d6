"""Finds the built programs, and builds the drivers of the clients."""

import argparse
import os
import subprocess
import sys
from pathlib import Path

from runner.scenario import ROOT, SUITE

BUILD = "cargo build --workspace --lib --bin quorate --example conformance-driver"


def add_programs(parser: argparse.ArgumentParser) -> None:
    debug = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"
    add = parser.add_argument
    add("--broker", type=Path, default=debug / "quorate", help="the program `quorate`")
    add("--library", type=Path, default=debug / "libquorate.so", help="for C and Python")
    add("--rust-driver", type=Path, default=debug / "examples/conformance-driver")


def built(path: Path) -> Path:
    if not path.is_file():
        sys.exit(f"{path} does not exist; run {BUILD}")
    return path.resolve()


def compile_driver(name: str, arguments: argparse.Namespace, directory: Path, *flags: str) -> Path:
    # The name under which a program looks for the library.
    library, driver = directory / "libquorate.so.0", directory / name.replace(".", "_")
    if not library.exists():
        library.symlink_to(built(arguments.library))

    if name.endswith(".cpp"):
        command = [os.environ.get("CXX", "c++"), "-std=c++17", "-pthread"]
    else:
        command = [os.environ.get("CC", "cc"), "-std=c11"]
    command += ["-Wall", "-Wextra", "-Werror", *flags]
    command += [f"-I{ROOT}/include", f"{SUITE}/drivers/{name}", str(library)]
    subprocess.run([*command, "-o", driver], check=True)
    return driver


def python_environment(arguments: argparse.Namespace, directory: Path) -> dict[str, str]:
    environment = {
        "QUORATE_LIBRARY": str(built(arguments.library)),
        "PYTHONPATH": str(ROOT / "python/src"),
        # Compiled once for all programs, and not into the source tree.
        "PYTHONPYCACHEPREFIX": str(directory / "bytecode"),
        "PYTHONDONTWRITEBYTECODE": "",
    }
    subprocess.run([sys.executable, "-c", "import quorate"], env=environment, check=True)
    return environment


def prepare_driver(
    kind: str, client: str, arguments: argparse.Namespace, directory: Path
) -> tuple[list[object], dict[str, str]]:
    """Builds the driver of this kind, such as `spool`. Returns its command and its variables."""
    match client:
        case "rust":
            return [built(arguments.rust_driver), f"--{kind}"], {}
        case "node":
            subprocess.run([ROOT / "node/build.sh"], check=True)
            return ["node", ROOT / f"node/build/{kind}-driver.js"], {}
        case "c" | "cpp":
            sanitized = "-fsanitize=address,undefined", "-fno-sanitize-recover=all"
            driver = compile_driver(f"{kind}_driver.{client}", arguments, directory, *sanitized)
            return [driver], {"LD_LIBRARY_PATH": str(directory)}
        case _:
            script = SUITE / f"drivers/{kind}_driver.py"
            return [sys.executable, script, client], python_environment(arguments, directory)
