"""Writes recorded results into the performance page, its plot and the README."""

import math
import re
from decimal import ROUND_CEILING, ROUND_FLOOR, ROUND_HALF_EVEN, Context, Decimal
from operator import itemgetter
from pathlib import Path

from rows import (
    BROKERS,
    LONG_LINKS,
    RIVALS,
    SHAPES,
    TABLES,
    UNCOMPRESSED,
    CpuTime,
    Metric,
    Other,
    Result,
    Row,
    Table,
)

ROOT = Path(__file__).parent.parent
PAGE = ROOT / "docs/performance.md"
PLOT = ROOT / "docs/images/performance.svg"
RATIO = Metric("ratio", "", more_is_better=True)
# The load generator gives the clients of all brokers this long.
TIMED_OUT = "no ack within 30 s"
Results = dict[str, Result]


def show(value: float, metric: Metric = RATIO, digits: int = 3, own: bool = True) -> str:
    """Quorate's values are rounded to the worse side, those of other brokers to the nearest."""
    exact = Decimal(f"{value / metric.divisor:.9g}")
    worse = ROUND_FLOOR if metric.more_is_better else ROUND_CEILING
    rounded = Context(prec=digits, rounding=worse if own else ROUND_HALF_EVEN).plus(exact)
    return f"{rounded:,.{max(0, digits - 1 - rounded.adjusted())}f}"


def spread(values: list[float], metric: Metric = RATIO, digits: int = 3) -> str:
    median, low, high = (show(value, metric, digits) for value in values)
    return " ".join(filter(None, [median, metric.unit, f"({low} to {high})"]))


def advantage(row: Row, other: Other) -> list[float]:
    """Quorate's speed, if that of the other broker is 1."""
    median, low, high = other["ratio"]
    return [median, low, high] if row.metric.more_is_better else [1 / median, 1 / high, 1 / low]


def mode(name: str) -> str:
    return f"{RIVALS[name].mode} {'with' if RIVALS[name].flushes else 'without'} fsync".lstrip()


def rival(name: str) -> str:
    return f"{RIVALS[name].product} {mode(name)}"


def origin(result: Result) -> str:
    return f"{result['build']}, on {result['machine']}"


def setup(results: Results) -> str:
    [common] = {origin(result) for result in results.values()}
    others = [other for result in results.values() for other in result["others"].values()]
    versions = sorted({other["version"] for other in others} - {""})
    counts = sorted({result["runs"] for result in results.values()})
    span = f"{counts[0]} to {counts[-1]}" if len(counts) > 1 else str(counts[0])
    runs = "one run" if counts == [1] else f"{span} runs"
    text = f"Each row has {runs} of {common}. Other brokers: {', '.join(versions)}.\n"
    if disk := next(iter(results.values())).get("disk"):
        text += f"All replicas share one disk, which writes {disk} with a flush after each MB.\n"
    return text


def bold_if(is_best: bool, text: str) -> str:
    return f"**{text}**" if is_best else text


def cell(text: str, figures: CpuTime, is_best: bool) -> str:
    cpu = f", {show(figures['cpu_us'], own=False)} µs of CPU time" if "cpu_us" in figures else ""
    return bold_if(is_best, text) + cpu


def lines(row: Row, result: Result) -> list[str]:
    best = winner(row, current_rivals(result))
    compared = []
    for name, other in result["others"].items():
        shown = show(other["value"], row.metric, own=False) if other["value"] else ""
        value = f": {cell(shown, other, name == best)}" if shown else ""
        if name not in RIVALS:
            ratio = Metric("ratio", "", more_is_better=row.metric.more_is_better)
            plain = f"without `{row.change}`" if row.change else f"with `{UNCOMPRESSED}`"
            compared.append(f"{plain}{value} | {spread(other['ratio'], ratio, 2)}")
        elif not other["ratio"]:
            compared.append(f"{rival(name)}: {TIMED_OUT} |")
        else:
            speed = advantage(row, other)
            compared.append(f"{rival(name)}{value} | {spread(speed, digits=2)}")
    arguments = f"{row.arguments} {row.change}".strip()
    figures = cell(spread(result["value"], row.metric), result, best == "quorate")
    link = f" behind `{row.link_options()}`" if row.link else ""
    own = f"{row.title} | `{arguments}`{link} | {figures}"
    first, *further = compared or ["|"]
    return [f"| {own} | {first} |", *(f"|||| {other} |" for other in further)]


