#!/usr/bin/env python3
"""Prints the JSON results of `benches/peers/run etcd` as Markdown tables or as an SVG chart."""

import argparse
import json
import math
import statistics
import sys
import textwrap
from collections.abc import Iterator, Sequence
from html import escape
from pathlib import Path
from typing import Any, NamedTuple

Json = dict[str, Any]

LABELS = {
    "ops_per_s": "ops/s",
    "p50_ms": "p50, ms",
    "p99_ms": "p99, ms",
    "server_cpu_us": "server CPU, µs",
    "client_cpu_us": "client CPU, µs",
    "server_cpu_s": "server CPU, s",
    "client_cpu_s": "client CPU, s",
    "resumed_percent": "watches resumed, %",
    "event_loop_cpu_us": "event loop CPU, µs",
    "puts_per_s": "puts/s",
    "put_p99_ms": "p99 of the puts, ms",
    "delivered_percent": "events delivered, %",
    "duration_s": "time, s",
    "resident_mib": "resident memory, MiB",
    "anonymous_mib": "anonymous memory, MiB",
    "disk_bytes_per_byte": "bytes written per byte of value",
    "anonymous_since_start_mib": "anonymous memory since the start, MiB",
    "directory_mib": "data directory, MiB",
    "state_mib": "the same without the Raft log, MiB",
    "log_mib": "Raft log, MiB",
    "pause_ms": "pause, ms",
    "slowest_ms": "slowest put, ms",
    "failed_puts": "failed puts",
}
SPEED = ("ops_per_s", "p99_ms")
CPU = ("server_cpu_us", "client_cpu_us")
# These sections have a line per row, and a table for each tuple of figures.
WIDE = {
    "own": (SPEED, CPU),
    "slow": (SPEED,),
    "api": (SPEED, CPU),
    "cpu": (("ops_per_s", "server_cpu_us", "event_loop_cpu_us"),),
    "cli": (SPEED,),
    "tool": (SPEED,),
    "calls": (("duration_s", "server_cpu_s"), ("client_cpu_s", "slowest_ms")),
}
# These sections have a line per figure.
LONG = {
    "watch": ("delivered_percent", "puts_per_s", "p50_ms", "p99_ms", "put_p99_ms", *CPU),
    "list": ("duration_s", *CPU),
    "connections": ("anonymous_mib", "resumed_percent", "duration_s", "server_cpu_s"),
    "kubernetes": ("ops_per_s", "server_cpu_us"),
    "failover": ("pause_ms", "slowest_ms", "failed_puts"),
    "footprint": (
        "p99_ms",
        "resident_mib",
        "anonymous_mib",
        "anonymous_since_start_mib",
        "directory_mib",
        "state_mib",
        "log_mib",
        "disk_bytes_per_byte",
        "duration_s",
    ),
}


class Results:
    """The results of one run."""

    def __init__(self, document: Json) -> None:
        self.document = document
        self.sections: list[Json] = document["sections"]
        self.rows: dict[str, Json] = {r["name"]: r for s in self.sections for r in s["rows"]}
        self.versions: dict[str, str] = {s["name"]: s.get("version") for s in document["systems"]}

    def rounds(self, row: str, system: str, figure: str) -> list[float]:
        rounds = self.rows.get(row, {}).get("rounds", {}).get(system, [])
        return [figures[figure] for figures in rounds if figure in figures]

    def median(self, row: str, system: str, figure: str) -> float | None:
        values = self.rounds(row, system, figure)
        return statistics.median(values) if values else None

    def ratio(self, row: str, figure: str, other: str = "etcd") -> float | None:
        return divide(self.median(row, "kvctl", figure), self.median(row, other, figure))

    def systems(self, rows: Sequence[str], figure: str) -> list[str]:
        """Returns the systems that have this figure in one of the rows."""
        names = [name for name in ("etcd", "before", "kvctl") if name in self.versions]
        return [name for name in names if any(self.rounds(row, name, figure) for row in rows)]

    def errors(self, row: str, system: str) -> list[str]:
        return list(dict.fromkeys(self.rows[row].get("errors", {}).get(system, [])))

    def overloaded(self, row: str, system: str) -> bool:
        """Returns whether the system fell behind a fixed rate, or had a backlog for seconds."""
        percent = self.median(row, system, "rate_percent")
        p50_ms = self.median(row, system, "p50_ms") or 0
        return percent is not None and (percent < 90 or p50_ms > 1000)

    def caveat(self) -> str:
        if self.document["quick"]:
            return "This is a quick run; do not quote it."
        return "" if self.document["complete"] else "The run is incomplete."


