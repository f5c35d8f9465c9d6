"""Runs the programs of `docs/guides/recipes.md` as they stand there."""

from __future__ import annotations

import http.client
import json
import os
import re
import socket
import sqlite3
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from quorate import blocking
from quorate.testing.blocking import Cluster

_PAGE = (Path(__file__).parents[2] / "docs/guides/recipes.md").read_text()


def _block(start: str) -> str:
    (block,) = re.findall(rf"```\w+\n({re.escape(start)}.*?)```", _PAGE, re.DOTALL)
    return str(block)


@contextmanager
def _shop(cluster: Cluster, directory: Path) -> Iterator[http.client.HTTPConnection]:
    """One worker."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        number = listener.fileno()
        command = [sys.executable, "-m", "uvicorn", "--fd", str(number), "shop:app"]
        with subprocess.Popen(
            command, cwd=directory, env=cluster.environment, pass_fds=[number]
        ) as server:
            try:
                host, port = listener.getsockname()
                connection = http.client.HTTPConnection(host, port, timeout=30)
                with closing(connection):
                    yield connection
            finally:
                server.kill()


def _order(shop: http.client.HTTPConnection, apples: int) -> str:
    order = json.dumps({"customer": "ann", "apples": apples})
    shop.request("POST", "/orders", order, {"Content-Type": "application/json"})
    return str(json.loads(shop.getresponse().read())["id"])


def test_outbox_survives_an_outage_and_a_crash(tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(_block("# shop.py"))
    with Cluster() as cluster:
        cluster.kill()
        with _shop(cluster, tmp_path) as shop:
            ids = [_order(shop, 1), _order(shop, 2)]
        cluster.restart()
        with blocking.Client(**cluster.connection) as client:
            client.admin.create_topic("orders", partitions=1)
            orders = client.subscribe("orders")
            with _shop(cluster, tmp_path) as shop:
                ids.append(_order(shop, 3))
                records = [next(orders) for _ in ids]
    assert [str(record.id) for record in records] == ids
    assert [json.loads(record.text())["apples"] for record in records] == [1, 2, 3]


def test_outbox_of_two_workers_survives_a_late_receipt(tmp_path: Path) -> None:
    # One worker gets each receipt only when the file `go` exists.
    late = """
publish = quorate.Client.publish
async def late(*arguments, **options):
    receipt = await publish(*arguments, **options)
    while not os.path.exists("go"):
        await asyncio.sleep(0.01)
    return receipt
if not os.path.exists("first"):
    open("first", "w").close()
    quorate.Client.publish = late
"""
    (tmp_path / "shop.py").write_text(f"import os\n{_block('# shop.py')}{late}")
    with Cluster() as cluster, blocking.Client(**cluster.connection) as client:
        client.admin.create_topic("orders", partitions=1)
        orders = client.subscribe("orders")
        with _shop(cluster, tmp_path) as slow:
            ids = [_order(slow, 1)]
            records = [next(orders)]
            with _shop(cluster, tmp_path) as other:
                ids.append(_order(other, 2))
                records.append(next(orders))
                with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
                    while database.execute("SELECT count(*) FROM outbox").fetchone() != (0,):
                        time.sleep(0.01)
                # This worker ends with an order that has the number of the first one.
                cluster.kill()
                ids.append(_order(other, 3))
            (tmp_path / "go").touch()
            cluster.restart()
            records.append(next(orders))
    assert [str(record.id) for record in records] == ids


def test_handler_continues_the_trace_of_the_producer(cluster: Cluster) -> None:
    command = [sys.executable, "-c", _block("# traced.py")]
    output = subprocess.check_output(command, text=True, timeout=50)
    (sent,) = re.findall(r"sent in trace (\w{32})", output)
    assert int(sent, 16) != 0
    assert output == f"sent in trace {sent}\nhandled in trace {sent}\n"


def test_json_of_each_client_is_read(tmp_path: Path) -> None:
    (tmp_path / "fruit.py").write_text(_block("# fruit.py"))
    program = os.environ["QUORATE_BIN"]
    commands = _block("quorate topic create fruit")
    script = f'quorate() {{ "$QUORATE_BIN" "$@"; }}\n{{ {commands} }} >&2\n"$PYTHON" fruit.py'
    kept = {name: value for name, value in os.environ.items() if "QUORATE_CLIENT" not in name}
    homes = dict.fromkeys(("XDG_CONFIG_HOME", "XDG_DATA_HOME"), str(tmp_path))
    dev = [program, "dev", "--nodes", "1", "--base-port", "0", "--data", str(tmp_path / "data")]
    output = subprocess.check_output(
        [*dev, "--", "bash", "-ec", script],
        cwd=tmp_path,
        env={**kept, **homes, "PYTHON": sys.executable},
        text=True,
        timeout=50,
    )
    assert output.splitlines()[-3:] == ["3 apples", "2 pêches", "4 plums"]