def measured(table: Table, results: Results) -> list[tuple[Row, Result]]:
    return [(row, results[row.name]) for row in table.rows if row.name in results]


def table_text(table: Table, results: Results) -> str:
    if not measured(table, results):
        return "These workloads were not measured in this run.\n"

    ratio = "ratio" if table is SHAPES else "Quorate's speed, other = 1"
    isolated = f"python3 bench/isolated.py --mtu {table.mtu}{' --veth' if table.veth else ''}"
    if table is LONG_LINKS:
        isolated += " python3 bench/long_link.py LINK"
    text = [
        f"The command is `{isolated} quorate bench ARGUMENTS`,",
        f"by default with `{table.usual}`.\n",
        f"| workload | arguments | Quorate | compared with | {ratio} |",
        "|---|---|---|---|---|",
    ]
    for row, result in measured(table, results):
        text += lines(row, result)
    return "\n".join(text) + "\n"


def plot(results: Results) -> str:
    """Bars on a logarithmic axis: to the right of 1 Quorate is faster."""

    def x(speed: float) -> int:
        return round(620 + 130 * math.log10(speed))

    bars = [
        (f"{row.title}, against {rival(name)}", advantage(row, other))
        for row in BROKERS.rows
        if row.name in results
        for name, other in results[row.name]["others"].items()
    ]
    bottom = 24 * len(bars) + 10
    width = max([960, *(x(high) + 50 for _, (_, _, high) in bars)])
    parts = []
    for tick in (0.1, 0.3, 1, 3, 10, 30, 100):
        parts.append(f'<path d="M{x(tick)} 5V{bottom}" stroke="#bbb"/>')
        parts.append(f'<text x="{x(tick)}" y="{bottom + 15}" text-anchor="middle">{tick}</text>')
    for index, (title, (median, low, high)) in enumerate(bars):
        y = 20 + 24 * index
        colour = "#0072b2" if median >= 1 else "#d55e00"
        parts += [
            f'<text x="10" y="{y + 4}">{title}</text>',
            f'<path d="M{x(1)} {y}H{x(median)}" stroke="{colour}" stroke-width="16"/>',
            f'<path d="M{x(low)} {y}H{x(high)}" stroke="black"/>',
            f'<text x="{x(max(high, 1)) + 6}" y="{y + 4}">{show(median, digits=2)}</text>',
        ]
    caption = "Quorate's speed; the other broker = 1"
    parts.append(f'<text x="{x(3)}" y="{bottom + 35}" text-anchor="middle">{caption}</text>')
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {bottom + 45}" '
        'font-family="sans-serif" font-size="13">\n'
        '<rect width="100%" height="100%" fill="white"/>\n' + "\n".join(parts) + "\n</svg>\n"
    )


HEADLINES = {
    "publish": "Publish 128 B",
    "publish-1k": "Publish 1 KiB",
    "backlog-1k": "Read 1 KiB",
    "queue": "Work queue",
    "one-in-flight": "Ack with one message in flight, median",
    "new-address": "Slowest ack over 40 ms, while the client's address changes every 4 s",
}


def version_of(other: Other) -> str:
    return other["version"].split()[-1]


def current_rivals(result: Result) -> dict[str, Other]:
    """The comparisons of a result, without those against outdated versions."""
    return {
        name: other
        for name, other in result["others"].items()
        if name in RIVALS and tuple(map(int, version_of(other).split("."))) >= RIVALS[name].current
    }


