"""What the cluster has before a run, and what it must have afterwards.

Each setup prepares a task, gives the stage on which it is measured, and then checks its effect.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace

from interface_costs.commands import run_command
from interface_costs.marks import run_driver
from interface_costs.programs import Interface
from interface_costs.stage import CLUSTER_OPTIONS, Stage
from interface_costs.task import Task, expect
from runner import Cluster

Setup = Callable[[Stage, Task], AbstractContextManager[Stage]]


def fill(stage: Stage, task: Task, operation: str = "send", topic_options: str = "") -> None:
    stage.cluster.json(f"topic create {task.topic} {topic_options}")
    run_driver(stage, Interface.RUST, replace(task, operation=operation))


def check_stored(cluster: Cluster, topic: str, task: Task) -> None:
    partition = cluster.json(f"topic describe {topic}")["partition_list"][0]
    expect(f"records in {topic}", partition["high_watermark"], task.count)

    last = cluster.json(f"sub {topic} --from offset:{task.count - 1} --count 1")
    expect(f"bytes of the last record in {topic}", len(last["value"]), task.size)


def check_acknowledged(stage: Stage, task: Task) -> None:
    partitions = stage.cluster.json(f"group describe {task.topic}")["partitions"]
    expect("records that the group has finished", partitions[0]["position"], task.count)


@contextmanager
def empty_topic(stage: Stage, task: Task) -> Iterator[Stage]:
    stage.cluster.json(f"topic create {task.topic}")
    yield stage
    check_stored(stage.cluster, task.topic, task)


@contextmanager
def request_topics(stage: Stage, task: Task) -> Iterator[Stage]:
    stage.cluster.json(f"topic create {task.topic}.replies")
    with empty_topic(stage, task):
        yield stage


@contextmanager
def fan_out_topic(stage: Stage, task: Task) -> Iterator[Stage]:
    """The task counts the records of all subscribers, so the topic gets fewer."""
    stage.cluster.json(f"topic create {task.topic}")
    yield stage


@contextmanager
def records(stage: Stage, task: Task) -> Iterator[Stage]:
    fill(stage, task)
    yield stage


@contextmanager
def records_with_headers(stage: Stage, task: Task) -> Iterator[Stage]:
    fill(stage, task, "send-headers")
    yield stage


@contextmanager
def keys(stage: Stage, task: Task) -> Iterator[Stage]:
    fill(stage, task, "send-keys", "--set topic.storage=compacted")
    yield stage


@contextmanager
def jobs(stage: Stage, task: Task) -> Iterator[Stage]:
    fill(stage, task)
    yield stage
    check_acknowledged(stage, task)


@contextmanager
def delayed_jobs(stage: Stage, task: Task) -> Iterator[Stage]:
    """They are published in bulk, and become due in another order than they are stored."""
    fill(stage, task, "send-delayed")
    yield stage
    check_acknowledged(stage, task)


@contextmanager
def hundred_topics(stage: Stage, task: Task) -> Iterator[Stage]:
    # Removing a cluster is faster than deleting so many topics.
    with stage.cluster.runner.cluster(CLUSTER_OPTIONS, f"{task.topic}-cluster") as cluster:
        filling = replace(task, operation="fill-topics")
        run_driver(replace(stage, clusters=[cluster]), Interface.RUST, filling)
        yield stage.with_clusters(cluster)


@contextmanager
def records_to_back_up(stage: Stage, task: Task) -> Iterator[Stage]:
    fill(stage, task)
    yield stage
    run_command(stage, replace(task, operation="restore"))
    check_stored(stage.cluster, task.restored_topic, task)


@contextmanager
def backup(stage: Stage, task: Task) -> Iterator[Stage]:
    fill(stage, task)
    run_command(stage, replace(task, operation="backup"))
    yield stage
    check_stored(stage.cluster, task.restored_topic, task)


@contextmanager
def standby(stage: Stage, task: Task) -> Iterator[Stage]:
    fill(stage, task)
    with stage.cluster.runner.cluster(CLUSTER_OPTIONS, task.standby) as cluster:
        yield stage.with_clusters(stage.cluster, cluster)
        check_stored(cluster, task.topic, task)
