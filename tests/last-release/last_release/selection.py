"""Which tests of the release must pass: all but those in exceptions.txt."""

from collections.abc import Iterable

from last_release.checks import expect
from last_release.versions import HERE

LIST = HERE / "exceptions.txt"
PARTS = ("python", "node", "c", "old-clients", "new-clients")


def _reasons(part: str) -> dict[str, str]:
    reasons = {}
    for number, line in enumerate(LIST.read_text().splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue

        fields = [field.strip() for field in line.split(" | ", 2)]
        is_valid = len(fields) == 3 and all(fields) and fields[0] in PARTS
        expect(is_valid, f"{LIST}:{number}: write PART | TEST | REASON, with a part of {PARTS}")
        if fields[0] == part:
            reasons[fields[1]] = fields[2]
    return reasons


class Selection:
    """The names come from the release's source, so a test that a runner leaves out is missed."""

    def __init__(self, part: str, released: Iterable[str]) -> None:
        names = set(released)
        self.excepted = _reasons(part)
        self.required = sorted(names - self.excepted.keys())

        for name, reason in self.excepted.items():
            expect(name in names, f"{LIST}: the release has no test `{name}`; correct the entry")
            print(f"excepted: {name}: {reason}", flush=True)
        expect(self.required, "the release has no test to run")

    def keep_only(self, changed: set[str]) -> None:
        kept = [name for name in self.required if name in changed]
        print(f"{len(kept)} of {len(self.required)} tests differ from this checkout's", flush=True)
        self.required = kept

    def expect_all_ran(self, ran: Iterable[str]) -> None:
        missing = sorted(set(self.required) - set(ran))
        expect(
            not missing, f"these tests of the release did not run, and are not in {LIST}: {missing}"
        )
