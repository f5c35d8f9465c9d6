"""The section about Kubernetes in docs/operations/single-sign-on.md, on a running cluster."""

import base64
import http.client
import json
import ssl
import time

from harness.terminal import MANUAL, Terminal, execute

PAGE = MANUAL.with_name("single-sign-on.md")


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def play(terminal: Terminal, options: str) -> None:
    """`options`: the further ones with which the manifests of the cluster were printed."""
    home, page = terminal.home, PAGE.read_text()
    execute(["openssl", "genrsa", "-out", "issuer.key", "2048"], home)
    modulus = execute(["openssl", "rsa", "-in", "issuer.key", "-noout", "-modulus"], home)
    key = {"kty": "RSA", "n": encoded(bytes.fromhex(modulus.decode().split("=")[1])), "e": "AQAB"}
    (home / "jwks.json").write_text(json.dumps({"keys": [key]}))
    rules = page.split("```toml\n")[1].split("```")[0]
    (home / "identity.toml").write_text(rules.replace("authority/", ""))
    lines = page.split("## On Kubernetes\n")[1].split("```sh\n")[1].split("```")[0]
    for line in lines.splitlines():
        print(f"  $ {line}")
        terminal.run(line.replace(" > ", f" {options} > "))

    claims = {
        "iss": "https://login.example.org",
        "aud": "quorate-prod",
        "exp": int(time.time()) + 3600,
        "email": "Anna@example.org",
        "email_verified": True,
        "groups": ["platform"],
    }
    signed = ".".join(encoded(json.dumps(part).encode()) for part in [{"alg": "RS256"}, claims])
    (home / "claims").write_text(signed)
    signature = execute(["openssl", "dgst", "-sha256", "-sign", "issuer.key", "claims"], home)
    headers = {"Authorization": f"Bearer {signed}.{encoded(signature)}"}
    context = ssl.create_default_context(cafile=home / "ca.pem")
    context.check_hostname = False
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    for pod in terminal.cluster.pods.values():
        connection = http.client.HTTPSConnection(pod.address, 4750, context=context)
        connection.request("GET", "/v1/cluster", headers=headers)
        response = connection.getresponse()
        assert response.status == 200, response.read()
        connection.close()
