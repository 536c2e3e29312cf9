"""Runs a recipe: finds each system's best setting, measures the systems in turn, and compares their results."""

import importlib
import importlib.metadata
import re
import sys
from contextlib import ExitStack
from math import inf
from statistics import median
from typing import Any

from .recipe import CORES, Job, Recipe, Setting, System, Turn
from .runner import Failure, Runner


def log_progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def describe(setting: Setting) -> str:
    return ", ".join(f"{key}={value}" for key, value in setting.items())


def cost(turn: Turn) -> float:
    """Return the score used to rank settings, where lower is better.

    The score is the time per sample, summed over the turn's throughput figures. If there are none, it is the value
    of the first figure.
    """
    return (
        sum(1 / figure.value for figure in turn.values() if figure.unit.endswith("/s"))
        or next(iter(turn.values())).value
    )


def take_turn(recipe: Recipe, runner: Runner) -> Turn:
    turn = runner.turn()
    if recipe.cold:
        runner.close()
    return turn


def parse_version(version: str) -> list[int]:
    """Return the major and minor numbers of a version string."""
    return [int(number) for number in re.findall(r"\d+", version)[:2]]


def find_missing_modules(needs: tuple[str, ...]) -> dict[str, str]:
    """Import the required modules, and return an error message for each one that is missing or too old."""
    reasons = {}
    for requirement in needs:
        name, _, min_version = requirement.partition(">=")
        try:
            module = importlib.import_module(name)
        except ImportError as error:
            reasons[requirement] = f"not installed; run bench/peers/setup ({error})"
            continue
        if min_version and parse_version(module.__version__) < parse_version(min_version):
            reasons[requirement] = f"version {module.__version__} is too old; run bench/peers/setup"
    return reasons


def select_best_setting(
    recipe: Recipe, system: System, job: Job, earlier: dict[str, Any], stack: ExitStack
) -> tuple[Runner, dict[str, Any]]:
    """Try each of the system's settings, and return a Runner for the best one along with the search results.

    earlier is the result of a previous search. It is reused if the package version, the core count and the
    candidate settings are unchanged.
    """
    try:
        version = "" if system.package == "shardfeed" else importlib.metadata.version(system.package)
        if system.module:
            importlib.import_module(system.module)
    except (ImportError, OSError) as error:
        raise Failure(f"not installed; run bench/peers/setup ({error})") from error
    runners = {describe(setting): Runner(system.run, job, setting, recipe.spawn) for setting in system.settings}
    for runner in runners.values():
        stack.callback(runner.close)
    earlier_setup = (earlier.get("version"), earlier.get("cores"), set(earlier.get("costs", ())))
    if earlier_setup == (version, CORES, set(runners)):
        return runners[earlier["setting"]], earlier
    costs: dict[str, float] = {}
    failed: dict[str, str] = {}
    best = next(iter(runners))
    if len(runners) > 1:
        for name in list(runners) * recipe.trials:
            if name in failed:
                continue
            try:
                costs[name] = min(cost(take_turn(recipe, runners[name])), costs.get(name, inf))
            except Failure as failure:
                costs.pop(name, None)
                failed[name] = str(failure)
        if not costs:
            raise Failure(failed[best])
        best = min(costs, key=costs.__getitem__)
        for name in runners.keys() - {best}:
            runners[name].close()
    return runners[best], {"version": version, "cores": CORES, "setting": best, "costs": costs, "failed": failed}


def compare_systems(turns: dict[str, list[Turn]]) -> list[dict[str, Any]]:
    """Return one report row per figure, containing each system's values and their median.

    Ratios compare shardfeed with another system in the same round. A ratio above 1 means that shardfeed did
    better.
    """
    rows: dict[str, dict[str, Any]] = {}
    for system, system_turns in turns.items():
        for name, first in system_turns[0].items():
            figures = [turn[name] for turn in system_turns]
            values = [figure.value for figure in figures]
            entry: dict[str, Any] = {"name": system, "median": median(values), "values": values}
            if first.cpu is not None:
                entry.update({key: median(getattr(figure, key) for figure in figures) for key in ("cpu", "serial")})
            base = [turn[name].value for turn in turns.get("shardfeed", ()) if name in turn]
            has_baseline = system != "shardfeed" and bool(base)
            is_ratio_meaningful = all(base + values) and first.unit != "%"
            if has_baseline and is_ratio_meaningful:
                entry["ratios"] = [a / b if first.unit.endswith("/s") else b / a for a, b in zip(base, values)]
            rows.setdefault(name, {"figure": name, "unit": first.unit, "systems": []})["systems"].append(entry)
    return list(rows.values())


def measure(recipe: Recipe, job: Job, rounds: int, earlier: dict[str, Any]) -> dict[str, Any]:
    """Run a recipe and return its result. earlier is the result of the previous run, or an empty dict."""
    runners, searches = {}, {}
    missing = find_missing_modules(recipe.needs) or recipe.find_missing_hardware()
    if missing:
        return {"name": recipe.name, "title": recipe.title, "rows": [], "searches": {}, "missing": missing}
    with ExitStack() as stack:
        systems = recipe.systems
        try:
            recipe.data(job)
            stack.enter_context(recipe.context(job))
        except ImportError as error:
            systems, missing = [], {error.name or "a package": f"not installed; run bench/peers/setup ({error})"}
        except Failure as failure:
            systems, missing = [], {system.name: str(failure) for system in systems}
        for system in systems:
            try:
                known = earlier.get("searches", {}).get(system.name, {})
                runners[system.name], searches[system.name] = select_best_setting(recipe, system, job, known, stack)
            except Failure as failure:
                missing[system.name] = str(failure)
        turns: dict[str, list[Turn]] = {name: [] for name in runners}
        for number in range(rounds):
            log_progress(f"  round {number + 1} of {rounds}")
            for name in list(turns)[:: -1 if number % 2 else 1]:
                try:
                    turns[name].append(take_turn(recipe, runners[name]))
                except Failure as failure:
                    missing[name] = str(failure)
                    del turns[name]
    return {
        "name": recipe.name,
        "title": recipe.title,
        "rows": compare_systems(turns),
        "searches": searches,
        "missing": missing,
    }
