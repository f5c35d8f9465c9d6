"""Runs `quorate` as process 1 of an ordinary user, on a read-only root without a shell."""

import contextlib
import os
import re
import shlex
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

ENTRYPOINT = "/usr/bin/quorate"


def build_image(binary: Path, image: Path) -> None:
    """Like packaging/build-image, plus the libraries of a program that is not linked statically."""
    listed = subprocess.run(["ldd", binary], capture_output=True, text=True).stdout
    files = {ENTRYPOINT: str(binary), **{path: path for path in re.findall(r"/\S+", listed)}}
    for target, source in files.items():
        (image / target[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, image / target[1:])


def tool(name: str) -> str:
    """An absolute path, because the container's PATH does not find it."""
    found = shutil.which(name)
    assert found, f"{name} is not installed"
    return found


@dataclass
class Mount:
    source: Path
    target: str
    read_only: bool


@dataclass
class Container:
    root: Path
    network: str
    mounts: list[Mount]
    user: str
    fs_group: int
    environment: dict[str, str]

    def start(self, arguments: list[str], log: Path) -> "subprocess.Popen[bytes]":
        root = str(self.root)
        steps = [["mount", "--bind", root, root]]
        devices = [Mount(Path(name), name, False) for name in ["/dev/null", "/dev/urandom"]]
        for mount in sorted([*self.mounts, *devices], key=lambda mount: mount.target):
            target = self.root / mount.target[1:]
            target.parent.mkdir(parents=True, exist_ok=True)
            if mount.source.is_dir():
                target.mkdir(exist_ok=True)
            else:
                target.touch()
            options = "bind,ro" if mount.read_only else "bind"
            steps.append(["mount", "-o", options, str(mount.source), str(target)])
        for kind, name in [("proc", "proc"), ("sysfs", "sys")]:
            (self.root / name).mkdir(exist_ok=True)
            steps.append(["mount", "-t", kind, "-o", "ro", kind, f"{root}/{name}"])
        steps += [["mount", "-o", "remount,bind,ro", root], ["exec", *self._command(arguments)]]
        enter = ["nsenter", f"--net=/run/netns/{self.network}"]
        unshare = ["unshare", "--mount", "--pid", "--fork"]
        script = ["sh", "-ec", "\n".join(map(shlex.join, steps))]
        with log.open("ab") as file:
            return subprocess.Popen(
                [*enter, *unshare, *script], stdin=subprocess.DEVNULL, stdout=file, stderr=file
            )

    def exec_command(self, started: "subprocess.Popen[bytes]", arguments: list[str]) -> list[str]:
        """The command line that runs another `quorate` in a running container."""
        (process,) = first_process(started)
        return ["nsenter", "-t", str(process), "-m", "-n", "-p", *self._command(arguments)]

    def _command(self, arguments: list[str]) -> list[str]:
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        # The volumes share this machine's disk, whose alarm would keep the health from `ok`.
        variables.append("QUORATE_STORAGE__DISK_WARN_PERCENT=5")
        limited = [
            tool("setpriv"),
            "--no-new-privs",
            "--bounding-set=-all,+sys_chroot,+setuid,+setgid",
        ]
        user = [f"--userspec={self.user}", f"--groups={self.fs_group}"]
        chroot = [tool("chroot"), *user, str(self.root)]
        return ["env", "-i", "HOME=/", *variables, *limited, *chroot, ENTRYPOINT, *arguments]


def first_process(started: "subprocess.Popen[bytes]") -> list[int]:
    """Process 1 of a container; none if it has not begun or has ended."""
    try:
        children = Path(f"/proc/{started.pid}/task/{started.pid}/children").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return []
    return [int(child) for child in children.split()]


def send_signal(started: "subprocess.Popen[bytes]", number: int) -> None:
    for process in first_process(started):
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)
