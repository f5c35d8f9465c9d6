"""Makes each ordinary mistake once, on the host of a running broker."""

import re

from new_user import install, operations
from new_user.checks import Checks, expect, expect_equal
from new_user.cluster import Cluster
from new_user.hosts import Terminal
from new_user.outputs import FAILED, WRONG_USAGE, expect_refusal
from new_user.pages import Section


def run(checks: Checks, cluster: Cluster, user: Terminal) -> None:
    """`user` has no context and is not root."""
    _of_brokers(checks, cluster.admin, user)
    _of_paths(checks, cluster.admin)

    with checks.check("mistake: a command without a context"):
        ran = user.type("quorate pub orders hello")
        expect_refusal(user, ran, WRONG_USAGE, "no context", "quorate ctx use")

    with checks.check("mistake: a missing argument"):
        ran = user.type("quorate bench")
        expect_refusal(user, ran, WRONG_USAGE, "<WORKLOAD>", "quorate bench --help")

    with checks.check("the cluster works after the mistakes"):
        cluster.await_whole()
        before = cluster.values("orders")

        cluster.admin.type("quorate pub orders afterwards").succeeded()

        expect_equal("the messages", cluster.values("orders"), [*before, "afterwards"])


def _of_brokers(checks: Checks, root: Terminal, user: Terminal) -> None:
    with checks.check("mistake: a used port"):
        ran = user.type(Section("README.md", "A first program").line("quorate dev"))
        expect_refusal(user, ran, FAILED, ":4747: Address already in use", "stop the program")

    with checks.check("mistake: a second start"):
        ran = root.type(install.without_package().line(install.LATER_START))
        expect_refusal(root, ran, FAILED, "held by another process", "running already")

    with checks.check("mistake: a missing --config"):
        ran = root.type("quorate serve")
        steps = "--config .*quorate cluster create.*quorate dev"
        expect_refusal(root, ran, WRONG_USAGE, "no configuration file", steps)


def _of_paths(checks: Checks, root: Terminal) -> None:
    with checks.check("mistake: a wrong path of the configuration"):
        # The page's path is relative, and the user is not in /etc/quorate.
        ran = root.type(Section(install.PAGE, "Configure a broker").line(".* --check"))
        expect_refusal(root, ran, WRONG_USAGE, "quorate.toml: No such file", "--config FILE")

    with checks.check("mistake: a wrong path of a new backup"):
        create, _ = operations.first_backup().commands(2)
        ran = root.type(re.sub(r"\S+$", "/etc/hostname/prod", create.text))
        expect_refusal(root, ran, FAILED, "/etc/hostname/prod: Not a directory", "check the path")

    with checks.check("mistake: a wrong path of a backup to verify"):
        _, verify = operations.first_backup().commands(2)
        ran = root.type(f"{verify.text}-typo")
        expect_refusal(root, ran, FAILED, "no backup in .*-typo", "quorate backup create")

    with checks.check("mistake: a wrong path of a benchmark's file"):
        ran = root.type(f"{operations.cluster_benchmark()} --duration 1s --hdr nodir/run.hlog")

        expect_refusal(root, ran, WRONG_USAGE, "nodir/run.hlog: No such file", "check the path")
        expect("acked" not in ran.stdout + ran.stderr, f"it has failed only after the run:\n{ran}")
