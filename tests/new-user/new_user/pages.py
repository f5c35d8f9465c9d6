"""Reads commands and programs from the pages of the manual."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from new_user.checks import Failure, expect

ROOT = Path(__file__).resolve().parents[3]
# As in `host1# `, `app$ ` and `$ `.
PROMPT = re.compile(r"(\w*)[#$] (.*)")
COMMENT = re.compile(r" {2,}#.*")
# A page shortens a token to its first characters and three dots.
TOKEN = re.compile(r"(QRT1\.|qrt_)\w+\.\.\.")


@dataclass
class Command:
    """A command after a prompt, and the output that the page shows."""

    host: str
    text: str
    shown: list[str] = field(default_factory=list)

    def with_token(self, token: str) -> str:
        expect(TOKEN.search(self.text), f"`{self.text}` has no place for a token")
        return TOKEN.sub(token, self.text)


class Section:
    """The text between a heading and the next one."""

    def __init__(self, page: str, heading: str) -> None:
        self.name = f'{page}, "{heading}",'
        pattern = rf"^#+ {re.escape(heading)}\n((?:```.*?```|.)*?)(?=^#+ |\Z)"
        found = re.search(pattern, (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)
        if not found:
            raise Failure(f'{page} has no heading "{heading}"')

        self.text = found[1]
        self.blocks: list[tuple[str, str]] = re.findall(r"```(\w*)\n(.*?)```", self.text, re.DOTALL)

    def code(self, language: str, containing: str = "") -> str:
        """The first block in a language that has this text."""
        for kind, code in self.blocks:
            if kind == language and containing in code:
                return code
        raise Failure(f"{self.name} has no block of {language} with `{containing}`")

    def commands(self, count: int) -> list[Command]:
        """All commands after a prompt. The count keeps a new step from going untested."""
        commands: list[Command] = []
        for _, code in self.blocks:
            if not PROMPT.match(code):
                continue
            for line in code.splitlines():
                if typed := PROMPT.match(line):
                    commands.append(Command(typed[1], COMMENT.sub("", typed[2])))
                else:
                    commands[-1].shown.append(line)

        expect(len(commands) == count, f"{self.name} has {len(commands)} commands, not {count}")
        return commands

    def line(self, pattern: str) -> str:
        """The first line of a block, or else the first code in a sentence, that begins so."""
        lines = [COMMENT.sub("", line) for _, code in self.blocks for line in code.splitlines()]
        prose = re.sub(r"```.*?```", "", self.text, flags=re.DOTALL)
        for line in lines + re.findall(r"`([^`]+)`", prose):
            if re.match(pattern, line):
                return line
        raise Failure(f"{self.name} has no command like `{pattern}`")


def outside_dev(command: str) -> str:
    """The pages run programs under `quorate dev`, which an installed cluster replaces."""
    found = re.fullmatch(r"quorate (?:-q )?dev -- (?:sh -c '.* && (.*)'|(.*))", command)
    if not found:
        raise Failure(f"`{command}` runs no program under `quorate dev`")
    return found[1] or found[2]
