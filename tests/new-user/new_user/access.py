"""Gives applications the token of docs/operations/certificates.md, and takes a right back."""

import re
from dataclasses import dataclass

from new_user.checks import Checks, expect, expect_equal
from new_user.cluster import Cluster
from new_user.hosts import Terminal
from new_user.outputs import FAILED, WRONG_USAGE, expect_as_shown, expect_refusal
from new_user.pages import Command, Section

PUBLISH_RULE = "allow client/billing publish orders"
CONSUME_RULE = "allow client/billing consume orders"


def _page() -> Section:
    return Section("docs/operations/certificates.md", "Give an application a certificate")


@dataclass
class Access:
    checks: Checks
    cluster: Cluster

    def join(self, *users: Terminal) -> None:
        """Each user gets a token, so the administrator types that command again."""
        for user in users:
            with self.checks.needed(f"join as an application on {user.host}"):
                join, token = self._new_token()
                expect_as_shown(join, user.type(join.with_token(token)))

            with self.checks.check(f"join again on {user.host}"):
                ran = user.type(join.with_token(token))

                expect_refusal(user, ran, WRONG_USAGE, "has a key.pem already", "--out")

        with self.checks.check("a second token adds no rule"):
            rules = [text for _, text in self.cluster.rules()]
            expect_equal("the rules", rules, [PUBLISH_RULE, CONSUME_RULE])

        with self.checks.check("the token gives no other right"):
            for command in "topic create other --if-not-exists", "topic delete orders --yes":
                ran = users[0].type(f"quorate {command}")
                expect_refusal(users[0], ran, FAILED, "client/billing may not", "acl allow")

            expect_equal("the topics", self.cluster.topics(), ["orders"])

    def join_without_context(self, user: Terminal) -> None:
        with self.checks.check("`join --out` prints the variables that a program needs"):
            join, token = self._new_token()
            option = _page().line("join --out").removeprefix("join").replace("DIR", "billing")

            ran = user.type(join.with_token(token) + option).succeeded()

            variables = re.findall(r"export QUORATE_.*", ran.stdout + ran.stderr)
            expect(len(variables) == 4, f"expected four variables:\n{ran}")
            # Another working directory and no contexts, as in a container.
            program = user.after(*variables, "cd /", "export XDG_CONFIG_HOME=$(mktemp -d)")
            read = program.type("quorate sub orders --from earliest --count 1").succeeded()
            expect_equal("the first message", read.stdout, "hello\n")

    def withdraw_and_restore(self, user: Terminal) -> None:
        with self.checks.check("removing the token's rule ends the access"):
            admin = self.cluster.admin
            numbers = [number for number, text in self.cluster.rules() if text == PUBLISH_RULE]
            expect(numbers, f"there is no rule `{PUBLISH_RULE}`")
            before = self.cluster.values("orders")

            remove = f"quorate acl remove {numbers[-1]}"
            admin.type(remove).succeeded()
            again = admin.type(remove)
            self.cluster.await_whole()
            ran = user.type("quorate pub orders late")

            expect_refusal(admin, again, WRONG_USAGE, "there is no access rule", "acl list")
            expect_refusal(user, ran, FAILED, "client/billing may not publish", "acl allow")
            expect_equal("the messages", self.cluster.values("orders"), before)

        with self.checks.check("a new token gives the access back"):
            self._new_token()

            user.type("quorate pub orders allowed").succeeded()

    def _new_token(self) -> tuple[Command, str]:
        """Returns the page's `join`, and the token for it."""
        create, join = _page().commands(2)
        ran = self.cluster.admin.type(create.text)
        expect_as_shown(create, ran)

        self.cluster.await_whole()
        return join, ran.stdout.strip()
