"""Formats results as Markdown."""

from statistics import median
from typing import Any

from .recipe import COST, NATIVE
from .shapes import GROUPS

# Maps a recipe to the closest MLPerf Storage 3.0 workload, and the samples per second that one B200 consumes in it.
MLPERF = {"train": ("RetinaNet", 505), "matrix": ("DLRM", 43.7e6)}


def format_number(value: float) -> str:
    """Format a value with three significant digits."""
    value = float(f"{value:.3g}")
    return f"{value / 1e6:,g} million" if value >= 1e6 else f"{value:,g}"


def format_spread(values: list[float], unit: str) -> str:
    low, high = format_number(min(values)), format_number(max(values))
    return f"{format_number(median(values))} {unit}" + (f" ({low} to {high})" if low != high else "")


def format_duration(seconds: float) -> str:
    factor, unit = (1e3, "ms") if seconds >= 1e-3 else (1e6, "µs") if seconds >= 1e-6 else (1e9, "ns")
    return f"{format_number(seconds * factor)} {unit}"


def format_table(head: list[str], rows: list[list[str]]) -> str:
    lines = [f"| {' | '.join(row)} |" for row in [head, *rows]]
    return "\n".join([lines[0], "|---" * len(head) + "|", *lines[1:]]) if rows else ""


def format_medians(results: list[dict[str, Any]], speedups: dict[str, float]) -> str:
    """Return a Markdown list with the median speedup of each group in GROUPS, followed by the skipped recipes."""
    lines = []
    for group, names in GROUPS.items():
        if values := [speedups[name] for name in names if name in speedups]:
            lines.append(f"- Median of `{group}`, {len(values)} of {len(names)}: {format_spread(values, '×')}.")
    if skipped := [
        f"`{result['name']}`"
        for result in results
        if result["name"] in GROUPS["shapes"] and result["name"] not in speedups
    ]:
        lines.append(f"- Skipped, and not counted: {', '.join(skipped)}.")
    return "\n".join(lines)


def format_cpu_times(results: list[dict[str, Any]]) -> list[str]:
    """Return two Markdown blocks: a table comparing PyTorch's and shardfeed's CPU times, and the group medians."""
    rows, speedups = [], {}
    for result in results:
        figures = {row["figure"]: row["systems"] for row in result["rows"]}
        if len(figures.get(COST, ())) != 2:
            continue
        ours, theirs = figures[COST]
        share = f"{figures[NATIVE][0]['median']:.0f} %" if NATIVE in figures else ""
        times = [format_duration(entry["median"]) for entry in (theirs, ours)]
        rows.append([f"`{result['name']}`: {result['title']}", *times, format_spread(theirs["ratios"], "×"), share])
        speedups[result["name"]] = median(theirs["ratios"])
    head = ["recipe", "PyTorch's CPU time a sample", "shardfeed's", "ratio (range)", "native share"]
    return [format_table(head, rows), format_medians(results, speedups)]


def markdown(results: list[dict[str, Any]]) -> str:
    speeds, others, projections, notes, versions = [], [], [], [], set()
    for result in results:
        recipe = f"`{result['name']}`"
        for row in result["rows"]:
            if row["figure"] in (COST, NATIVE):
                continue
            work, unit = ", ".join(filter(None, [f"{recipe}: {result['title']}", row["figure"]])), row["unit"]
            for entry in row["systems"]:
                name, search = entry["name"], result["searches"][entry["name"]]
                system = f"{name} ({search['setting']})" if search["setting"] else name
                ratio = format_spread(entry["ratios"], "×") if "ratios" in entry else ""
                if "cpu" in entry:
                    serial = f"{100 * entry['serial']:.1f} %"
                    speeds.append(
                        [
                            work,
                            system,
                            f"{format_number(entry['median'])} {unit}",
                            ratio,
                            format_duration(entry["cpu"]),
                            serial,
                        ]
                    )
                elif unit.endswith("/s"):
                    speeds.append([work, system, format_spread(entry["values"], unit), ratio, "", ""])
                else:
                    others.append([work, system, format_spread(entry["values"], unit), ratio])
                work = ""
                if result["name"] in MLPERF:
                    model, rate = MLPERF[result["name"]]
                    cores = rate * entry["cpu"]
                    projections.append(
                        [
                            f"{model}, {format_number(rate)} {unit}",
                            recipe,
                            name,
                            format_number(cores),
                            format_number(cores * entry["serial"]),
                        ]
                    )
        notes += [f"- {recipe} lacks {name}: {why}" for name, why in result["missing"].items()]
        for name, search in result["searches"].items():
            notes += [f"- {recipe} lacks {name} with {setting}: {why}" for setting, why in search["failed"].items()]
            if search["version"]:
                versions.add(f"{name} {search['version']}")
    parts = [
        format_table(
            ["recipe", "system", "speed", "shardfeed's speed over it", "CPU time a sample", "serial share"], speeds
        ),
        format_table(["recipe", "system", "lower is better", "over shardfeed's"], others),
        format_table(
            ["projection: one B200 in MLPerf Storage", "from", "system", "cores", "of these, in the loop's thread"],
            projections,
        ),
        f"Versions: {', '.join(sorted(versions, key=str.lower))}." if versions else "",
        "\n".join(notes),
        *format_cpu_times(results),
    ]
    return "\n\n".join(filter(None, parts))