def divide(dividend: float | None, divisor: float | None) -> float | None:
    return dividend / divisor if dividend is not None and divisor else None


def number(value: float | None, digits: int = 3) -> str:
    """Rounds to significant digits, because further digits are noise."""
    if not value:
        return "" if value is None else "0"
    if value < 0.01:
        return "under 0.01"
    places = digits - 1 - math.floor(math.log10(value))
    return f"{round(value, places):,.{max(0, min(places, 2))}f}"


# Markdown tables


def table(head: Sequence[str], lines: Sequence[Sequence[str]]) -> str:
    head_line, *body = ("| " + " | ".join(cells) + " |" for cells in (head, *lines))
    return "\n".join((head_line, "|---" * len(head) + "|", *body)) if body else ""


def paragraph(text: str, indent: str = "") -> str:
    return textwrap.fill(text.strip(), 100, subsequent_indent=indent, break_on_hyphens=False)


def wide_table(results: Results, rows: Sequence[str], figures: Sequence[str]) -> str:
    head = ["work"]
    lines = [[results.rows[row]["title"]] for row in rows]
    for figure in figures:
        systems = results.systems(rows, figure)
        has_ratio = "etcd" in systems and not figure.startswith("client_cpu")
        head += [f"{system} {LABELS[figure]}" for system in systems] + ["ratio"] * has_ratio
        for row, line in zip(rows, lines, strict=True):
            line += [number(results.median(row, system, figure)) for system in systems]
            line += [number(results.ratio(row, figure))] * has_ratio
    return table(head, lines)


def long_table(results: Results, rows: Sequence[str], figures: Sequence[str]) -> str:
    systems = [name for name in ("etcd", "before", "kvctl") if name in results.versions]
    lines = []
    for row in rows:
        title = results.rows[row]["title"]
        for figure in figures:
            if results.systems([row], figure):
                values = [number(results.median(row, system, figure)) for system in systems]
                lines.append([title, LABELS[figure], *values, number(results.ratio(row, figure))])
                title = ""  # Only the first line of a row shows its title.
    return table(["work", "figure", *systems, "ratio"], lines)


def capacity_table(results: Results, rows: Sequence[str]) -> str:
    """Shows every figure under its name, because each step has figures of its own."""
    systems = [name for name in ("before", "kvctl") if name in results.versions]
    lines = []
    for row in rows:
        title, rounds = results.rows[row]["title"], results.rows[row].get("rounds", {})
        for figure in sorted({name for found in rounds.values() for name in found[0]}):
            values = [number(results.median(row, system, figure)) for system in systems]
            lines.append([title, figure, *values])
            title = ""
    return table(["step", "figure", *systems], lines)


def baseline_table(results: Results, rows: Sequence[str]) -> str:
    systems = [system for system in results.systems(rows, "ops_per_s") if system != "etcd"]
    figures = {"ops_per_s": "ops/s", "server_cpu_us": "server CPU, µs"}

    def cells(row: str, figure: str) -> list[str]:
        baseline = results.median(row, "baseline", figure)
        ratios = (divide(results.median(row, s, figure), baseline) for s in systems)
        return [number(it) for it in (baseline, *ratios)]

    lines = [
        [results.rows[row]["title"], *(cell for figure in figures for cell in cells(row, figure))]
        for row in rows
        if results.median(row, "baseline", "ops_per_s")
    ]
    ratios = [f"{s} / baseline" for s in systems]
    heads = (head for unit in figures.values() for head in (f"baseline {unit}", *ratios))
    return table(["work", *heads], lines)


def remarks(results: Results, rows: Sequence[str]) -> Iterator[str]:
    """Yields what a median hides: failures, overload, elections, and rounds that differ widely."""
    for row in rows:
        for system in results.versions:
            where = f"- {results.rows[row]['title']}, {system}:"
            for error in results.errors(row, system):
                yield f"{where} **failed**: {error}"
            if results.overloaded(row, system):
                yield f"{where} fell behind the rate, so its latency grows with the duration."
            if elections := sum(results.rounds(row, system, "elections")):
                yield f"{where} elections during the load: {elections:.0f}."
            for figure in ("ops_per_s", "duration_s"):
                values = results.rounds(row, system, figure)
                if values and max(values) > 1.5 * min(values):
                    low, high = number(min(values)), number(max(values))
                    yield f"{where} the rounds range from {low} to {high} ({LABELS[figure]})."