def winner(row: Row, others: dict[str, Other]) -> str | None:
    """The rival, or "quorate", whose whole range is better than the ranges of all others."""
    # The lowest and the highest time for the same work, if that of Quorate is 1.
    times = {name: advantage(row, other)[1:] for name, other in others.items() if other["ratio"]}
    times["quorate"] = [1, 1]

    best, *rest = sorted(times, key=lambda name: times[name][1])
    is_clear = rest and all(times[best][1] < times[name][0] for name in rest)
    return best if is_clear else None


def fastest_mode(row: Row, others: dict[str, Other], product: str) -> str:
    """The cell of another broker in the README: its best median, and the mode that had it."""
    values = {
        name: value
        for name, other in others.items()
        if RIVALS[name].product == product and (value := other["value"])
    }
    if not values:
        is_measured = any(RIVALS[name].product == product for name in others)
        return TIMED_OUT if is_measured else "not measured"

    best = max if row.metric.more_is_better else min
    name = best(values, key=lambda name: values[name])
    shown = bold_if(winner(row, others) == name, show(values[name], row.metric, own=False))
    return f"{shown} ({mode(name)})"


def worst(results: Results) -> list[tuple[Table, Row]]:
    """The row in which Quorate is furthest behind another broker, if it is behind in any."""
    speeds = [
        (advantage(row, other)[0], table, row)
        for table in TABLES
        for row, result in measured(table, results)
        for other in current_rivals(result).values()
        if other["ratio"]
    ]
    lowest = sorted(speeds, key=itemgetter(0))[:1]
    return [(table, row) for speed, table, row in lowest if speed < 1]


def headline(title: str, row: Row, result: Result, products: list[str]) -> str:
    """A line of the README's table."""
    others = current_rivals(result)
    own = bold_if(winner(row, others) == "quorate", show(result["value"][0], row.metric))
    cells = [own, *(fastest_mode(row, others, product) for product in products)]
    return f"| {title} ({row.metric.unit}) | {' | '.join(cells)} |"


def headlines(results: Results) -> str:
    """The table of the README."""
    compared = measured(BROKERS, results) + measured(LONG_LINKS, results)
    rows = {row: HEADLINES[row.name] for row, _ in compared if row.name in HEADLINES}
    for table, row in worst(results):
        title = rows.get(row) or f"{row.title}{table.condition}"
        rows[row] = f"Quorate's worst result. {title}"

    versions: dict[str, set[str]] = {}
    for row in rows:
        for name, other in current_rivals(results[row.name]).items():
            versions.setdefault(RIVALS[name].product, set()).add(version_of(other))

    titles = [
        f"{product} {', '.join(sorted(numbers))}, fastest mode measured"
        for product, numbers in versions.items()
    ]
    text = [
        f"| {' | '.join(['workload', 'Quorate, with fsync', *titles])} |",
        "|---|" + "---|" * (1 + len(titles)),
        *(headline(title, row, results[row.name], list(versions)) for row, title in rows.items()),
    ]
    # Without the empty lines, the comments around the table would become part of it.
    return "\n" + "\n".join(text) + "\n\n"


def replace(path: Path, part: str, text: str) -> None:
    begin, end = f"<!-- Generated by bench/results.py: {part} -->\n", "<!-- End -->\n"
    pattern = f"(?s){re.escape(begin)}.*?{end}"
    replaced, count = re.subn(pattern, lambda _: begin + text + end, path.read_text())
    if count != 1:
        raise SystemExit(f"{path} must have this line once: {begin}")
    path.write_text(replaced)


def write(results: Results) -> None:
    replace(PAGE, "setup", setup(results))
    for table in TABLES:
        replace(PAGE, table.name, table_text(table, results))
    PLOT.write_text(plot(results))
    replace(ROOT / "README.md", "headlines", headlines(results))
