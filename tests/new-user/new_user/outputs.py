"""What a user must be able to read in the output of a command."""

import re

from new_user.checks import Failure, expect
from new_user.hosts import Ran, Terminal
from new_user.pages import TOKEN, Command

FAILED = 1
WRONG_USAGE = 2
ERROR = re.compile(r"^error\[(QRT-\w{4})\]: ", re.MULTILINE)


def expect_as_shown(command: Command, ran: Ran) -> None:
    """The command has succeeded and printed the page's lines, with any term and time."""
    printed = ran.succeeded().stderr.splitlines() + ran.stdout.splitlines()
    for line in command.shown:
        if line == "...":
            continue

        token = TOKEN.fullmatch(line)
        measured = re.sub(r"(?<=term\\ )\d+|[\d\\.]+(?=\\ ms)", r"[\\d.]+", re.escape(line))
        pattern = re.escape(token[1]) + r"\S+" if token else measured
        expect(
            any(re.fullmatch(pattern, candidate) for candidate in printed),
            f"the page shows `{line}`, but:\n{ran}",
        )


def expect_refusal(terminal: Terminal, ran: Ran, status: int, cause: str, step: str) -> None:
    """The command has printed one error, whose text and help match `cause` and `step`."""
    expect(ran.status == status, f"expected the status {status}:\n{ran}")
    codes = ERROR.findall(ran.stderr)
    expect(len(codes) == 1, f"expected one error, found {len(codes)}:\n{ran}")

    text, _, advice = ran.stderr.partition("\n  help: ")
    expect(advice, f"the error has no help on a line of its own:\n{ran}")
    expect(re.search(cause, text), f"the error does not name the cause `{cause}`:\n{ran}")
    expect(re.search(step, advice), f"the help does not name the next step `{step}`:\n{ran}")

    _expect_no_blame(terminal, codes[0])


def _expect_no_blame(terminal: Terminal, code: str) -> None:
    """An explanation may name a defect, but only after the causes that a user can remove."""
    explained = terminal.run(f"quorate explain {code}").succeeded()
    beginning = re.match(rf"{code} \w+: ([^,\n]+)", explained.stdout)
    if not beginning or "defect" in beginning[1]:
        raise Failure(f"the explanation does not begin with the user's mistake:\n{explained}")
