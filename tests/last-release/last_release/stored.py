"""Each version opens the data directory, the backup and the spool that the other has written.

The clusters have one broker, so no replica can be fetched from another one.
"""

from contextlib import ExitStack
from pathlib import Path
from signal import SIGKILL, SIGTERM, Signals

from last_release.checks import expect_equal
from last_release.cluster import Cluster
from last_release.contents import Contents, as_lines, as_messages, make_messages
from last_release.versions import Version


def data_directory(old: Version, new: Version, work: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, work / "cluster", old, 1)
        contents = Contents(old)

        def reopen(how: Signals, version: Version) -> None:
            print(f"the {version.name} broker opens the directory after {how.name}", flush=True)
            level = cluster.level()
            cluster.stop(how)
            cluster.start(version)

            contents.expect_unchanged(cluster)
            expect_equal("the feature level", cluster.level(), level)

        # After a crash, a broker reads checkpoints, logs and the journal.
        contents.add(cluster, old, "old")
        reopen(SIGKILL, new)
        contents.add(cluster, new, "new")
        reopen(SIGKILL, old)

        # After a clean stop, it reads summaries.
        for version in new, old, new:
            reopen(SIGTERM, version)

        cluster.finalize(new)
        contents.add(cluster, new, "finalized")
        reopen(SIGKILL, new)
        for queue in contents.queues:
            queue.finish(cluster)


def _restore(version: Version, backup: Path, contents: Contents, directory: Path) -> None:
    print(f"the {version.name} version restores the backup", flush=True)
    with ExitStack() as stack:
        cluster = Cluster(stack, directory, version, 1)
        cluster.run(version, "backup verify", backup)
        cluster.run(version, "backup restore", backup)

        contents.expect_stored(cluster)
        for queue in contents.queues:
            queue.expect_restored(cluster)


def backup(old: Version, new: Version, work: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, work / "cluster", old, 1)
        contents = Contents(old)
        store = work / "backup"

        contents.add(cluster, old, "old")
        cluster.run(old, "backup create", store)
        _restore(new, store, contents, work / "restored-by-new")

        # The new version continues that backup, at the same feature level.
        cluster.stop(SIGTERM)
        cluster.start(new)
        contents.add(cluster, new, "new")
        cluster.run(new, "backup create", store)
        _restore(old, store, contents, work / "restored-by-old")


def spool(old: Version, new: Version, work: Path) -> None:
    with ExitStack() as stack:
        cluster = Cluster(stack, work / "cluster", old, 1)
        cluster.run(old, "topic create readings")
        directory = work / "spool"
        accepted: list[object] = []

        def send(version: Version, *options: str) -> int:
            # With ids, the topic would hide a spool that forgets what it has forwarded.
            messages = [message | {"id": None} for message in make_messages(str(len(accepted)))]
            words = "pub readings --records - --spool"
            cluster.run(version, words, directory, *options, lines=as_lines(messages))
            accepted.extend(messages)
            return len(messages)

        for writer, reader in (old, new), (new, old):
            print(f"the {reader.name} version forwards the other's spool", flush=True)
            send(writer)
            cluster.run(writer, "spool drain", directory)
            cluster.stop(SIGTERM)
            waiting = send(writer, "--drain-timeout=1ms")

            status = cluster.query(reader, "spool status", directory)
            counts = (status["accepted"], status["waiting"])
            expect_equal("accepted and waiting messages", counts, (len(accepted), waiting))

            cluster.start(reader)
            cluster.run(reader, "spool drain", directory)
            stored = as_messages(cluster.records(reader, "readings"))
            expect_equal("the forwarded messages", stored, accepted)
