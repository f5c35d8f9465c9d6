"""Gives Quorate and NATS the same load in turn, each through its Python client.

Needs `quorate` and `nats-server` on the `PATH`, and the package `nats-py`. Both servers have one
replica on the same disk, and mutual TLS. NATS acknowledges before it has flushed, as it is shipped.
"""

from __future__ import annotations

import asyncio
import json
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import nats  # type: ignore[import-not-found,unused-ignore]

from quorate.testing import Cluster

_VALUE = b"x" * 128
# A server refuses more than 10,000 messages without an answer.
_IN_FLIGHT = 8000


async def _quorate(count: int) -> tuple[float, float]:
    """Messages a second: published one by one, and read."""
    async with Cluster() as cluster:
        client = await cluster.client()
        await client.admin.create_topic("bench")
        began = time.perf_counter()
        async with client.producer("bench") as producer:
            deliveries = []
            for _ in range(count):
                deliveries.append(producer.send(_VALUE))
                await producer.drain()
            await asyncio.gather(*deliveries)
        published = time.perf_counter()
        records = client.subscribe("bench", start="earliest", until=f"offset:{count}").batches()
        assert sum([len(batch) async for batch in records]) == count
        return count / (published - began), count / (time.perf_counter() - published)


@contextmanager
def _nats_server() -> Iterator[tuple[str, ssl.SSLContext]]:
    """Starts a server. Returns its address, and the certificates of a client."""
    with tempfile.TemporaryDirectory() as name:
        pki = Path(name, "pki")
        made = ["quorate", "cert", "init", "--cluster", "nats", "--out", str(pki)]
        subprocess.run([*made, "--broker", "nats=127.0.0.1"], check=True, capture_output=True)
        own, admin = pki / "brokers/nats", pki / "admins/admin"
        files = {"cert_file": own / "cert.pem", "key_file": own / "key.pem"}
        tls = {**files, "ca_file": own / "client-ca.pem", "verify": True}
        settings = {"jetstream": {"store_dir": f"{name}/data"}, "tls": tls}
        file = Path(name, "nats.conf")
        file.write_text(json.dumps(settings, default=str))
        context = ssl.create_default_context(cafile=str(admin / "ca.pem"))
        context.load_cert_chain(admin / "cert.pem", admin / "key.pem")
        command = ["nats-server", "--config", str(file), "--addr", "127.0.0.1", "--port", "-1"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
            try:
                assert server.stderr is not None
                log = iter(server.stderr)
                listening = next(line for line in log if "Listening for client" in line)
                next(line for line in log if "Server is ready" in line)
                yield listening.split()[-1], context
            finally:
                server.kill()


async def _nats(count: int) -> tuple[float, float]:
    """The same for JetStream."""
    with _nats_server() as (address, context):
        connection = await nats.connect(f"tls://{address}", tls=context)
        stream = connection.jetstream(publish_async_max_pending=_IN_FLIGHT)
        await stream.add_stream(name="bench", subjects=["bench"])
        began = time.perf_counter()
        await asyncio.gather(*[await stream.publish_async("bench", _VALUE) for _ in range(count)])
        published = time.perf_counter()
        received, complete = 0, asyncio.Event()

        async def receive(_: object) -> None:
            nonlocal received
            received += 1
            if received == count:
                complete.set()

        # Faster than `fetch` and `next_msg`.
        await stream.subscribe("bench", cb=receive, ordered_consumer=True)
        await complete.wait()
        done = time.perf_counter()
        await connection.close()
    return count / (published - began), count / (done - published)


async def main(count: str = "50000", pairs: str = "5") -> None:
    """Prints the results of each pair of runs, and the median of their ratios."""
    ratios = []
    for _ in range(int(pairs)):
        ours, theirs = await _quorate(int(count)), await _nats(int(count))
        ratios.append([our / their for our, their in zip(ours, theirs)])
        for what, our, their in zip(("published", "read"), ours, theirs):
            print(f"{what:<10} Quorate {our:>9,.0f}/s   NATS {their:>9,.0f}/s", flush=True)
    for what, column in zip(("published", "read"), zip(*ratios)):
        median = statistics.median(column)
        print(f"{what:<10} {median:.1f} times as many ({min(column):.1f} to {max(column):.1f})")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
