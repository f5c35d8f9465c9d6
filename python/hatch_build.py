"""Puts `libquorate` and the `quorate` command into the wheel, and their source into the sdist.

Under pip, Cargo builds both with the `release` profile. `build.sh` sets these variables:

    QUORATE_WHEEL_PROFILE   another profile of Cargo
    QUORATE_WHEEL_LIBRARY   a library to pack, so that nothing is built
    QUORATE_WHEEL_COMMAND   a command to pack with that library
    QUORATE_WHEEL_NOTICES   the licence notices of these files
    QUORATE_WHEEL_PORTABLE  the wheel is for other machines, so it needs a tag and the notices
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NoReturn

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

sys.path.insert(0, str(Path(__file__).parent))
import platform_tag

_HERE = Path(__file__).resolve().parent
# The sdist has the workspace in `rust`.
_WORKSPACE = _HERE / "rust" if (_HERE / "PKG-INFO").exists() else _HERE.parent

# These members of the workspace are not compiled, but Cargo.lock is valid only with them.
_ONLY_MANIFEST = {"examples/shop/billing", "sdk/testing", "tests", "tests/macros", "xtask"}
_OTHER_SOURCES = [
    "Cargo.toml",
    "Cargo.lock",
    ".cargo/config.toml",
    "LICENSE",
    "packaging/notices.py",
    # The crates embed these.
    "gateway/dashboard/**/*",
    "gateway/openapi.json",
    "sdk/README.md",
    # Cargo refuses a manifest whose targets it cannot find.
    "sdk/examples/json_values.rs",
    "sdk/testing/src/lib.rs",
]


def _fail(message: str) -> NoReturn:
    raise SystemExit(f"quorate: {message}")


def _setting(name: str) -> str:
    return os.environ.get(f"QUORATE_WHEEL_{name}", "")


def _rust_sources() -> Iterator[Path]:
    manifest = (_WORKSPACE / "Cargo.toml").read_text(encoding="utf-8")
    (members,) = re.findall(r"^members = \[(.*?)\]", manifest, re.MULTILINE | re.DOTALL)
    patterns = list(_OTHER_SOURCES)
    for member in re.findall(r'"(.+?)"', members):
        patterns.append(f"{member}/Cargo.toml")
        if member not in _ONLY_MANIFEST:
            patterns += [f"{member}/build.rs", f"{member}/src/**/*"]
    for pattern in patterns:
        for file in _WORKSPACE.glob(pattern):
            is_test = re.search(r"/src/(.*/)?tests(/|\.rs$)", str(file.relative_to(_WORKSPACE)))
            if file.is_file() and not is_test:
                yield file


def _cargo(*arguments: str, environment: dict[str, str] | None = None) -> str:
    """Runs Cargo in the workspace, and returns its standard output."""
    command = ["cargo", *arguments]
    ended = subprocess.run(command, cwd=_WORKSPACE, env=environment, stdout=subprocess.PIPE)
    if ended.returncode != 0:
        _fail(f"`{' '.join(command)}` failed; it needs Rust 1.100 or newer and a C compiler")
    return ended.stdout.decode()


def _build(profile: str) -> tuple[Path, Path]:
    """Compiles the library and the command together, so that they share their dependencies."""
    if sys.platform in ("win32", "cygwin"):
        _fail("the package does not run on Windows; install it in WSL 2")
    if sys.maxsize < 2**32:
        _fail("the package needs a 64-bit Python; on a 32-bit device, use the C library")
    if shutil.which("cargo") is None:
        _fail(
            "cargo is not on the PATH; install Rust 1.100 or newer and a C compiler, "
            "or install a wheel that was built for this machine"
        )
    environment = dict(os.environ)
    if re.search(r"^host: .*-musl", _cargo("-vV"), re.MULTILINE):
        # Rust links musl statically by default, and then makes no shared library.
        flags = environment.get("RUSTFLAGS", "")
        environment["RUSTFLAGS"] = f"{flags} -Ctarget-feature=-crt-static"
    output = _cargo(
        *("build", "--locked", "--profile", profile, "-p", "quorate-ffi", "-p", "quorate-cli"),
        "--message-format=json-render-diagnostics",
        environment=environment,
    )
    messages = (json.loads(line) for line in output.splitlines() if line.startswith("{"))
    built = {Path(file).name: Path(file) for one in messages for file in one.get("filenames", [])}
    library = built.get("libquorate.so") or built.get("libquorate.dylib")
    if library is None:
        _fail("Cargo built no shared library; add -Ctarget-feature=-crt-static to RUSTFLAGS")
    return library, built["quorate"]


def _without_symbols(binary: platform_tag.Binary, copy: Path) -> Path:
    """Without debug symbols, the wheel is a third as large."""
    if binary.stripped:
        return binary.path
    option = "-x" if binary.system == "apple-darwin" else "--strip-unneeded"
    # The host's `strip` knows only the host's machine.
    for tool in filter(shutil.which, ["strip", f"{binary.machine}-linux-gnu-strip", "llvm-strip"]):
        command = [tool, option, "-o", str(copy), str(binary.path)]
        if subprocess.run(command, capture_output=True).returncode == 0:
            return copy
    print(f"quorate: {binary.path} keeps its symbols; llvm-strip removes them", file=sys.stderr)
    return binary.path


def _write_notices(file: Path, arguments: list[str]) -> bool:
    script = _WORKSPACE / "packaging/notices.py"
    with file.open("wb") as output:
        return subprocess.run([sys.executable, script, *arguments], stdout=output).returncode == 0


class Native(BuildHookInterface):  # type: ignore[type-arg]
    """Adds what is not written in Python."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Called before the archive is written."""
        self._temporary = tempfile.TemporaryDirectory()
        if self.target_name == "sdist":
            for file in _rust_sources():
                name = f"rust/{file.relative_to(_WORKSPACE).as_posix()}"
                build_data["force_include"][str(file)] = name
        elif version == "editable":
            _fail("an editable install would not find its library; install without -e")
        else:
            self._fill_wheel(build_data, Path(self._temporary.name))

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Called after the archive is written."""
        self._temporary.cleanup()

    def _fill_wheel(self, build_data: dict[str, Any], work: Path) -> None:
        if _setting("LIBRARY"):
            files = [Path(name) for name in map(_setting, ["LIBRARY", "COMMAND"]) if name]
        else:
            files = list(_build(_setting("PROFILE") or "release"))
        options = ["quorate-ffi", "quorate-cli"][: len(files)]
        macos = sys.platform == "darwin"
        try:
            binaries = [platform_tag.read(file) for file in files]
            platform = platform_tag.tag(*binaries)
        except platform_tag.NotPortableError as error:
            if _setting("PORTABLE"):
                _fail(str(error))
            # What pip has built on this machine runs on this machine.
            platform = re.sub(r"[-.]", "_", sysconfig.get_platform())
        else:
            macos = binaries[0].system == "apple-darwin"
            options.append(f"--target={binaries[0].machine}-{binaries[0].system}")
            if binaries[-1].system is None:
                options.append("--static")
            files = [_without_symbols(one, work / str(at)) for at, one in enumerate(binaries)]

        build_data["pure_python"] = False
        build_data["tag"] = f"py3-none-{platform}"
        packed = build_data["force_include"]
        packed[str(files[0])] = f"quorate/libquorate.{'dylib' if macos else 'so'}"
        build_data["shared_scripts"] = {str(command): "quorate" for command in files[1:]}
        packed[str(_WORKSPACE / "LICENSE")] = "quorate/LICENSE"
        notices = Path(_setting("NOTICES") or work / "notices")
        if _setting("NOTICES") or _write_notices(notices, options):
            packed[str(notices)] = "quorate/THIRD-PARTY-NOTICES"
        elif _setting("PORTABLE"):
            _fail("a wheel for other machines needs the licence notices")
        else:
            # The Rust of a distribution may lack the licence texts of the standard library.
            print("quorate: this wheel has no licence notices; do not pass it on", file=sys.stderr)