def introduction(results: Results) -> str:
    machine, sizes = results.document["machine"], results.document["sizes"]
    servers = f"The servers of {results.versions['kvctl']}"
    if "etcd" in results.versions:
        servers = f"{results.versions['kvctl']} and {results.versions['etcd']}, three servers each,"
        servers += " which"
    return paragraph(
        f"{servers} share one machine with the load: {machine['cores']} cores of {machine['cpu']}, "
        f"{machine['memory_gib']:.0f} GiB of memory, Linux {machine['kernel']}, "
        f"{machine['file_system']}. Figures are medians (rounds: {sizes['rounds']}), except those "
        f"of a store under load. Unless stated, a load runs for {sizes['seconds']} s after "
        f"a warm-up of {sizes['warm_up_seconds']} s. Values are random bytes, except for Pods. "
        f"Ratios are kvctl divided by etcd. {results.caveat()}"
    )


def tables(results: Results) -> str:
    blocks = [introduction(results)]
    for section in results.sections:
        name, rows = section["name"], [row["name"] for row in section["rows"]]
        blocks += [f"### {section['title']}", paragraph(section["notes"])]
        blocks += [wide_table(results, rows, figures) for figures in WIDE.get(name, ())]
        blocks += [long_table(results, rows, LONG.get(name, ()))]
        blocks += [capacity_table(results, rows)] * (name in ("capacity", "archive"))
        blocks += [baseline_table(results, rows)]
        blocks += ["\n".join(paragraph(remark, "  ") for remark in remarks(results, rows))]
    return "\n\n".join(filter(None, blocks))


# The chart

STORES = ("footprint.",)
API_LOOPS = ("api.plain.get", "api.plain.put", "api.plain.update")
# Each group has a heading, a figure, its unit, and the prefixes of its rows.
CHART = (
    ("Highest rate with a p99 latency under 100 ms", "ops_per_s", "/s", ("kubernetes",)),
    ("Throughput through etcd's Go client", "ops_per_s", "/s", API_LOOPS),
    ("Throughput, each system through its own client", "ops_per_s", "/s", ("own.",)),
    ("Throughput when every sync takes 5 ms longer", "ops_per_s", "/s", ("slow.",)),
    ("p99 latency at a fixed rate", "p99_ms", " ms", ("watch.50", *STORES)),
    ("Pause of the writes when the leader is lost", "pause_ms", " ms", ("failover.",)),
    ("Time", "duration_s", " s", ("list", *STORES)),
    ("Anonymous memory, which the kernel cannot evict", "anonymous_mib", " MiB", STORES),
    ("Data directory", "directory_mib", " MiB", STORES),
    ("Bytes written to disk per byte of value", "disk_bytes_per_byte", "", STORES),
)
PAIR = ("kvctl", "etcd")
WIDTH, LINE, MARGIN = 880, 20, 20
KVCTL_X, ETCD_X, PLOT_LEFT, PLOT_RIGHT = 385, 465, 530, 815
# The chart has its own background, so it is legible even if the page has the other color scheme.
STYLE = """
svg { --page: #fff; --text: #1f2328; --muted: #59636e; --grid: #d8dee4;
  --kvctl: #0969da; --etcd: #bc4c00; font: 13px system-ui, sans-serif; }
@media (prefers-color-scheme: dark) {
  svg { --page: #0d1117; --text: #e6edf3; --muted: #9198a1; --grid: #30363d;
    --kvctl: #4493f8; --etcd: #f0883e; }
}
text { fill: var(--text); } line { stroke: var(--grid); } .equal { stroke: var(--muted); }
.page { fill: var(--page); stroke: var(--grid); } .title { font-size: 17px; }
.bold { font-weight: 600; } .muted { fill: var(--muted); }
.end { text-anchor: end; } .middle { text-anchor: middle; }
.kvctl { fill: var(--kvctl); } .etcd { fill: var(--etcd); }
"""


class Bar(NamedTuple):
    """One comparison. The advantage is above 1 if kvctl is better."""

    title: str
    kvctl: str
    etcd: str
    advantage: float
    footnote: str


def bars(results: Results, figure: str, unit: str, prefixes: tuple[str, ...]) -> Iterator[Bar]:
    for name, row in results.rows.items():
        if figure == "ops_per_s" and results.rounds(name, "kvctl", "rate_percent"):
            continue  # A fixed rate says nothing about throughput.
        if name.startswith(prefixes) and (ratio := results.ratio(name, figure)):
            kvctl, etcd = (number(results.median(name, s, figure)) for s in PAIR)
            notes = [f"{s} fell behind the rate" for s in PAIR if results.overloaded(name, s)]
            notes += [f"a round of {s} failed" for s in PAIR if results.errors(name, s)]
            footnote = f"* {row['title']}: {'; '.join(notes)}." if notes else ""
            title = row["title"] + " *" * bool(notes)
            advantage = ratio if figure == "ops_per_s" else 1 / ratio
            yield Bar(title, kvctl + unit, etcd + unit, advantage, footnote)


