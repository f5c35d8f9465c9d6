"""The operator's terminal: carries out the `quorate` and `kubectl` lines of the manual."""

import os
import shlex
import subprocess
import time
from collections.abc import Callable
from functools import cached_property
from pathlib import Path

import yaml

from harness.cert_manager import CertManager
from harness.cluster import Cluster

MANUAL = Path(__file__).parents[3] / "docs/operations/kubernetes.md"
TIMEOUT_SECONDS = 90


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"not within {TIMEOUT_SECONDS} s: {what}"
        time.sleep(0.2)


class CommandError(Exception):
    """A command has ended with another code than 0."""

    def __init__(self, ended: "subprocess.CompletedProcess[bytes]") -> None:
        super().__init__(f"exit code {ended.returncode}: {ended.stdout + ended.stderr!r}")
        self.stdout = ended.stdout


def execute(command: list[str], home: Path) -> bytes:
    """Runs a command in a home directory, and returns its standard output."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(home)}
    ended = subprocess.run(
        command,
        cwd=home,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=TIMEOUT_SECONDS,
    )
    if ended.returncode != 0:
        raise CommandError(ended)
    return ended.stdout


class Terminal:
    def __init__(self, cluster: Cluster, binary: Path, home: Path, page: Path = MANUAL) -> None:
        self.cluster, self.binary, self.home, self.page = cluster, binary, home, page
        home.mkdir()

    @cached_property
    def cert_manager(self) -> CertManager:
        return CertManager(self.home / "cert-manager")

    def type(self, lines: str) -> str:
        """Runs lines that must be in the manual, and returns the output of the last one."""
        manual = " ".join(self.page.read_text().replace("\\\n", "").split())
        printed = ""
        for line in lines.strip().splitlines():
            line = " ".join(line.split())
            assert line in manual, f"{self.page.name} does not have: {line}"
            print(f"  $ {line}")
            printed = self.run(line)
        return printed

    def run(self, line: str) -> str:
        match shlex.split(line):
            case [*words, ">", file]:
                (self.home / file).write_bytes(self._output(words))
                return ""
            case words:
                return self._output(words).decode()

    def _output(self, words: list[str]) -> bytes:
        match words:
            case ["quorate", *arguments]:
                return execute([str(self.binary), *arguments], self.home)
            case ["kubectl", "exec", name, "--", "quorate", *arguments]:
                pod = self.cluster.pods[name]
                assert pod.process, f"{name} does not run"
                return execute(pod.container.exec_command(pod.process, arguments), self.home)
            case ["kubectl", *arguments]:
                self._kubectl(arguments)
            case _:
                raise AssertionError(f"the harness does not understand: {words}")
        return b""

    def _kubectl(self, arguments: list[str]) -> None:
        cluster = self.cluster
        match arguments:
            case ["create", "secret", "generic", name, *options] | [
                "create",
                "configmap",
                name,
                *options,
            ]:
                kind = "secret" if arguments[1] == "secret" else "configMap"
                pairs = [option.removeprefix("--from-file=").rpartition("=") for option in options]
                cluster.node.sources[kind, name] = {
                    key or Path(file).name: (self.home / file).read_bytes()
                    for key, _, file in pairs
                }
            case ["apply", "-f", "certificates.yaml" as file]:
                for certificate in yaml.safe_load_all((self.home / file).read_text()):
                    secret = self.cert_manager.secret(certificate)
                    cluster.node.sources["secret", certificate["spec"]["secretName"]] = secret
                with cluster.lock:
                    for pod in cluster.pods.values():
                        pod.sync_volumes()
            case ["apply", "-f", file]:
                cluster.apply((self.home / file).read_text())
            case ["rollout", "status", "statefulset/prod"]:
                wait_until("all pods are updated and ready", cluster.rolled_out)
            case ["rollout", "restart", "statefulset/prod"]:
                cluster.restart()
            case ["delete", "pod", name]:
                pod = cluster.pods[name]
                pod.terminating.set()
                pod.join()
            case ["delete", "pvc", name, "--wait=false"]:
                with cluster.lock:
                    cluster.deleted_claims.add(name)
            case ["delete", "pvc", *names]:
                with cluster.lock:
                    cluster.deleted_claims.update(names)
                wait_until("the claims are deleted", lambda: not cluster.deleted_claims)
            case _:
                raise AssertionError(f"the harness does not understand: kubectl {arguments}")
