"""Runs the program of `docs/guides/consumer-with-state.md` through kills and rebalances."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from quorate import Message, blocking

_PAGE = (Path(__file__).parents[2] / "docs/guides/consumer-with-state.md").read_text()
(_PROGRAM,) = re.findall(r"```python\n(.*?)```", _PAGE, re.DOTALL)
_KEYS = [f"press-{number}" for number in range(20)]


def _start() -> subprocess.Popen[bytes]:
    environment = {**os.environ, "QUORATE_GROUP__SESSION_TIMEOUT_MS": "2000"}
    return subprocess.Popen([sys.executable, "-c", _PROGRAM], env=environment)


def test_each_record_counts_once(client: blocking.Client) -> None:
    client.admin.create_topic("counts", partitions=4)
    client.admin.create_topic("totals", partitions=4, storage="compacted")
    expected: Counter[str] = Counter()

    def totals() -> dict[str, int]:
        stored = {key: client.get("totals", key) for key in _KEYS}
        return {key: json.loads(one.text())["total"] for key, one in stored.items() if one}

    def publish_and_see_progress() -> None:
        before = totals()
        counts = [(key, number) for number in range(1, 200) for key in _KEYS]
        with client.producer("counts") as producer:
            producer.send_many(Message(str(number), key) for key, number in counts)
        for key, number in counts:
            expected[key] += number
        while totals() == before:
            time.sleep(0.01)

    def finish() -> None:
        while any(each["lag"] for each in client.admin.describe_group("totals")["partitions"]):
            time.sleep(0.1)

    members = [_start()]
    try:
        publish_and_see_progress()
        members[0].kill()
        members.append(_start())
        publish_and_see_progress()

        # This one wakes with records that its successor has counted.
        members[1].send_signal(signal.SIGSTOP)
        members.append(_start())
        finish()
        publish_and_see_progress()
        members[1].send_signal(signal.SIGCONT)
        publish_and_see_progress()
        finish()
        assert totals() == expected

        for member in members:
            member.kill()
        while client.admin.describe_group("totals")["members"]:
            time.sleep(0.1)
        client.admin.reset_group("totals", to="earliest")
        members.append(_start())
        finish()
        assert totals() == expected
    finally:
        for member in members:
            member.kill()
            member.wait()
