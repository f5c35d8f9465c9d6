"""Installs three brokers as docs/operations/install.md says."""

from dataclasses import dataclass
from pathlib import Path

from new_user.checks import Checks, eventually, expect, expect_equal
from new_user.cluster import BROKERS, Cluster
from new_user.hosts import Terminal
from new_user.outputs import FAILED, WRONG_USAGE, expect_as_shown, expect_refusal
from new_user.pages import Command, Section

PAGE = "docs/operations/install.md"
FIRST_START = "quorate serve .* --init$"
LATER_START = r"quorate serve --config \S+$"
# On a host, for a broker that is started by hand.
BROKER_LOG = "/var/log/quorate.log"


def without_package() -> Section:
    return Section(PAGE, "Install without the package")


@dataclass
class Installation:
    checks: Checks
    roots: dict[str, Terminal]
    cluster: Cluster
    # The Debian package, or the command itself.
    file: Path

    @property
    def has_package(self) -> bool:
        return self.file.suffix == ".deb"

    def run(self) -> None:
        with self.checks.needed("install the command on each host"):
            install, create, token, *joins = Section(PAGE, "Three machines, one cluster").commands(
                5
            )
            for root in self.roots.values():
                self._install(root, install)

        self._add_broker(create, create.text)
        with self.checks.needed("create a token for brokers"):
            first, second = self.roots[token.host].type_twice(token.text)
            expect_as_shown(token, first)
            expect_as_shown(token, second)

        # The first token must outlast the second, and a refused `join` must not use it up.
        for join in joins:
            self._add_broker(join, join.with_token(first.stdout.strip()))
        with self.checks.needed("three brokers are up"):
            self.cluster.await_whole()

        self._check_that_it_works()
        if not self.has_package:
            self._start_again()

    def _install(self, root: Terminal, install: Command) -> None:
        if self.has_package:
            root.save(self.file.name, self.file.read_bytes())
            root.type_twice(install.text)
        else:
            path = without_package().line("/usr/local") + "/quorate"
            root.save(path, self.file.read_bytes())
            root.output(f"chmod +x {path}")

    def _add_broker(self, command: Command, text: str) -> None:
        root = self.roots[command.host]
        with self.checks.needed(f"set up the broker of {root.host}"):
            ran = root.type(text).succeeded()
            if self.has_package:
                expect_as_shown(command, ran)
            else:
                _start(root, without_package().line(FIRST_START))

        with self.checks.check(f"set up the broker of {root.host} again"):
            checksums = "find /etc/quorate -type f -exec sha256sum {} + | sort"
            before = root.output(checksums)

            ran = root.type(text)

            step = "stop .* and empty /etc/quorate" if self.has_package else "--dir.*--out"
            expect_refusal(root, ran, WRONG_USAGE, "has a broker", step)
            expect_equal("the files in /etc/quorate", root.output(checksums), before)

    def _check_that_it_works(self) -> None:
        with self.checks.needed("create a topic, publish and read"):
            create, publish, read = Section(PAGE, "Check that it works").commands(3)
            root = self.roots[create.host]
            for command in create, publish, read:
                expect_as_shown(command, root.type(command.text))

        with self.checks.check("create the topic again"):
            ran = root.type(create.text)

            expect_refusal(root, ran, FAILED, "orders already exists", "--if-not-exists")
            expect_equal("the messages", self.cluster.values("orders"), ["hello"])

        with self.checks.check("publish and read again"):
            root.type(publish.text).succeeded()
            expect_as_shown(read, root.type(read.text))

            expect_equal("the messages", self.cluster.values("orders"), ["hello", "hello"])

    def _start_again(self) -> None:
        with self.checks.needed("start a broker with the command for every later start"):
            root = self.roots[BROKERS[0]]
            root.output("systemctl stop by-hand")

            _start(root, without_package().line(LATER_START))

            self.cluster.await_whole()


def _start(root: Terminal, command: str) -> None:
    """systemd stands in for the terminal in which the user leaves the broker running."""
    print(f"{root.host}# {command} &", flush=True)
    log = f"--property=StandardOutput=truncate:{BROKER_LOG}"
    root.output(f"systemd-run --unit=by-hand --collect --service-type=exec {log} {command}")

    def is_ready() -> None:
        ran = root.run(f"cat {BROKER_LOG}")
        expect("broker is ready" in ran.stdout, f"the broker of {root.host} is not ready:\n{ran}")

    eventually(is_ready)
