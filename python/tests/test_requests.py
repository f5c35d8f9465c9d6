"""Requests and their replies."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

import quorate
from quorate import blocking


def test_request_gets_its_reply_or_expires(topic: str) -> None:
    replies = f"{topic}.replies"
    with blocking.Client() as client, ThreadPoolExecutor(1) as thread:
        for name in (topic, replies):
            client.admin.create_topic(name, partitions=1)
        requests, requester = client.subscribe(topic), client.requester(replies)
        asked = thread.submit(requester.request, topic, "apples", headers={"a": "b"}, timeout=60)
        request = next(requests)
        headers = dict(request.headers)
        assert headers["a"] == b"b"
        assert 0 < int(headers["quorate-expires"] or 0) - request.timestamp_us <= 60_000_000
        client.reply(request, "3.20", headers=[("currency", "EUR")])
        reply = asked.result()
        assert (reply.text(), reply.headers[0]) == ("3.20", ("currency", b"EUR"))
        with pytest.raises(quorate.InvalidArgumentError, match="is not a request"):
            client.reply(reply, "again")
        with pytest.raises(quorate.TimeoutError):
            requester.request(topic, "pears", timeout=0.05)
        requester.close()
        with pytest.raises(quorate.ClosedError):
            requester.request(topic, "plums")
