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


def test_forwarded_headers_do_not_redirect_a_reply(topic: str) -> None:
    inner, replies = f"{topic}.inner", f"{topic}.replies"
    with blocking.Client() as client, ThreadPoolExecutor(2) as threads:
        for name in (topic, inner, replies):
            client.admin.create_topic(name, partitions=1)
        firsts, seconds = client.subscribe(topic), client.subscribe(inner)
        ask = client.requester(replies).request
        price = threads.submit(ask, topic, "apples", headers={"tenant": "a"}, timeout=60)
        first = next(firsts)
        cost = threads.submit(ask, inner, "apples", headers=first.headers, timeout=600)
        second = next(seconds)
        assert [name for name, _ in second.headers] == [name for name, _ in first.headers]
        assert int(dict(second.headers)["quorate-expires"] or 0) - second.timestamp_us > 60_000_000
        client.reply(second, "cost", headers=first.headers)
        assert cost.result().text() == "cost"
        client.reply(first, "price", headers=[*cost.result().headers, ("empty", None)])
        assert price.result().text() == "price"
        assert price.result().headers[:-1] == (("tenant", b"a"), ("empty", b""))
