"""The tables of tests/conformance/coverage.md: which client plays which scenario, and why not."""

import os
from itertools import groupby

from runner.outage_play import LIBRARIES, load_outage_scenarios
from runner.program_play import LANGUAGES, load_program_scenarios
from runner.scenario import ROOT, Client, Scenario
from runner.spool_play import CLIENTS, load_spool_scenarios

PAGE = ROOT / "tests/conformance/coverage.md"
MARKER = "<!-- The rest is generated: cargo xtask generate clients -->\n"
OUTAGES = (
    "In each library, a client has a table, a requester, a subscription, a group, a producer and a"
    " spool. After the outage, each of them continues.\nOnly those in the last column may end"
    " instead; their next call then fails with the cause, and the program opens them again."
)


def _programs() -> list[str]:
    lines = ["", "## Programs", ""]
    lines += [f"These scenarios run small programs in {', '.join(LANGUAGES.values())}.", ""]
    lines += ["| scenario | except in |", "|---|---|"]
    for each in load_program_scenarios():
        exceptions = "; ".join(f"{LANGUAGES[name]}: {why}" for name, why in each.lacking.items())
        lines += [f"| {each.says} | {exceptions} |"]
    return lines


def _tables(scenarios: list[Scenario], clients: list[Client]) -> str:
    reasons = [*dict.fromkeys(why for client in clients for why in client.lacks.values())]

    def cell(client: Client, variants: list[Scenario]) -> str:
        played = [each.order for each in variants if not client.reasons(each)]
        if len(played) == len(variants):
            return "yes"
        numbers = {reasons.index(why) + 1 for each in variants for why in client.reasons(each)}
        return f"{', '.join(played) or 'no'} ({', '.join(map(str, sorted(numbers)))})"

    libraries = [client for client in clients if client.name in LIBRARIES]
    others = [client for client in clients if client.name not in LIBRARIES]

    def cell_of_libraries(variants: list[Scenario]) -> str:
        cells = {library.title: cell(library, variants) for library in libraries}
        if len(set(cells.values())) == 1:
            return cell(libraries[0], variants)
        exceptions = [f"{title}: {text}" for title, text in cells.items() if text != "yes"]
        return "; ".join(exceptions + ["others: yes"] * ("yes" in cells.values()))

    columns = " | ".join(client.title for client in others)
    lines = []
    for file, in_file in groupby(scenarios, lambda each: each.file):
        lines += ["", f"## {file.replace('-', ' ').capitalize()}", ""]
        lines += [f"| scenario | orders | libraries | {columns} |"]
        lines += ["|---" * (3 + len(others)) + "|"]
        for says, found in groupby(in_file, lambda each: each.says):
            variants = list(found)
            orders = "all" if len(variants) == 3 else ", ".join(each.order for each in variants)
            cells = [says, orders, cell_of_libraries(variants)]
            cells += [cell(client, variants) for client in others]
            lines += [f"| {' | '.join(cells)} |"]
    lines += ["", "## What clients lack", "", "| | client | reason | lacks |", "|---:|---|---|---|"]
    for number, reason in enumerate(reasons, 1):
        having = [client for client in clients if reason in client.lacks.values()]
        titles = ", ".join(client.title for client in having)
        lacks = {what for client in having for what, why in client.lacks.items() if why == reason}
        listed = ", ".join(what if " " in what else f"`{what}`" for what in sorted(lacks))
        lines += [f"| {number} | {titles} | {reason} | {listed} |"]
    lines += _programs()
    lines += ["", "## Spools", "", "The HTTP gateway has no spool."]
    lines += [f"These scenarios are played through {', '.join(CLIENTS.values())}:", ""]
    lines += [f"* {each.says}." for each in load_spool_scenarios()]
    lines += ["", "## Outages", "", OUTAGES, ""]
    lines += ["| outage | may end |", "|---|---|"]
    for outage in load_outage_scenarios():
        ending = ", ".join(name for step in outage.steps for name in step.get("may_end", []))
        lines += [f"| {outage.says} | {ending} |"]
    return "\n".join(lines) + "\n"


def is_fresh(scenarios: list[Scenario], clients: list[Client]) -> bool:
    """Compares the page with the suite. With QUORATE_GENERATE, rewrites it first."""
    page = PAGE.read_text().partition(MARKER)[0] + MARKER + _tables(scenarios, clients)
    if os.environ.get("QUORATE_GENERATE"):
        PAGE.write_text(page)
    return PAGE.read_text() == page
