"""The section about cert-manager in docs/operations/own-ca.md, on a cluster of its own."""

import json
import ssl
from pathlib import Path

from harness import single_sign_on
from harness.cluster import Cluster
from harness.terminal import MANUAL, Terminal, wait_until

PAGE = MANUAL.with_name("own-ca.md")
PODS = ["prod-1", "prod-2", "prod-3"]


def block(language: str) -> str:
    section = PAGE.read_text().split("## Use cert-manager on Kubernetes\n")[1]
    return section.split(f"```{language}\n")[1].split("```")[0]


def play(binary: Path, work: Path) -> None:
    cluster = Cluster(work)
    terminal = Terminal(cluster, binary, work / "operator", PAGE)
    broker, admin = block("yaml").split("---\n")
    brokers = [broker.replace("-1", f"-{number}") for number in [1, 2, 3]]
    (terminal.home / "certificates.yaml").write_text("---\n".join([*brokers, admin]))
    (terminal.home / "ca.pem").write_bytes(terminal.cert_manager.root)
    terminal.type(block("sh"))

    def quorate(arguments: str) -> str:
        return terminal.run(f"kubectl exec prod-1 -- quorate {arguments}")

    def is_ok() -> bool:
        return bool(json.loads(quorate("cluster status --json"))["health"] == "ok")

    def has_current_certificate(number: int) -> bool:
        served = ssl.get_server_certificate((cluster.pods[f"prod-{number}"].address, 4750))
        return cluster.node.sources["secret", f"prod-tls-{number}"]["tls.crt"].startswith(
            served.encode()
        )

    wait_until("the cluster is ok", is_ok)
    quorate("topic create orders")
    quorate("pub orders before")
    pods = set(cluster.pods.values())
    # The stand-in issues all certificates again, as cert-manager does when they are due.
    terminal.run("kubectl apply -f certificates.yaml")
    quorate("cluster reload")
    wait_until("the renewal", lambda: all(map(has_current_certificate, [1, 2, 3])))
    wait_until("the cluster is ok", is_ok)
    quorate("pub orders after")
    assert quorate("sub orders --from earliest --until tail").split() == ["before", "after"]
    assert pods == set(cluster.pods.values()), "pods were replaced"
    assert not cluster.node.exits, f"containers have ended: {cluster.node.exits}"
    for pod in PODS:
        assert any((cluster.claims / f"data-{pod}").glob("*.toml")), f"{pod} records no members"
    single_sign_on.play(terminal, "--tls-secret prod-tls")
    assert quorate("sub orders --from earliest --until tail").split() == ["before", "after"]
