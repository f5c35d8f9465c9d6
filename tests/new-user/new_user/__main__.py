"""Follows a new user from the installation to a message that crosses hosts."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from new_user import builds, hosts, mistakes, operations
from new_user.access import Access
from new_user.checks import Abandoned, Checks
from new_user.clients import Clients
from new_user.cluster import BROKERS, Cluster
from new_user.install import Installation


def _existing(text: str) -> Path:
    path = Path(text).resolve()
    if not path.is_file():
        raise argparse.ArgumentTypeError(f"{text} does not exist")
    return path


def _parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/new-user/run", description=__doc__)
    command = parser.add_mutually_exclusive_group(required=True)
    command.add_argument("--broker", type=_existing, metavar="FILE", help="the program `quorate`")
    command.add_argument(
        "--cargo-install",
        action="store_true",
        help="build it with the README's line, and the Rust programs as projects of their own; "
        "implies --without-package",
    )
    parser.add_argument(
        "--library", type=_existing, metavar="FILE", required=True, help="libquorate.so"
    )
    parser.add_argument(
        "--without-package",
        action="store_true",
        help="copy the program to the hosts and start the brokers by hand",
    )
    return parser.parse_args()


def _lack() -> str | None:
    if not hosts.can_start():
        return "root and a mounted cgroup2"
    if not shutil.which("host-system"):
        return "the system of its hosts; run it with PATH=$(.ci/tools hosts):$PATH"
    return None


def _follow(checks: Checks, arguments: argparse.Namespace, work: Path) -> None:
    with checks.needed("build what the hosts install"):
        if arguments.cargo_install:
            file = builds.installed_command(work)
        elif arguments.without_package:
            file = arguments.broker
        else:
            file = builds.debian_package(work, arguments.broker)

    system = Path(subprocess.check_output(["host-system"], text=True).strip())
    with hosts.started(system, [*BROKERS, "app", "device"]) as roots:
        cluster = Cluster(admin=roots[BROKERS[0]])
        Installation(checks, roots, cluster, file).run()

        app = roots["app"].new_user("app")
        device = roots["device"].new_user("app")
        access = Access(checks, cluster)
        access.join(app, device)
        access.join_without_context(roots["app"].new_user("container"))

        rust = builds.RustBuilder(work, as_project=arguments.cargo_install)
        clients = Clients(
            checks, cluster, work, arguments.library, rust, app, device, roots["device"]
        )
        clients.run()

        operations.benchmark(checks, cluster)
        operations.backup(checks, cluster)
        mistakes.run(checks, cluster, cluster.admin.new_user("guest"))

        access.withdraw_and_restore(app)
        clients.across_hosts()


def main() -> int:
    arguments = _parse_arguments()
    if lack := _lack():
        print(f"NOT RUN: tests/new-user/run needs {lack}")
        return 1 if os.environ.get("CI") else 0

    # As an exception, the signal lets the hosts and the files be removed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    checks = Checks()
    with tempfile.TemporaryDirectory(prefix="quorate-new-user-") as work:
        try:
            _follow(checks, arguments, Path(work))
        except Abandoned as reason:
            print(f"\n{reason}")

    for failure in checks.failures:
        print(f"\n{failure}")
    print(f"\n{checks.passed} passed, {len(checks.failures)} failed")
    return 1 if checks.failures else 0


sys.exit(main())
