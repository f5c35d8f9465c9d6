"""Makes a single broker write checkpoints, which it does only at the end of a segment."""

from pathlib import Path

from last_release.checks import expect, wait_for
from last_release.cluster import Cluster
from last_release.resting_queue import RestingQueue
from last_release.versions import Version

# So many rules just fit a request. About 80 requests fill a segment of the metadata.
FILLER_RULES = 300
FILLER_ROUNDS_MAX = 500


def _files(cluster: Cluster, replicas: str) -> set[Path]:
    return set(cluster.home(1).glob(f"data/g/{replicas}/*.ckpt"))


def force_of_queue(cluster: Cluster, queue: RestingQueue) -> None:
    """The queue's topic must be the newest one, so that its replica has the highest number."""
    replicas = [path.name for path in cluster.home(1).glob("data/g/*")]
    replica = max(replicas, key=lambda name: int(name.partition("-")[0]))
    before = _files(cluster, replica)
    cluster.call("PATCH", f"topics/{queue.name}", {"segment_age_ms": 1000})

    def has_checkpoint() -> bool:
        # An extension of the leases is an entry that can begin the next segment.
        queue.expect_unchanged(cluster)
        return bool(_files(cluster, replica) - before)

    wait_for(f"a checkpoint of {queue.name}", has_checkpoint)


def force_of_metadata(cluster: Cluster, version: Version) -> None:
    before = _files(cluster, "0-*")
    rules = cluster.run(version, "acl list --toml")

    for turn in range(FILLER_ROUNDS_MAX):
        filler = "".join(
            f'[[rule]]\nallow = "client/filler-{turn}-{number}"\nto = ["see"]\non = ["filler"]\n'
            f'note = "{"x" * 128}"\n'
            for number in range(FILLER_RULES)
        )
        cluster.run(version, "acl apply -", lines=f"{rules}\n{filler}")
        if _files(cluster, "0-*") - before:
            break

    expect(_files(cluster, "0-*") - before, "the metadata has no new checkpoint")
    cluster.run(version, "acl apply -", lines=rules)
