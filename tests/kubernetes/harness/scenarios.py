"""The sections of the manual, in the order in which they are played on one cluster."""

import http.client
import json
import re
import shutil
import ssl
import tarfile
import time
from pathlib import Path
from urllib.parse import urlsplit

from harness.application import Application
from harness.cluster import Cluster
from harness.manifests import Object
from harness.terminal import CommandError, Terminal, wait_until

PRINT = "quorate manifests kubernetes --name prod --storage 100Gi"
IMAGE = "--image registry.example.com/quorate:0.11.0"
ISSUE = (
    "kubectl exec prod-1 -- quorate cert issue admin alice"
    " --ca /etc/quorate/authority --out /tmp/admin"
)
ROLLOUT = "kubectl rollout status statefulset/prod"
REMOVED = 69
# How long brokers that must wait are watched: several times as long as a bootstrap takes.
WATCH_SECONDS = 6


def host(pod: str) -> str:
    return f"{pod}.prod.default.svc"


class Scenarios:
    def __init__(self, binary: Path, work: Path) -> None:
        self.cluster = Cluster(work)
        self.terminal = Terminal(self.cluster, binary, work / "operator")
        self.application = Application(binary, work / "application")
        self.type = self.terminal.type
        self.work = work

    def check(self) -> None:
        """What must hold after each scenario."""
        self.terminal.run(ROLLOUT)
        self.issue_admin()
        wait_until("the cluster is ok", lambda: self.status()["health"] == "ok")
        assert self.members() == list(self.cluster.wanted())
        self.application.check([host(pod) for pod in self.cluster.wanted()])
        assert not self.cluster.node.exits, f"containers have ended: {self.cluster.node.exits}"

    def issue_admin(self) -> None:
        if not (self.cluster.pods["prod-1"].directory / "tmp/admin").exists():
            self.type(ISSUE)

    def status(self) -> Object:
        try:
            printed = self.terminal.run("kubectl exec prod-1 -- quorate cluster status --json")
        except CommandError as error:
            # The exit code is also 1 while a partition has no leader.
            if b'"health":"down"' not in error.stdout:
                raise
            printed = error.stdout.decode()
        status: Object = json.loads(printed)
        return status

    def members(self) -> list[str]:
        return [broker["name"] for broker in self.status()["brokers"]]

    def assert_waiting(self, *names: str) -> None:
        """These pods run, and neither serve nor end."""
        wait_until("the pods exist", lambda: all(self.runs(name) for name in names))
        deadline = time.monotonic() + WATCH_SECONDS
        while time.monotonic() < deadline:
            for name in names:
                assert not self.cluster.pods[name].started, f"{name} serves with an empty volume"
            assert not self.cluster.node.exits, f"containers have ended: {self.cluster.node.exits}"
            time.sleep(0.1)

    def runs(self, name: str) -> bool:
        pod = self.cluster.pods.get(name)
        return bool(pod and pod.process and not pod.terminating.is_set())

    def first_start(self) -> None:
        files = ["peer-ca.pem", "peer-ca.key", "client-ca.pem", "client-ca.key"]
        from_files = " ".join(f"--from-file=authority/{file}" for file in files)
        token = self.type(f"""
            quorate cert init --cluster prod --out authority
            kubectl create secret generic prod-authority {from_files}
            {PRINT} {IMAGE} > prod.yaml
            kubectl apply -f prod.yaml
            {ROLLOUT}
            {ISSUE}
            kubectl exec prod-1 -- quorate cluster status
            kubectl exec prod-1 -- quorate topic create orders --partitions 3
            kubectl exec prod-1 -- quorate cert token --name shop --publish orders --consume orders
        """)
        self.application.quorate("join", token.strip())
        self.application.start()

    def second_start(self) -> None:
        """All pods at once, with the kubelet's handling of fsGroup and with that of a driver."""
        for always in [False, True]:
            self.cluster.node.always_applies_fs_group = always
            self.cluster.power_off(*self.cluster.wanted())
            self.cluster.unschedulable.clear()
            self.terminal.run(ROLLOUT)
        self.cluster.node.always_applies_fs_group = False

    def rollout(self) -> None:
        errors, old = len(self.application.errors), set(self.cluster.pods.values())
        self.type(f"kubectl rollout restart statefulset/prod\n{ROLLOUT}")
        assert not old & set(self.cluster.pods.values())
        assert not self.application.errors[errors:], self.application.errors[errors:]

    def eviction(self) -> None:
        errors = len(self.application.errors)
        assert self.cluster.evict("prod-2")
        assert not self.cluster.evict("prod-3"), "the budget allows two brokers to be down"
        wait_until("the budget allows the next eviction", lambda: self.cluster.evict("prod-3"))
        self.terminal.run(ROLLOUT)
        assert not self.application.errors[errors:], self.application.errors[errors:]

    def reload(self) -> None:
        pods = set(self.cluster.pods.values())
        reloaded = self.type(f"""
            {PRINT} {IMAGE} --set limits.partitions_per_topic_max=64 > prod.yaml
            kubectl apply -f prod.yaml
            kubectl exec prod-1 -- quorate cluster reload
        """)
        assert reloaded.count("limits.partitions_per_topic_max") == len(pods), reloaded
        assert pods == set(self.cluster.pods.values()), "the change has restarted pods"
        refusal = "the topic was created"
        try:
            self.terminal.run("kubectl exec prod-1 -- quorate topic create wide --partitions 65")
        except CommandError as error:
            refusal = str(error)
        assert "64" in refusal, refusal

    def get(self, pod: str, path: str, headers: dict[str, str]) -> http.client.HTTPResponse:
        context = ssl.create_default_context(cafile=self.terminal.home / "authority/peer-ca.pem")
        connection = http.client.HTTPSConnection(host(pod), 4750, timeout=30, context=context)
        connection.request("GET", path, headers=headers)
        return connection.getresponse()

    def gateway(self) -> None:
        token = self.type("kubectl exec prod-1 -- quorate gateway token shop").strip()
        for pod in self.cluster.wanted():
            assert self.get(pod, "/topics", {}).status == 401
            topics = self.get(pod, "/topics", {"Authorization": f"Bearer {token}"})
            assert b"orders" in topics.read(), f"{pod} answers a token with {topics.status}"
            printed = self.type("kubectl exec prod-1 -- quorate gateway login")
            link = urlsplit(re.findall(r"https://\S+", printed)[0])
            login = self.get(pod, f"{link.path}?{link.query}", {})
            cookie = login.headers.get("Set-Cookie", "").split(";")[0]
            topics = self.get(pod, "/topics", {"Cookie": cookie})
            assert b"orders" in topics.read(), f"{pod} answers a link with {login.status}"
        # This pod has no administrator's certificate.
        local = "--config /etc/quorate/quorate.toml"
        listed = self.terminal.run(f"kubectl exec prod-2 -- quorate gateway token --list {local}")
        assert "client/shop" in listed, listed

    def debug_bundle(self) -> None:
        options = "--config /etc/quorate/quorate.toml --out -"
        self.type(f"kubectl exec prod-1 -- quorate debug bundle {options} > bundle.tar.gz")
        with tarfile.open(self.terminal.home / "bundle.tar.gz") as bundle:
            names = bundle.getnames()
        for pod in self.cluster.wanted():
            assert any(name.endswith(f"brokers/{pod}/log.txt") for name in names), names

    def replace_third(self) -> None:
        wait_until("prod-3 is down", lambda: self.status()["brokers"][2]["state"] == "down")
        self.type("kubectl exec prod-1 -- quorate cluster replace prod-3 --yes")

    def one_lost_volume(self) -> None:
        self.type("kubectl delete pvc data-prod-3 --wait=false\nkubectl delete pod prod-3")
        self.assert_waiting("prod-3")
        assert not self.cluster.evict("prod-2"), "the budget allows two brokers to be down"
        self.replace_third()

    def two_lost_volumes(self) -> None:
        """The third broker is off at first. In the end one of the two volumes is found again."""
        cluster, found = self.cluster, self.work / "found"
        cluster.power_off(*cluster.wanted())
        (cluster.claims / "data-prod-2").rename(found)
        shutil.rmtree(cluster.claims / "data-prod-3")
        cluster.unschedulable = {"prod-1"}
        self.assert_waiting("prod-2", "prod-3")
        acknowledged = len(self.application.acknowledged)
        cluster.unschedulable.clear()
        wait_until("the third broker runs", lambda: self.runs("prod-1"))
        self.assert_waiting("prod-2", "prod-3")
        assert len(self.application.acknowledged) == acknowledged, "a receipt without a majority"
        cluster.power_off("prod-2")
        shutil.rmtree(cluster.claims / "data-prod-2")
        found.rename(cluster.claims / "data-prod-2")
        cluster.unschedulable.clear()
        wait_until("a majority", lambda: len(self.application.acknowledged) > acknowledged)
        wait_until("prod-1 serves", lambda: cluster.pods["prod-1"].started)
        self.issue_admin()
        self.replace_third()

    def add(self, number: int) -> None:
        peer = f"--name prod-{number} --peer {host(f'prod-{number}')}:4748"
        self.type(f"kubectl exec prod-1 -- quorate cluster add {number} {peer}")

    def three_to_five(self) -> None:
        """With a rolling update at the same time, which has to wait for the new brokers."""
        old = list(self.cluster.pods.values())
        self.type(f"{PRINT} {IMAGE} --brokers 5 > prod.yaml")
        with self.cluster.lock:
            self.type("kubectl apply -f prod.yaml\nkubectl rollout restart statefulset/prod")
        self.assert_waiting("prod-4", "prod-5")
        assert all(pod.healthy for pod in old)
        self.add(4)
        self.add(5)
        self.type(ROLLOUT)
        self.issue_admin()
        assert "prod-5" in self.type("kubectl exec prod-1 -- quorate cluster balance")
        # The balancer has no reason to move the only partition, and removal needs replicas to move.
        self.terminal.run("kubectl exec prod-1 -- quorate cluster move orders 0 3,4,5")
        wait_until("the move", lambda: self.status()["partition_list"][0]["in_sync"] == [3, 4, 5])

    def remove(self, name: str) -> None:
        self.type(f"kubectl exec prod-1 -- quorate cluster remove {name} --yes")
        wait_until(f"{name} has left", lambda: name not in self.members())

    def five_to_three(self) -> None:
        exits = self.cluster.node.exits
        self.remove("prod-5")
        self.remove("prod-4")
        ends = [("prod-4", REMOVED), ("prod-5", REMOVED)]
        wait_until("removed brokers end again", lambda: all(exits.count(end) > 1 for end in ends))
        self.type(f"""
            {PRINT} {IMAGE} --brokers 3 > prod.yaml
            kubectl apply -f prod.yaml
            kubectl delete pvc data-prod-4 data-prod-5
        """)
        exits[:] = [end for end in exits if end not in ends]

    def removed_numbers_again(self) -> None:
        """A StatefulSet grows with the ordinals that it had before. This time `add` comes first."""
        self.add(4)
        self.add(5)
        self.type(f"{PRINT} {IMAGE} --brokers 5 > prod.yaml\nkubectl apply -f prod.yaml")
