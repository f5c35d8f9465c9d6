"""Runs the first program of each client twice, as a user who has only the manual's token."""

import json
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from new_user import builds
from new_user.builds import RustBuilder
from new_user.checks import Checks, expect, expect_equal
from new_user.cluster import Cluster
from new_user.hosts import Ran, Terminal
from new_user.outputs import FAILED, expect_as_shown, expect_refusal
from new_user.pages import ROOT, Section, outside_dev

C_PAGE = "docs/clients/c.md"
FRAMES = ROOT / "tests/new-user/frames"
# What ffi/install.sh reads in a clone.
C_SOURCES = ["Cargo.toml", "ffi/install.sh", "ffi/packaging/*", "include/*"]


@dataclass
class Clients:
    checks: Checks
    cluster: Cluster
    work: Path
    library: Path
    rust: RustBuilder
    # The user who has all other clients, and on another host the one who has C and C++.
    app: Terminal
    device: Terminal
    device_root: Terminal

    def run(self) -> None:
        for name, check in [
            ("the command", self._command),
            ("Rust: the program of the README", self._rust_of_readme),
            ("Rust: the first program", self._rust),
            ("C: install the library", self._install_library),
            ("C: the program of the README", self._c_of_readme),
            ("C: the first program", self._c),
            ("C++: a producer", self._cpp),
            ("Python: the first program", self._python),
            ("HTTP: a topic, a rule and a token", self._http_token),
            ("HTTP: the first requests", self._http),
            ("Node: the first program", self._node),
        ]:
            with self.checks.check(name):
                check()

    def across_hosts(self) -> None:
        with self.checks.check("Rust reads what C has published on another host"):
            receipt = self.device.type("./first").succeeded()
            offset = int(receipt.stdout.removeprefix("orders/0@"))

            read = self.app.type("./first-rust").succeeded()

            expect_equal(
                f"the message at {offset}", _rust_texts(read)[offset:], ["hello", "3 apples"]
            )

        with self.checks.check("C reads what Rust has published on another host"):
            fragment = Section(C_PAGE, "Consumer groups").code("c")
            self._compile_in_frame("worker.c", fragment, "cc")
            published = self.app.type("./first-rust").succeeded()
            offset = len(_rust_texts(published)) - 1

            read = self.device.type(f"./worker {offset}").succeeded()

            expect_equal("the last message", read.stdout.splitlines()[-1], f"{offset} 3 apples")

    def _run_twice(self, user: Terminal, command: str, stored: list[str]) -> Ran:
        """Both runs together must store these messages. Returns the second run."""
        before = self.cluster.values("orders")

        _, second = user.type_twice(command)

        expect_equal("the messages", self.cluster.values("orders"), before + stored)
        return second

    def _last_offset(self) -> int:
        return int(self.cluster.records("orders")[-1]["offset"])

    def _command(self) -> None:
        create, publish, read = Section("README.md", "Quorate").commands(3)

        self._run_twice(self.app, publish.text, ["3 apples"] * 2)
        for ran in self.app.type_twice(read.text):
            expect_equal("the first message", ran.stdout, "hello\n")
        self._run_twice(self.app, f"{create.text} --if-not-exists", [])

    def _run_rust(self, name: str, page: str, stored: list[str]) -> Ran:
        program = self.rust.build(name, Section(page, "A first program").code("rust"))
        self.app.save(name, program.read_bytes())
        self.app.output(f"chmod +x {name}")

        ran = self._run_twice(self.app, f"./{name}", stored)

        expect_equal("what it has read", _rust_texts(ran), self.cluster.values("orders"))
        return ran

    def _rust_of_readme(self) -> None:
        # The message has an id, so it is stored once.
        ran = self._run_rust("readme-rust", "README.md", ["hello"])
        expect("duplicate: true" in ran.stdout, f"the second receipt names no duplicate:\n{ran}")

    def _rust(self) -> None:
        ran = self._run_rust("first-rust", "docs/clients/rust.md", ["3 apples"] * 2)
        _expect_line(ran, f"stored at Some(Offset({self._last_offset()}))")

    def _install_library(self) -> None:
        root = self.device_root
        for pattern in C_SOURCES:
            for file in ROOT.glob(pattern):
                root.save(f"quorate/{file.relative_to(ROOT)}", file.read_bytes())
        root.save("quorate/built/libquorate.so", self.library.read_bytes())
        # The script insists on a static library, which these programs do not use.
        root.save("quorate/built/libquorate.a", "!<arch>\n")

        line = Section(C_PAGE, "A first program").line("bash ffi/install.sh")
        root.after("cd quorate").type_twice(f"{line} --from built")

    def _run_c(self, page: str) -> Ran:
        steps = Section(C_PAGE, "A first program")
        self.device.save(steps.line(r"\w+\.c$"), Section(page, "A first program").code("c"))
        self.device.type_twice(steps.line("cc "))
        return self._run_twice(self.device, outside_dev(steps.line("quorate dev")), ["hello"] * 2)

    def _c_of_readme(self) -> None:
        self._run_c("README.md")

    def _c(self) -> None:
        ran = self._run_c(C_PAGE)
        _expect_line(ran, f"orders/0@{self._last_offset()}")

    def _compile_in_frame(self, frame: str, fragment: str, compiler: str) -> None:
        """For lines of the page that are no whole program."""
        self.device.save(frame, (FRAMES / frame).read_text())
        self.device.save("fragment.inc", fragment)

        line = Section(C_PAGE, "A first program").line("cc ").removeprefix("cc")
        arguments = line.replace("first.c", frame).replace("first", Path(frame).stem)
        self.device.type(compiler + arguments).succeeded()

    def _cpp(self) -> None:
        fragment = Section(C_PAGE, "In C++").code("cpp", containing='producer("orders")')
        self._compile_in_frame("producer.cpp", fragment, "c++ -std=c++17")

        # The message has an id, so it is stored once.
        self._run_twice(self.device, "./producer", ["42"])

    def _python(self) -> None:
        wheel = builds.wheel(self.work, self.library)
        self.app.save(wheel.name, wheel.read_bytes())
        self.app.type("python3 -m venv venv").succeeded()
        user = self.app.after(". venv/bin/activate", "export PIP_DISABLE_PIP_VERSION_CHECK=1")
        user.type_twice(Section("docs/clients/python.md", "Install").line("pip install .*whl"))

        page = Section("docs/clients/python.md", "A first program")
        user.save(page.line(r"\w+\.py$"), page.code("python"))
        ran = self._run_twice(user, outside_dev(page.line("quorate dev")), ["3 apples"] * 2)

        read = [f"{offset} {value}" for offset, value in enumerate(self.cluster.values("orders"))]
        receipt = f"0 {self._last_offset()} quorum"
        expect_equal("what it has printed", ran.stdout.splitlines(), [receipt, *read])

    def _http_token(self) -> None:
        admin = self.cluster.admin
        create, allow, token, _ = _installed_cluster().commands(4)
        admin.type(create.text).succeeded()
        expect_refusal(admin, admin.type(create.text), FAILED, "already exists", "--if-not-exists")
        self.app.save("peer-ca.pem", admin.output(f"cat {_installed_cluster().line('/etc/')}"))

        first, second = admin.type_twice(token.text)
        expect_as_shown(token, first)
        expect_as_shown(token, second)
        # HTTP gets the first token and Node the second, so both must be valid.
        self.app.save("http.token", first.stdout)
        self.app.save("billing.token", second.stdout)

        admin.type(allow.text).succeeded()
        rules = self.cluster.rules()
        admin.type(allow.text).succeeded()
        self.cluster.await_whole()
        expect_equal("the rules after the second `acl allow`", self.cluster.rules(), rules)

    def _http(self) -> None:
        *_, variables = _installed_cluster().commands(4)
        _, _, call, create, publish, read = Section(
            "docs/clients/http.md", "First requests"
        ).commands(6)
        user = self.app.after(variables.with_token("$(cat http.token)"), call.text)

        # `call` succeeds whatever the status of the response is.
        for offsets in [0, 1], [2, 3]:
            ran = user.type(publish.text)
            receipts = [(one["offset"], one["level"]) for one in _field(ran, "results")]
            expect_equal("the receipts", receipts, [(offset, "quorum") for offset in offsets])

        stored = self.cluster.values("fruit")
        expect_equal("the messages", stored, ["3 apples", '{"pears":2}'] * 2)
        for ran in user.type_twice(read.text):
            expect_equal(
                "what it has read", [one["value"] for one in _field(ran, "records")], stored[-1:]
            )

        # Last, because the other requests work even if this one is refused.
        for ran in user.type_twice(create.text):
            expect_equal("whether it has created the topic", _field(ran, "created"), False)

    def _node(self) -> None:
        package = builds.npm_package(self.work)
        self.app.save(str(package.relative_to(self.work)), package.read_bytes())
        variables = Section("docs/clients/node.md", "Connect").line("export ")
        # Without a registry, npm would wait for a minute before it goes on.
        user = self.app.after(variables, "export npm_config_offline=true")
        line = Section("docs/clients/node.md", "Node and web pages").line("npm install")
        user.type_twice(line.replace("QUORATE", "~/QUORATE"))

        page = Section("docs/clients/node.md", "A first program")
        (command,) = page.commands(1)
        user.save(page.line(r"\w+\.mjs$"), page.code("js"))
        # The message has an id, so it is stored once.
        ran = self._run_twice(user, outside_dev(command.text), ['{"apples":3}'])

        _expect_line(ran, f"stored at offset {self._last_offset()}: quorum")
        _expect_line(ran, "null has ordered hello")
        expect("\nbilled " in ran.stdout and not ran.stderr, f"its handler has failed:\n{ran}")


def _installed_cluster() -> Section:
    return Section("docs/clients/http.md", "With an installed cluster")


def _expect_line(ran: Ran, line: str) -> None:
    expect(line in ran.stdout.splitlines(), f"expected the line `{line}`:\n{ran}")


def _field(ran: Ran, name: str) -> Any:
    expect(f'"{name}":' in ran.stdout, f"the response has no field `{name}`:\n{ran}")
    return json.loads(ran.stdout)[name]


def _rust_texts(ran: Ran) -> list[str]:
    """The records that a Rust program has printed. These texts are escaped as in JSON."""
    return [json.loads(text) for text in re.findall(r'^Some\((".*")\)$', ran.stdout, re.MULTILINE)]
