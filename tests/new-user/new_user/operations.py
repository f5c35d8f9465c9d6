"""Runs the first benchmarks and the first backup, as the administrator on a broker's host."""

import json
import re

from new_user.checks import Checks, expect, expect_equal
from new_user.cluster import Cluster
from new_user.hosts import Ran
from new_user.outputs import FAILED, expect_refusal
from new_user.pages import Section

BENCH_PAGE = "docs/operations/benchmark.md"
BACKUP_PAGE = "docs/operations/backup.md"
CPU_FIGURE = re.compile(r"CPU per message, all brokers, µs +\d")
COUNTS = re.compile(r"^sent ([1-9]\d*)  acked \1 .* errors 0  lost 0  duplicates 0", re.MULTILINE)


def cluster_benchmark() -> str:
    return Section(BENCH_PAGE, "Run benchmarks").line("quorate bench e2e")


def first_backup() -> Section:
    return Section(BACKUP_PAGE, "Back up and restore")


def benchmark(checks: Checks, cluster: Cluster) -> None:
    admin = cluster.admin

    with checks.check("bench: a temporary cluster beside a broker"):
        line = Section(BENCH_PAGE, "Run benchmarks").line(".* --nodes")
        for command in line, _shortened(line):
            ran = admin.type(command).succeeded()

            _expect_all_acked(ran)
            expect(CPU_FIGURE.search(ran.stdout), f"it lacks the brokers' CPU time:\n{ran}")

    with checks.check("bench: the installed cluster"):
        topics = cluster.topics()

        ran = admin.type(cluster_benchmark()).succeeded()

        _expect_all_acked(ran)
        expect("<svg" in admin.output("cat run.html"), "run.html has no plot")
        cluster.await_whole()
        expect_equal("the topics", cluster.topics(), topics)
        expect(not CPU_FIGURE.search(ran.stdout), f"it calls one broker all brokers:\n{ran}")

    with checks.check("bench: the installed cluster again, with a report"):
        ran = admin.type(f"{_shortened(cluster_benchmark())} --out run.json").succeeded()

        _expect_all_acked(ran)
        costs = json.loads(admin.output("cat run.json"))["costs"]
        expect_equal("the CPU time of brokers on other hosts", costs["cpu_us_per_message"], None)


def _shortened(command: str) -> str:
    """Second runs of the whole length would add a third to the time of this test."""
    return re.sub(r" --duration \S+", "", command) + " --duration 2s"


def _expect_all_acked(ran: Ran) -> None:
    expect(COUNTS.search(ran.stdout), f"it does not say that every message was stored:\n{ran}")


def backup(checks: Checks, cluster: Cluster) -> None:
    admin = cluster.admin

    with checks.check("backup: create and verify"):
        create, verify = first_backup().commands(2)

        first, second = admin.type_twice(create.text)

        expect(re.search(r"^point 1, .* [1-9]\d* \w*B new$", first.stdout), f"no data:\n{first}")
        expect(re.search(r"^point 2, .* 0 B new$", second.stdout), f"copied again:\n{second}")
        for ran in admin.type_twice(verify.text):
            expect("last good point 2," in ran.stdout, f"the newest point is not good:\n{ran}")

    with checks.check("backup: get a topic back"):
        listing, _ = Section(BACKUP_PAGE, "Verify a backup").commands(2)
        point = json.loads(admin.output(f"{listing.text} --json").splitlines()[0])
        (restore,) = Section(BACKUP_PAGE, "Get a topic back as it was").commands(1)
        command = re.sub(r"(?<=--until )\S+", point["finished"], restore.text)

        admin.type(command).succeeded()
        again = admin.type(command)

        expect_refusal(admin, again, FAILED, "orders-again exists", "--as")
        restored = _stored(cluster, "orders-again")
        expect_equal("the restored records", restored, _stored(cluster, "orders"))


def _stored(cluster: Cluster, topic: str) -> list[list[object]]:
    kept = ["offset", "timestamp", "key", "headers", "id", "value"]
    return [[record[name] for name in kept] for record in cluster.records(topic)]
