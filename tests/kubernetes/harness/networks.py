"""docs/operations/networks.md, on hosts and pods that have only IPv6.

The tunnel's clients get no answer over UDP. `ssh`, `kubectl port-forward` and the proxy are
stand-ins that copy bytes.
"""

import contextlib
import http.client
import json
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

from harness.cluster import Cluster
from harness.scenarios import IMAGE, PRINT, ROLLOUT
from harness.terminal import MANUAL, CommandError, Terminal, execute, wait_until

PAGE = MANUAL.with_name("networks.md")
TOKEN = "QRT1.AAZi..."
SHARED = "quorate.example.com"
NO_UDP = """table inet laptop {
    chain in { type filter hook input priority 0; udp sport 4747 drop; }
}"""

Address = tuple[str, int]


def forward(at: Address, target: Callable[[socket.socket], Address]) -> list[Address]:
    """Forwards TCP connections. The result collects their targets."""
    family = socket.AF_INET6 if ":" in at[0] else socket.AF_INET
    listener, targets = socket.create_server(at, family=family), []

    def copy(source: socket.socket, sink: socket.socket) -> None:
        # Either side may reset its connection at the end.
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def serve() -> None:
        while True:
            outer = listener.accept()[0]
            # A client that has given up its attempt is no fault.
            with contextlib.suppress(ConnectionResetError, BrokenPipeError):
                targets.append(target(outer))
                inner = socket.create_connection(targets[-1])
                for pair in [(outer, inner), (inner, outer)]:
                    threading.Thread(target=copy, args=pair, daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return targets


def connect_request(client: socket.socket) -> Address:
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        if not (byte := client.recv(1)):
            raise ConnectionResetError
        head += byte
    method, authority = head.decode().split()[:2]
    assert method == "CONNECT", head
    client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
    host, _, port = authority.rpartition(":")
    return host, int(port)


def in_page(text: str) -> str:
    assert text in PAGE.read_text(), f"{PAGE.name} does not have: {text}"
    return text


class Host:
    """A machine that sets up its broker with a line of the page, and runs it."""

    def __init__(self, cluster: Cluster, binary: Path, name: str) -> None:
        network, work = cluster.node.network, cluster.node.work
        namespace, network.names[name] = network.attach()
        self.name, self.home, self.log = name, work / name, work / "logs" / name
        self.command = ["nsenter", f"--net=/run/netns/{namespace}", str(binary)]
        self.home.mkdir()

    def quorate(self, arguments: str) -> str:
        return execute([*self.command, *arguments.split()], self.home).decode().strip()

    def set_up(self, arguments: str, directory_option: str, token: str = "") -> None:
        in_page(f"{self.name}# quorate {arguments}\n")
        self.quorate(f"{arguments.replace(TOKEN, token)} {directory_option} etc")
        config = self.home / "etc/quorate.toml"
        limits = PAGE.read_text().split("```toml\n")[1].split("```")[0]
        disk = "[storage]\ndisk_warn_percent = 2\ndisk_stop_percent = 1\n"
        config.write_text(f"{config.read_text()}\n{limits}{disk}")
        serve = [*self.command, "serve", "--init", "--json", "--config", str(config)]
        self.broker = subprocess.Popen(serve, stdout=subprocess.PIPE, stderr=self.log.open("w"))
        assert self.broker.stdout
        assert b'"ready"' in self.broker.stdout.readline()


def is_live(host: str, authority: Path) -> bool:
    context = ssl.create_default_context(cafile=authority / "peer-ca.pem")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    connection = http.client.HTTPSConnection(host, 4750, context=context)
    connection.request("GET", "/livez")
    return connection.getresponse().status == 200


def doctor_shows(terminal: Terminal, route: str, brokers: int, options: str = "") -> None:
    def shows() -> bool:
        try:
            return terminal.run(f"quorate doctor {options}").count(route) == brokers
        except CommandError as error:
            print(error.stdout.decode())
            return False

    wait_until(f"doctor shows `{route}` for {brokers} brokers", shows)


def hosts(cluster: Cluster, binary: Path, work: Path) -> None:
    network = cluster.node.network
    first, second = Host(cluster, binary, "host1"), Host(cluster, binary, "host2")
    first.set_up(f"cluster create prod --advertise host1 --san {SHARED}", "--dir")
    token = first.quorate("cert token --role broker")
    second.set_up(f"join {TOKEN} --advertise host2 --san {SHARED}", "--out", token)
    for host in [first, second]:
        network.names[SHARED] = network.names[host.name]
        assert is_live(SHARED, first.home / "etc/authority")
        first.quorate(f"topic list --servers {SHARED}:4747")
    first.quorate("topic create orders")
    direct = f"directly at [{network.names['host2']}]:4747, datagrams of 1452 bytes"
    wait_until(direct, lambda: direct in first.quorate("doctor"))

    subprocess.run(["nft", "-f", "-"], input=NO_UDP, text=True, check=True)
    laptop = Terminal(cluster, binary, work / "laptop", PAGE)
    join = in_page(f"quorate join {TOKEN} --set client.tunnel={SHARED}:4750")
    laptop.run(join.replace(TOKEN, first.quorate("cert token --name shop --consume orders")))
    doctor_shows(laptop, f"through the tunnel at {SHARED}:4750", 2)

    in_page("ssh -N -L 14750:host1:4750 ")
    forwarded = forward(("127.0.0.1", 14750), lambda _: ("host1", 4750))
    assert "orders" in laptop.type("quorate topic list --set client.tunnel=127.0.0.1:14750")
    network.names["proxy.example.com"] = network.node
    proxied = forward((network.node, 3128), connect_request)
    listed = laptop.type("quorate topic list --set client.proxy=http://proxy.example.com:3128")
    assert "orders" in listed
    assert forwarded
    assert (SHARED, 4750) in proxied
    for host in [first, second]:
        host.broker.kill()


def pods(cluster: Cluster, binary: Path, work: Path) -> None:
    laptop = Terminal(cluster, binary, work / "operator", PAGE)
    files = [f"authority/{ca}-ca.{kind}" for ca in ["peer", "client"] for kind in ["pem", "key"]]
    for line in [
        "quorate cert init --cluster prod --out authority",
        "kubectl create secret generic prod-authority --from-file=" + " --from-file=".join(files),
        f"{PRINT} {IMAGE} --san {SHARED} > prod.yaml",
        "kubectl apply -f prod.yaml",
        ROLLOUT,
    ]:
        laptop.run(line)
    cluster.node.network.names[SHARED] = cluster.pods["prod-3"].address
    assert is_live(SHARED, laptop.home / "authority")

    section = PAGE.read_text().split("### Kubernetes from a laptop\n")[1]
    block = section.split("```sh\n")[1].split("```")[0].replace("\\\n", "")
    port_forward, commands = block.split("\n", 1)
    assert port_forward == "kubectl port-forward prod-1 4750 &"
    forward(("127.0.0.1", 4750), lambda _: (cluster.pods["prod-1"].address, 4750))
    assert "prod-3" in laptop.type(commands)
    doctor_shows(laptop, "through the tunnel at 127.0.0.1:4750", 3, "--context laptop")
    laptop.run("quorate topic create orders --partitions 3 --context laptop")
    for partition in range(3):
        line = f"quorate pub orders hello --partition {partition} --json --context laptop"
        assert json.loads(laptop.run(line))["partition"] == partition


def play(binary: Path, work: Path) -> None:
    cluster = Cluster(work, ipv6=True)
    hosts(cluster, binary, work)
    pods(cluster, binary, work)
