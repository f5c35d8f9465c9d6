"""What the kubelet does with one pod: volumes, variables, probes, restarts and termination."""

import http.client
import re
import shutil
import signal
import ssl
import subprocess
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

from harness import volumes
from harness.container import Container, Mount, send_signal
from harness.manifests import Object
from harness.network import Network, resolv_conf

# Periods of probes and delays of restarts are this share of the real ones. Timeouts stay.
TIME_SCALE = 0.2
TICK_SECONDS = 0.05
PROBE_TIMEOUT_SECONDS = 1
BACK_OFF_SECONDS = 10


@dataclass
class Node:
    """What all pods share."""

    work: Path
    network: Network
    # ConfigMaps and Secrets, by the name of their field in a volume and their own name.
    sources: dict[tuple[str, str], dict[str, bytes]] = field(default_factory=dict)
    # Some storage drivers apply fsGroup themselves, whatever the policy is.
    always_applies_fs_group: bool = False
    # Each end of a container that the harness did not cause with SIGKILL, or that was not in order.
    exits: list[tuple[str, int]] = field(default_factory=list)


class Probe:
    def __init__(self, container: Object, kind: str, address: str) -> None:
        self.spec = container[kind]
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        self.address = (address, ports[self.spec["httpGet"]["port"]])
        self.due, self.failures, self.passed = 0.0, 0, False

    @property
    def failed(self) -> bool:
        return bool(self.failures >= self.spec.get("failureThreshold", 3))

    def run_if_due(self) -> None:
        if time.monotonic() < self.due:
            return
        self.due = time.monotonic() + self.spec["periodSeconds"] * TIME_SCALE
        self.failures = 0 if self._succeeds() else self.failures + 1
        self.passed = self.failures == 0 or (self.passed and not self.failed)

    def _succeeds(self) -> bool:
        # The kubelet does not verify the certificate.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(
            *self.address, timeout=PROBE_TIMEOUT_SECONDS, context=context
        )
        try:
            connection.request("GET", self.spec["httpGet"]["path"])
            return 200 <= connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces $(NAME). An unknown name stays as it is."""
    return re.sub(r"\$\((\w+)\)", lambda found: variables.get(found[1], found[0]), text)


class Pod(threading.Thread):
    """Runs from its creation until it is deleted."""

    def __init__(
        self, node: Node, metadata: Object, template: Object, claims: dict[str, Path]
    ) -> None:
        super().__init__(name=metadata["name"], daemon=True)
        self.node, self.metadata, self.template, self.claims = node, metadata, template, claims
        self.spec = template["spec"]
        (self.container_spec,) = self.spec["containers"]
        self.network, self.address = node.network.attach()
        self.directory = node.work / "pods" / self.network
        self.log = node.work / "logs" / self.name
        self.projected: dict[str, dict[str, bytes]] = {}
        self.terminating, self.powered_off = threading.Event(), False
        self.started = self.ready = False
        self.process: subprocess.Popen[bytes] | None = None
        self.container = self._prepare()

    def sync_volumes(self) -> None:
        """Writes the ConfigMaps and Secrets that have changed."""
        for volume in self.spec["volumes"]:
            if "projected" not in volume:
                continue
            files = {}
            for source in volume["projected"]["sources"]:
                ((kind, reference),) = source.items()
                if reference.get("optional") and (kind, reference["name"]) not in self.node.sources:
                    continue
                data = self.node.sources[kind, reference["name"]]
                items = reference.get("items", [{"key": key, "path": key} for key in data])
                files.update({item["path"]: data[item["key"]] for item in items})
            if self.projected.get(volume["name"]) != files:
                mode = volume["projected"].get("defaultMode", 0o644)
                group = self.spec["securityContext"]["fsGroup"]
                volumes.project(self.directory / volume["name"], files, mode, group)
                self.projected[volume["name"]] = files

    def _prepare(self) -> Container:
        security = self.spec["securityContext"]
        group = security["fsGroup"]
        root = self.directory / "root"
        shutil.copytree(self.node.work / "image", root, copy_function=_link)
        self.sync_volumes()
        for volume in self.spec["volumes"]:
            if "emptyDir" in volume:
                (self.directory / volume["name"]).mkdir()
                (self.directory / volume["name"]).chmod(0o777)
                volumes.apply_fs_group(self.directory / volume["name"], group, volumes.READ_WRITE)
        always = self.node.always_applies_fs_group or "fsGroupChangePolicy" not in security
        for claim in self.claims.values():
            if always or not volumes.root_matches(claim, group):
                volumes.apply_fs_group(claim, group, volumes.READ_WRITE)
        mounts = []
        for mount in self.container_spec["volumeMounts"]:
            source = self.claims.get(mount["name"], self.directory / mount["name"])
            read_only = mount.get("readOnly", False) or mount["name"] in self.projected
            mounts.append(Mount(source, mount["mountPath"], read_only))
        namespace = self.metadata["namespace"]
        own_names = f"{self.metadata['hostname']} {self.name}"
        hosts = f"127.0.0.1 localhost\n{self.address} {own_names}\n"
        resolver = resolv_conf(namespace, self.node.network.node)
        for name, text in [("hosts", hosts), ("resolv.conf", resolver)]:
            (self.directory / name).write_text(text)
            mounts.append(Mount(self.directory / name, f"/etc/{name}", True))
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        return Container(root, self.network, mounts, user, group, self._environment())

    def _environment(self) -> dict[str, str]:
        fields = {
            "metadata.name": self.name,
            "metadata.labels['apps.kubernetes.io/pod-index']": str(self.metadata["ordinal"]),
        }
        variables: dict[str, str] = {}
        for variable in self.container_spec["env"]:
            if "valueFrom" in variable:
                variables[variable["name"]] = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                variables[variable["name"]] = expand(variable["value"], variables)
        return variables

    def run(self) -> None:
        variables = self.container.environment
        arguments = [expand(argument, variables) for argument in self.container_spec["args"]]
        delay = BACK_OFF_SECONDS * TIME_SCALE
        while not self.terminating.is_set():
            self.process = self.container.start(arguments, self.log)
            self._probe(self.process)
            self.started = self.ready = False
            code = self._end_container(self.process)
            if not self.powered_off and (code != 0 or not self.terminating.is_set()):
                self.node.exits.append((self.name, code))
            self.terminating.wait(delay)
            delay *= 2
        self.node.network.detach(self.network)

    def _probe(self, process: "subprocess.Popen[bytes]") -> None:
        """Returns when the container has ended or must be stopped."""
        startup, liveness, readiness = (
            Probe(self.container_spec, f"{kind}Probe", self.address)
            for kind in ["startup", "liveness", "readiness"]
        )
        while process.poll() is None and not self.terminating.wait(TICK_SECONDS):
            for probe in [liveness, readiness] if startup.passed else [startup]:
                probe.run_if_due()
            self.started, self.ready = startup.passed, readiness.passed
            if startup.failed or liveness.failed:
                return

    def _end_container(self, process: "subprocess.Popen[bytes]") -> int:
        send_signal(process, signal.SIGKILL if self.powered_off else signal.SIGTERM)
        try:
            return process.wait(self.spec["terminationGracePeriodSeconds"])
        except subprocess.TimeoutExpired:
            send_signal(process, signal.SIGKILL)
            return process.wait()

    @property
    def healthy(self) -> bool:
        return self.ready and not self.terminating.is_set()


def _link(source: str, target: str) -> None:
    Path(target).hardlink_to(source)
