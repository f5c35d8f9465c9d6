"""Measures backup, restore, mirror and recover against the plain load of the same cluster.

Usage: python3 bench/recovery.py QUORATE [--part PART]... [--size GIB]... [--seconds N]

QUORATE is an optimized build, and the machine must be idle. The run needs a little more than twice
the largest size on the disk of --dir, and the part `speed` four times the smallest and 5 GB.
The exit status is 1 if a target is missed.
"""

import argparse
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from results import Json

MESSAGE_BYTES = 1024
TOPIC = "data"
STEADY = f"bench pub --topic {TOPIC} --rate 10000 --warmup 1s"
MEMORY_MIB_MAX = 256
PAIRS = 3


@dataclass
class Run:
    """The program, its directory, and the table so far."""

    program: str
    directory: Path
    seconds: int
    rows: list[tuple[str, str, str, bool]] = field(default_factory=list)

    def start(self, arguments: str) -> subprocess.Popen[str]:
        print(f"quorate {arguments}", file=sys.stderr, flush=True)
        environment = {k: v for k, v in os.environ.items() if not k.startswith("QUORATE_")}
        environment["XDG_CONFIG_HOME"] = str(self.directory / "config")
        return subprocess.Popen(
            [self.program, *arguments.split(), "--json"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            cwd=self.directory,
            env=environment,
            text=True,
        )

    def finish(self, arguments: str) -> tuple[str, float, float]:
        """The output of a command, its seconds, and its peak resident memory in MiB."""
        began = time.monotonic()
        with self.start(arguments) as process:
            output = process.stdout.read() if process.stdout else ""
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode != 0:
            sys.exit(f"quorate {arguments}: exit status {process.returncode}\n{output}")
        return output, time.monotonic() - began, usage.ru_maxrss / 1024

    def json(self, arguments: str) -> Json:
        result: Json = json.loads(self.finish(arguments)[0].splitlines()[-1])
        return result

    @contextmanager
    def beside(self, arguments: str) -> Iterator[None]:
        """Runs a command until the block ends. The block begins after its first line."""
        with self.start(arguments) as process:
            try:
                if not (process.stdout and process.stdout.readline()):
                    sys.exit(f"quorate {arguments} has ended")
                yield
                if process.poll() is not None:
                    sys.exit(f"quorate {arguments} has ended")
            finally:
                process.terminate()
                process.communicate()

    @contextmanager
    def cluster(self, name: str, nodes: int, keep: bool = False) -> Iterator[None]:
        with self.beside(f"dev --nodes {nodes} --base-port 0 --data {name} --context {name}"):
            yield
        if not keep:
            self.remove(name)

    def remove(self, name: str) -> None:
        shutil.rmtree(self.directory / name)

    def create_topic(self) -> None:
        self.json(f"topic create {TOPIC} --partitions 4 --retention-bytes 1024GiB --context prod")

    def fill(self, gibibytes: float) -> None:
        """Creates the topic, and publishes until it has this size."""
        self.create_topic()
        milliseconds = 100
        while True:
            load = f"bench pub --topic {TOPIC} --warmup 0s --duration {milliseconds}ms"
            rate = max(self.json(f"{load} --context prod")["results"]["msgs_per_s"], 10_000)
            missing = gibibytes * 2**30 / MESSAGE_BYTES - self.messages("prod")
            if missing <= 0:
                return
            milliseconds = max(100, min(5_000, int(1000 * missing / rate)))

    def messages(self, context: str) -> int:
        described = self.json(f"topic describe {TOPIC} --context {context}")
        return sum(partition["high_watermark"] for partition in described["partition_list"])

    def steady_p99(self) -> float:
        report = self.json(f"{STEADY} --duration {self.seconds}s --context prod")
        p99: float = report["results"]["ack_latency_us"]["p99"] / 1000
        return p99


def speed(run: Run, gibibytes: float) -> None:
    with run.cluster("prod", 3):
        run.fill(gibibytes)
        reading = run.json(f"bench sub --topic {TOPIC} --rate 100 --context prod")
        read, messages = reading["results"]["msgs_per_s"], run.messages("prod")
        backup = messages / run.finish("backup create backup --context prod")[1]
    with run.cluster("prod", 3):
        restore = messages / run.finish("backup restore backup --yes --context prod")[1]
        if run.messages("prod") != messages:
            sys.exit("the restored topic has another length")
    run.remove("backup")
    with run.cluster("prod", 3):
        load = f"bench pub --partitions 4 --warmup 1s --duration {min(run.seconds, 3)}s"
        published = run.json(f"{load} --context prod")["results"]["msgs_per_s"]
    for name, rate, plain in [
        ("backup / `bench sub`", backup, read),
        ("restore / `bench pub`", restore, published),
    ]:
        figure = f"{rate / plain:.2f} ({rate:,.0f} / {plain:,.0f} messages/s)"
        run.rows.append((name, figure, "at least 0.5", rate / plain >= 0.5))


def follow(run: Run) -> None:
    pairs = []
    with run.cluster("prod", 3):
        for _ in range(PAIRS):
            run.create_topic()
            alone = run.steady_p99()
            with run.beside("backup create backup --follow --context prod"):
                pairs.append((run.steady_p99(), alone))
            run.json(f"topic delete {TOPIC} --yes --context prod")
            run.remove("backup")
    ratio = statistics.median(followed / alone for followed, alone in pairs)
    shown = ", ".join(f"{followed:.1f} / {alone:.1f}" for followed, alone in pairs)
    figure = f"{ratio:.2f} ({shown} ms)"
    run.rows.append(("ack p99 with `--follow` / without", figure, "below 1.2", ratio < 1.2))


def lag_seconds(port: int) -> float:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://127.0.0.1:{port}/metrics", timeout=5) as response:
        lines = response.read().decode().splitlines()
    return next(float(x.split()[-1]) for x in lines if x.startswith("quorate_copy_lag_seconds"))


def mirror(run: Run) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = f"mirror --from prod --to standby --metrics-listen 127.0.0.1:{port}"
    lags = []
    with run.cluster("prod", 3), run.cluster("standby", 3):
        run.create_topic()
        load = f"{STEADY} --duration {run.seconds}s --context prod"
        with run.beside(command), run.start(load) as publisher:
            while publisher.poll() is None:
                lags.append(lag_seconds(port))
                time.sleep(0.05)
        if publisher.returncode != 0 or run.messages("standby") == 0:
            sys.exit("nothing was published or mirrored")
    figure = f"{max(lags):.2f} s (median {statistics.median(lags):.2f} s)"
    run.rows.append(("largest lag of a mirror", figure, "below 2 s", max(lags) < 2))


def memory(run: Run, gibibytes: float) -> None:
    """With one broker, and at most two copies of the data at a time."""
    peaks = {}
    with run.cluster("prod", 1, keep=True):
        run.fill(gibibytes)
        with run.cluster("standby", 1):
            peaks["mirror"] = run.finish("mirror --from prod --to standby --once")[2]
    data = next((run.directory / "prod").rglob("storage.json")).parent
    recover = f"cluster recover --data {data.relative_to(run.directory)} --into backup"
    peaks["recover"] = run.finish(recover)[2]
    run.remove("backup")
    with run.cluster("prod", 1):
        peaks["backup"] = run.finish("backup create backup --context prod")[2]
    with run.cluster("standby", 1):
        peaks["restore"] = run.finish("backup restore backup --yes --context standby")[2]
    run.remove("backup")
    for name, peak in peaks.items():
        title, target = f"memory of {name} at {gibibytes:g} GiB", f"below {MEMORY_MIB_MAX} MiB"
        run.rows.append((title, f"{peak:.0f} MiB", target, peak < MEMORY_MIB_MAX))


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("quorate")
    parser.add_argument("--part", action="append", choices=["speed", "follow", "mirror", "memory"])
    parser.add_argument("--size", action="append", type=float, help="GiB (default: 1 and 10)")
    parser.add_argument("--seconds", type=int, default=11, help="of each steady load")
    parser.add_argument("--dir", help="for the data (default: that of temporary files)")
    arguments = parser.parse_args()
    sizes = sorted(arguments.size or [1, 10])
    parts = arguments.part or ["speed", "follow", "mirror", "memory"]
    with tempfile.TemporaryDirectory(dir=arguments.dir) as directory:
        run = Run(os.path.abspath(arguments.quorate), Path(directory), arguments.seconds)
        try:
            if "speed" in parts:
                speed(run, sizes[0])
            if "follow" in parts:
                follow(run)
            if "mirror" in parts:
                mirror(run)
            for size in sizes if "memory" in parts else []:
                memory(run, size)
        finally:
            print("| figure | result | target | met |\n|---|---|---|---|")
            for name, figure, target, is_met in run.rows:
                print(f"| {name} | {figure} | {target} | {'yes' if is_met else 'no'} |")
    sys.exit(0 if all(is_met for *_, is_met in run.rows) else 1)


if __name__ == "__main__":
    main()
