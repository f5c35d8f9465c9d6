"""The certificates of all real clusters of a run, and the rules that give their principals."""

import subprocess
from pathlib import Path

from runner.wrong_clock import WrongClock
from search.scene import NOBODY, OTHER_READER, READER, WRITER
from search.stage import Caller

CLUSTER = "search"
# Node refuses a certificate that is newer than its clock, and no clock is this far behind.
AGE_S = 7200
# The names are those of a company's own CA, as on the manual's page about identities.
_RULES = {
    "capitals": 'from = "cn"\nmatch = "{name}"\nprincipal = "client/{name}"',
    "namespaces": (
        'from = "uri"\nmatch = "spiffe://example.org/ns/{team}/sa/{app}"\n'
        'principal = "client/{team}/{app}"'
    ),
}


def principal_of(identity: str, caller: Caller) -> str:
    if identity == "capitals":
        return f"client/_/_{caller.application}"
    team = "sales" * (identity == "namespaces")
    return "/".join(filter(None, ["client", team, caller.application, caller.instance]))


class Certificates:
    def __init__(self, quorate: Path, directory: Path, wrong_clock: WrongClock) -> None:
        self.authority = directory / "pki"
        self.ca_file = self.authority / "peer-ca.pem"
        self._directory = directory
        self._environment = wrong_clock.new(directory / "issuer.s", -AGE_S).variables

        brokers = [f"--broker=broker-{id}=127.0.0.1" for id in (1, 2, 3)]
        self._run(quorate, "cert", "init", "--cluster", CLUSTER, "--out", self.authority, *brokers)
        for application in WRITER, READER, OTHER_READER, NOBODY:
            for caller in (Caller(application, instance) for instance in ("", "a", "b")):
                name = principal_of("", caller).removeprefix("client/")
                issue = "cert", "issue", "client", name, "--ca", self.authority
                self._run(quorate, *issue, "--out", self._folder("", caller))

            caller = Caller(application)
            self._issue_foreign("capitals", caller, "-subj", f"/CN={application.capitalize()}")
            name = f"subjectAltName=URI:spiffe://example.org/ns/sales/sa/{application}"
            self._issue_foreign("namespaces", caller, "-subj", "/O=example", "-addext", name)

    def _run(self, *command: object) -> None:
        words = list(map(str, command))
        environment = self._environment | {"PATH": "/usr/local/bin:/usr/bin:/bin"}
        done = subprocess.run(words, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{words}: {done.stderr}"

    def _folder(self, identity: str, caller: Caller) -> Path:
        return self._directory / principal_of(identity, caller).replace("/", "-")

    def _issue_foreign(self, identity: str, caller: Caller, *names: str) -> None:
        folder = self._folder(identity, caller)
        folder.mkdir()
        self._run(
            *("openssl", "req", "-x509", "-nodes", "-days", 7, *names),
            *("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
            *("-CA", self.authority / "client-ca.pem", "-CAkey", self.authority / "client-ca.key"),
            *("-addext", "basicConstraints=CA:FALSE", "-addext", "extendedKeyUsage=clientAuth"),
            *("-out", folder / "cert.pem", "-keyout", folder / "key.pem"),
        )

    def variables(self, identity: str, caller: Caller | None) -> dict[str, str]:
        """Without a caller, those of the administrator."""
        folder = self._folder(identity, caller) if caller else self.authority / "admins/admin"
        return {
            "QUORATE_CLIENT__CA_FILE": str(self.ca_file),
            "QUORATE_CLIENT__CERT_FILE": str(folder / "cert.pem"),
            "QUORATE_CLIENT__KEY_FILE": str(folder / "key.pem"),
            "QUORATE_CLIENT__CLUSTER": CLUSTER,
        }

    def configuration(self, identity: str, broker_id: int) -> str:
        """The tables `tls` and `identity` of a broker."""
        own = self.authority / f"brokers/broker-{broker_id}"
        client_ca = self.authority / "client-ca.pem"
        text = f'[tls]\npeer_ca_file = "{self.ca_file}"\nclient_ca_file = "{client_ca}"\n'
        text += f'cert_file = "{own}/cert.pem"\nkey_file = "{own}/key.pem"\n'
        if identity in _RULES:
            rules = [f'from = "quorate"\nca_file = "{ca}"' for ca in (self.ca_file, client_ca)]
            text += "".join(f"[[identity]]\n{rule}\n" for rule in [*rules, _RULES[identity]])
        return text
