"""Messages that the broker refuses, because a quota is full or the topic is another one."""

from __future__ import annotations

import os
import subprocess

import pytest

import quorate
from quorate import blocking


def _fill_quota(client: blocking.Client, topic: str) -> None:
    """Creates a topic, and returns once its quota refuses a message."""
    client.admin.create_topic(topic)
    command = [os.environ["QUORATE_BIN"], "quota", "set", f"topic:{topic}", "--bytes", "1MiB"]
    subprocess.run(command, check=True, capture_output=True)

    def publish_until_refused() -> None:
        while True:
            client.publish(topic, os.urandom(100_000))

    with pytest.raises(quorate.Error, match=f"quota `topic:{topic}` allows"):
        publish_until_refused()


def test_full_quota_is_named_by_the_error_of_a_message(topic: str) -> None:
    with blocking.Client() as client:
        _fill_quota(client, topic)
        with client.producer(topic) as producer:
            (error,) = producer.send_many(["refused"], return_exceptions=True)
        assert isinstance(error, quorate.Error)
        assert (error.code, error.outcome, error.retryable) == ("QRT-0301", "not_applied", False)
        assert error.message.startswith(f"{topic}/0: quota `topic:{topic}` allows")


def test_record_is_parked_if_a_quota_refuses_its_dead_letter(topic: str) -> None:
    with blocking.Client() as client:
        letters = f"{topic}.failed"
        _fill_quota(client, letters)
        client.publish(topic, "job")
        with client.group(topic, [topic], dead_letter=letters) as group:
            next(iter(group)).reject("no price")
            group.commit()
        (parked,) = client.admin.list_parked(topic)["records"]
        assert parked["reason"].startswith(f"no price; no copy in {letters}: ")
        assert f"quota `topic:{letters}`" in parked["reason"]


def test_first_message_to_a_recreated_topic_names_the_cause(topic: str) -> None:
    with blocking.Client() as client:
        producer = client.producer(topic)
        producer.send("stored")
        client.admin.delete_topic(topic)
        client.admin.create_topic(topic)
        with pytest.raises(quorate.Error, match=f"{topic}/0: .*deleted"):
            producer.send("refused")
