"""The hosts, and the terminals of their users."""

import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from new_user.checks import Failure, expect
from new_user.pages import ROOT

HOSTS_SCRIPT = ROOT / "packaging/hosts"
# Only a command that hangs takes this long. Its status is then 124.
COMMAND_LIMIT_S = 180
# A token has 1,500 characters.
SHOWN_CHARACTERS_MAX = 130
# As in the other tests, brokers with assertions do not see the free space of this machine.
FIXED_SPACE = "QRT_FIXED_SPACE=1"


@dataclass
class Ran:
    """A command that has ended."""

    command: str
    status: int
    stdout: str
    stderr: str

    def __str__(self) -> str:
        lines = (self.stdout + self.stderr).splitlines()[-30:]
        header = f"  `{self.command[:SHOWN_CHARACTERS_MAX]}` has ended with status {self.status}"
        return "\n".join([header, *(f"  | {line[:300]}" for line in lines)])

    def succeeded(self) -> "Ran":
        expect(self.status == 0, f"a command has failed:\n{self}")
        return self


@dataclass(frozen=True)
class Terminal:
    """A user's shell on a host. Each command starts in the home directory."""

    host: str
    process: str
    user: str = "root"
    # Lines that set the state of the shell. They run again before each command.
    settings: tuple[str, ...] = ()

    def type(self, command: str) -> Ran:
        """Shows a command and runs it."""
        prompt = f"{self.host}#" if self.user == "root" else f"{self.user}@{self.host}$"
        print(prompt, command[:SHOWN_CHARACTERS_MAX], flush=True)
        return self.run(command)

    def type_twice(self, command: str) -> tuple[Ran, Ran]:
        """Fails unless the command succeeds both times."""
        return self.type(command).succeeded(), self.type(command).succeeded()

    def run(self, command: str, stdin: bytes = b"") -> Ran:
        """For what the test does to prepare or to check, which is not shown."""
        script = "\n".join(["cd", f"export {FIXED_SPACE}", *self.settings, command])
        as_user = ["runuser", "-u", self.user, "--"]
        limited = ["timeout", "--kill-after=5", str(COMMAND_LIMIT_S), "bash", "-c", script]
        entered = [str(HOSTS_SCRIPT), "enter", self.process, *as_user, *limited]

        ended = subprocess.run(entered, input=stdin, capture_output=True)
        stdout = ended.stdout.decode(errors="replace")
        return Ran(command, ended.returncode, stdout, ended.stderr.decode(errors="replace"))

    def output(self, command: str) -> str:
        return self.run(command).succeeded().stdout

    def save(self, path: str, content: str | bytes) -> None:
        data = content.encode() if isinstance(content, str) else content
        directory = shlex.quote(str(Path(path).parent))
        self.run(f"mkdir -p {directory} && cat >{shlex.quote(path)}", data).succeeded()

    def after(self, *lines: str) -> "Terminal":
        """This terminal after lines that set variables or define functions."""
        return replace(self, settings=self.settings + lines)

    def new_user(self, name: str) -> "Terminal":
        self.output(f"useradd --create-home {name}")
        return Terminal(self.host, self.process, name)


def can_start() -> bool:
    return subprocess.run([HOSTS_SCRIPT, "can-start"]).returncode == 0


@contextmanager
def started(system: Path, names: list[str]) -> Iterator[dict[str, Terminal]]:
    """Boots hosts, and gives root's terminal on each. They end even if this process is killed."""
    command = [str(HOSTS_SCRIPT), "start", str(system), *names]
    pipe = subprocess.PIPE
    # In a session of its own, the script is not interrupted while it cleans up.
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, start_new_session=True) as keeper:
        assert keeper.stdout is not None
        processes = keeper.stdout.readline().decode().split()
        if len(processes) != len(names):
            raise Failure("the hosts have not started")

        roots = {name: Terminal(name, pid) for name, pid in zip(names, processes, strict=True)}
        for root in roots.values():
            root.output(f"systemctl set-environment {FIXED_SPACE}")
        yield roots
