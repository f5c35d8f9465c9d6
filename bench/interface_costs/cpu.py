"""Reads the CPU time of other processes, and takes the brokers' idle time out of it."""

import time
from collections.abc import Sequence
from dataclasses import dataclass

from interface_costs.task import RowError
from runner import Cluster

# Linux numbers the clock of a process as `clock_getcpuclockid` does, which Python lacks.
CLOCK_KIND_BITS, SCHEDULER_CLOCK = 3, 2
# Each sample spans several heartbeats. The lowest counts, because other work only adds to one.
IDLE_SAMPLES, IDLE_SAMPLE_S = 4, 0.4
# Brokers are quiet if they use at most this share of a core beyond their idle share.
QUIET_SHARE = 0.03
# A run waits at most 2 s for quiet brokers.
QUIET_SAMPLES_MAX, QUIET_SAMPLE_S = 50, 0.04


def cpu_seconds(pid: int) -> float:
    """The time of all threads of a process, without its children. It may be a zombie."""
    try:
        return time.clock_gettime(~pid << CLOCK_KIND_BITS | SCHEDULER_CLOCK)
    except OSError as error:
        raise RowError(f"process {pid} has ended while it was measured") from error


@dataclass(frozen=True)
class Times:
    """In seconds: the readings of three clocks, or the difference of two such readings."""

    client: float
    brokers: float
    elapsed: float

    def since(self, earlier: "Times") -> "Times":
        return Times(
            self.client - earlier.client,
            self.brokers - earlier.brokers,
            self.elapsed - earlier.elapsed,
        )


@dataclass(frozen=True)
class Meter:
    """The clocks of some brokers, and the share of a core that they use without clients."""

    pids: Sequence[int]
    idle_share: float

    def read(self, client_seconds: float) -> Times:
        now = time.monotonic()
        return Times(client_seconds, sum(map(cpu_seconds, self.pids)) - self.idle_share * now, now)

    def busy_share(self, seconds: float) -> float:
        """Waits for this time, and returns the share of a core beyond the idle one."""
        before = self.read(0)
        time.sleep(seconds)
        used = self.read(0).since(before)
        return used.brokers / used.elapsed

    def wait_until_quiet(self) -> None:
        """Lets the brokers finish what filling or deleting a topic has begun."""
        for _ in range(QUIET_SAMPLES_MAX):
            if self.busy_share(QUIET_SAMPLE_S) <= QUIET_SHARE:
                return


def broker_pids(clusters: Sequence[Cluster]) -> list[int]:
    return [pid for cluster in clusters for pid in cluster.pids().values()]


def idle_share(clusters: Sequence[Cluster]) -> float:
    meter = Meter(broker_pids(clusters), idle_share=0)
    return min(meter.busy_share(IDLE_SAMPLE_S) for _ in range(IDLE_SAMPLES))