def text(x: float, y: float, content: str, classes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" class="{classes}">{escape(content)}</text>'


def chart(results: Results) -> str:
    groups = [(spec[0], found) for spec in CHART if (found := list(bars(results, *spec[1:])))]
    if not groups:
        sys.exit("error: no row has results of both kvctl and etcd")
    advantages = [bar.advantage for _, group in groups for bar in group]
    low, high = math.log(min(0.5, *advantages)), math.log(max(2, *advantages))

    def x(advantage: float) -> float:
        return PLOT_LEFT + (PLOT_RIGHT - PLOT_LEFT) * (math.log(advantage) - low) / (high - low)

    top = y = 112
    parts = []
    for title, group in groups:
        y += LINE + 6
        parts.append(text(MARGIN, y, title, "bold"))
        for bar in group:
            y += LINE
            left, right = sorted((x(1), x(bar.advantage)))
            factor = number(max(bar.advantage, 1 / bar.advantage), 2) + "×"
            ahead = bar.advantage >= 1
            parts += [
                text(MARGIN + 10, y, bar.title),
                text(KVCTL_X, y, bar.kvctl, "end"),
                text(ETCD_X, y, bar.etcd, "end"),
                (
                    f'<rect x="{left:.1f}" y="{y - 11}" width="{max(1, right - left):.1f}" '
                    f'height="13" class="{"kvctl" if ahead else "etcd"}"/>'
                ),
                text(right + 5, y, factor) if ahead else text(left - 5, y, factor, "end"),
            ]
    grid = []
    for tick in (0.01, 0.1, 0.5, 1, 2, 10, 100, 1000):
        if low <= math.log(tick) <= high:
            grid += [
                (
                    f'<line x1="{x(tick):.1f}" x2="{x(tick):.1f}" y1="{top + 8}" y2="{y + 8}" '
                    f'class="{"equal" if tick == 1 else "grid"}"/>'
                ),
                text(x(tick), top, f"{max(tick, 1 / tick):g}×", "muted middle"),
            ]
    footnotes = [bar.footnote for _, group in groups for bar in group] + [results.caveat()]
    for footnote in filter(None, dict.fromkeys(footnotes)):
        y += LINE
        parts.append(text(MARGIN, y + 8, footnote, "muted"))
    return frame(results, y + MARGIN + 4, x(1), top, grid + parts)


def frame(results: Results, height: int, equal_x: float, top: int, parts: Sequence[str]) -> str:
    title = f"{results.versions['kvctl']} compared with {results.versions['etcd']}"
    subtitle = (
        f"Three servers and the load share {results.document['machine']['cores']} cores. "
        "Bars show the factor between the systems, on a logarithmic scale."
    )
    return "\n".join(
        (
            (
                f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
                f'viewBox="0 0 {WIDTH} {height}" role="img">'
            ),
            f"<title>{escape(title)}</title><style>{STYLE}</style>",
            f'<rect x=".5" y=".5" width="{WIDTH - 1}" height="{height - 1}" rx="6" class="page"/>',
            text(MARGIN, 34, title, "title bold"),
            text(MARGIN, 56, subtitle, "muted"),
            text(KVCTL_X, top, "kvctl", "bold end kvctl"),
            text(ETCD_X, top, "etcd", "bold end etcd"),
            text(equal_x - 8, top - LINE, "← etcd is better", "bold end etcd"),
            text(equal_x + 8, top - LINE, "kvctl is better →", "bold kvctl"),
            *parts,
            "</svg>",
        )
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("format", choices=("tables", "chart"))
    parser.add_argument("file", type=Path, help="the JSON results")
    parser.add_argument("--without-before", action="store_true", help="omit the second kvctl")
    arguments = parser.parse_args()
    try:
        results = Results(json.loads(arguments.file.read_text()))
    except (OSError, ValueError, KeyError, TypeError) as error:
        sys.exit(f"error: cannot read results from {arguments.file}: {error}")
    if arguments.without_before:
        results.versions.pop("before", None)
    print(tables(results) if arguments.format == "tables" else chart(results))


if __name__ == "__main__":
    main()
