"""The control plane: applied objects, the StatefulSet controller, claims, names and evictions."""

import shutil
import threading
import time
from pathlib import Path

from harness import manifests, volumes
from harness.manifests import Object
from harness.network import DOMAIN, Network
from harness.pod import TICK_SECONDS, Node, Pod

MUTABLE_FIELDS = {"replicas", "ordinals", "template"}


class Cluster:
    def __init__(self, work: Path, ipv6: bool = False) -> None:
        (work / "logs").mkdir()
        self.lock = threading.RLock()
        self.objects: dict[str, Object] = {}
        self.pods: dict[str, Pod] = {}
        self.claims = work / "claims"
        self.deleted_claims: set[str] = set()
        # Pods that stay pending, because the node with their volume is off.
        self.unschedulable: set[str] = set()
        self.restarts = 0
        self.node = Node(work, Network(work, self._lookup, ipv6))
        threading.Thread(target=self._control, daemon=True).start()

    def apply(self, text: str) -> None:
        objects = manifests.read(text)
        with self.lock:
            for key, value in self.objects.get("StatefulSet", {}).get("spec", {}).items():
                unchanged = objects["StatefulSet"]["spec"][key] == value
                assert unchanged or key in MUTABLE_FIELDS, f"spec.{key} cannot be changed"
            config = objects["ConfigMap"]
            data = {key: value.encode() for key, value in config["data"].items()}
            self.node.sources["configMap", config["metadata"]["name"]] = data
            self.objects = objects
            self._annotate()
            for pod in self.pods.values():
                pod.sync_volumes()

    def restart(self) -> None:
        with self.lock:
            self.restarts += 1
            self._annotate()

    def _annotate(self) -> None:
        """`kubectl rollout restart` changes the template with an annotation that `apply` keeps."""
        template = self.spec["template"]
        metadata = {**template["metadata"], "annotations": {"restarts": self.restarts}}
        self.spec["template"] = {**template, "metadata": metadata}

    @property
    def spec(self) -> Object:
        spec: Object = self.objects["StatefulSet"]["spec"]
        return spec

    def wanted(self) -> dict[str, int]:
        """The name and ordinal of each pod that should exist."""
        name, first = (
            self.objects["StatefulSet"]["metadata"]["name"],
            self.spec["ordinals"]["start"],
        )
        return {f"{name}-{n}": n for n in range(first, first + self.spec["replicas"])}

    def rolled_out(self) -> bool:
        with self.lock:
            template = self.spec["template"]
            current = all(pod.healthy and pod.template == template for pod in self.pods.values())
            return current and self.pods.keys() == self.wanted().keys()

    def evict(self, name: str) -> bool:
        """Deletes a pod if the budget allows it, as `kubectl drain` does."""
        with self.lock:
            budget, pod = self.objects["PodDisruptionBudget"]["spec"], self.pods[name]
            others = [other for other in self.pods.values() if other is not pod]
            healthy = sum(other.healthy for other in others)
            covered = budget["selector"]["matchLabels"] == pod.template["metadata"]["labels"]
            if covered and healthy < self.spec["replicas"] - budget["maxUnavailable"]:
                return False
            pod.terminating.set()
            return True

    def power_off(self, *names: str) -> None:
        """Kills pods. They are created again when they have left `unschedulable`."""
        with self.lock:
            self.unschedulable.update(names)
            pods = [self.pods[name] for name in names]
            for pod in pods:
                pod.powered_off = True
                pod.terminating.set()
        for pod in pods:
            pod.join()

    def _hostname(self, pod: str) -> str:
        namespace = self.objects["StatefulSet"]["metadata"]["namespace"]
        return f"{pod}.{self.spec['serviceName']}.{namespace}.svc.{DOMAIN}"

    def _lookup(self, hostname: str) -> str | None:
        pod = self.pods.get(hostname.split(".")[0])
        if not pod or hostname != self._hostname(pod.name):
            return None
        service = self.objects["Service"]
        selected = service["spec"]["selector"] == pod.template["metadata"]["labels"]
        named = service["metadata"]["name"] == self.spec["serviceName"]
        published = pod.healthy or service["spec"].get("publishNotReadyAddresses")
        return pod.address if selected and named and published else None

    def _control(self) -> None:
        while True:
            time.sleep(TICK_SECONDS)
            with self.lock:
                if self.objects:
                    self._reconcile()

    def _reconcile(self) -> None:
        self.pods = {name: pod for name, pod in self.pods.items() if pod.is_alive()}
        used = {claim.name for pod in self.pods.values() for claim in pod.claims.values()}
        for claim in self.deleted_claims - used:
            shutil.rmtree(self.claims / claim)
            self.deleted_claims.remove(claim)
        wanted = self.wanted()
        for name in wanted.keys() - self.pods.keys() - self.unschedulable:
            self._create(name, wanted[name])
        for name in self.pods.keys() - wanted.keys():
            self.pods[name].terminating.set()
        # With the policy Parallel, an update waits only for the pods with higher ordinals.
        for name in reversed(wanted):
            pod = self.pods.get(name)
            if pod and pod.template != self.spec["template"]:
                pod.terminating.set()
            if not pod or not pod.healthy:
                break

    def _create(self, name: str, ordinal: int) -> None:
        templates = [claim["metadata"]["name"] for claim in self.spec["volumeClaimTemplates"]]
        claims = {template: self.claims / f"{template}-{name}" for template in templates}
        for claim in claims.values():
            if not claim.exists():
                volumes.format_disk(claim)
        metadata = {
            "name": name,
            "namespace": self.objects["StatefulSet"]["metadata"]["namespace"],
            "hostname": self._hostname(name),
            "ordinal": ordinal,
        }
        self.pods[name] = Pod(self.node, metadata, self.spec["template"], claims)
        self.pods[name].start()
