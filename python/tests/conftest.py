"""Starts brokers for the tests. `QUORATE_BIN` names the program."""

from __future__ import annotations

import os
import signal
import socket
import uuid
from collections.abc import Iterator
from unittest import mock

import pytest

from quorate import blocking
from quorate.testing.blocking import Cluster

# A shell that runs the tests in the background ignores SIGINT, and Python leaves that as it is.
signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture(scope="session")
def cluster() -> Iterator[Cluster]:
    """A cluster for all tests. Clients without arguments use it."""
    with Cluster() as cluster:
        with mock.patch.dict(os.environ, cluster.environment, clear=True):
            yield cluster


@pytest.fixture
def client(cluster: Cluster) -> Iterator[blocking.Client]:
    with blocking.Client() as client:
        yield client


@pytest.fixture
def topic(cluster: Cluster) -> str:
    """The name of a topic that no other test uses. A similar name would cause a warning."""
    return f"topic-{uuid.uuid4().hex}"


@pytest.fixture
def silent() -> Iterator[str]:
    """The address of a server that never answers."""
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{server.getsockname()[1]}"
