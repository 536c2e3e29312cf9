"""The program behind `shardfeed bench --recipes`, which documents and passes the arguments."""

import argparse
import importlib
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from . import (
    annotated,
    contest,
    clicks,
    drop_in,
    gpu,
    images,
    operations,
    pace,
    packed_images,
    parquet,
    preparing,
    remote,
    remote_streams,
    report,
    restarts,
    shapes,
    starts,
    store,
    stored,
    streams,
    tables,
    tokens,
    unchanged,
    user_code,
    waits,
)
from .meter import commit, hardware
from .recipe import Job

MODULES = (
    *(shapes, starts, unchanged, images, remote, tokens, streams, remote_streams, packed_images),
    *(tables, clicks, parquet, user_code, annotated, restarts, drop_in, stored, preparing, waits, pace),
    *(operations, gpu),
)
RECIPES = {recipe.name: recipe for module in MODULES for recipe in module.RECIPES}
GROUPS = {
    **shapes.GROUPS,
    "waits": [recipe.name for recipe in waits.RECIPES + pace.RECIPES],
    "operations": [recipe.name for recipe in operations.RECIPES],
    "gpu": [recipe.name for recipe in gpu.RECIPES],
    "pace": [recipe.name for recipe in pace.RECIPES],
}
INCOMPLETE = 3  # the exit status if shardfeed itself produced no result for a recipe
OFFLINE = {
    "AWS_EC2_METADATA_DISABLED": "true",
    "ENABLE_PYGRAIN_PROMETHEUS_TELEMETRY": "false",
    "HF_HUB_DISABLE_TELEMETRY": "1",
    "HF_HUB_OFFLINE": "1",
    "LITDATA_DISABLE_VERSION_CHECK": "1",
    "NO_ALBUMENTATIONS_UPDATE": "1",
}


def load(file: Path) -> dict[str, Any]:
    try:
        results = json.loads(file.read_text())["recipes"]
        report.markdown(results)  # validates the results: formatting fails if a field is missing
        return {result["name"]: result for result in results}
    except (OSError, ValueError, KeyError, TypeError) as error:
        sys.exit(f"Cannot read recipe results from {file}: {error!r}")


def sort_results(results: dict[str, Any]) -> list[Any]:
    return [results[name] for name in {**RECIPES, **results} if name in results]


def save(file: Path, results: dict[str, Any]) -> None:
    draft = file.with_name(f"{file.name}.{os.getpid()}")
    draft.write_text(json.dumps({"hardware": hardware(), "recipes": sort_results(results)}, indent=1) + "\n")
    draft.replace(file)


def run(args: argparse.Namespace) -> None:
    results = load(args.results) if args.results.exists() else {}
    args.root.mkdir(parents=True, exist_ok=True)
    save(args.results, results)  # fail early if the results file is not writable
    (args.root / "log.txt").write_text("")
    os.environ.update(OFFLINE)
    measured_commit = commit()
    for module in "torch", "torchvision.transforms.v2":  # import once, so that forked processes inherit them
        importlib.import_module(module)
    for name in args.names or RECIPES:
        contest.log_progress(f"{name}: {RECIPES[name].title}")
        job, began = Job(args.root, Path(tempfile.mkdtemp(dir=args.root)), args.seconds, args.tiny), time.monotonic()
        try:
            results[name] = contest.measure(RECIPES[name], job, args.rounds, results.get(name, {}))
        finally:
            shutil.rmtree(job.scratch)
        results[name]["commit"] = measured_commit
        save(args.results, results)
        for system, why in results[name]["missing"].items():
            contest.log_progress(f"  left out: {system}: {why}; see {args.root / 'log.txt'}")
        contest.log_progress(f"  saved in {args.results} after {time.monotonic() - began:.0f} s")
    if any("shardfeed" in results[name]["missing"] for name in args.names or RECIPES):
        sys.exit(INCOMPLETE)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["run", "print", "list", "clean"])
    parser.add_argument("names", nargs="*")
    for option, kind in ("--root", Path), ("--results", Path), ("--rounds", int), ("--seconds", float):
        parser.add_argument(option, type=kind, required=True)
    parser.add_argument("--tiny", action="store_true")
    args = parser.parse_args()
    args.names = [name for given in args.names for name in GROUPS.get(given, [given])]
    for name in set(args.names) - set(RECIPES):
        sys.exit(f"Unknown recipe {name!r}. Choose from: {', '.join([*GROUPS, *RECIPES])}")
    if args.action == "list":
        for recipe in RECIPES.values():
            print(f"{recipe.name:21} {recipe.title} ({', '.join(system.name for system in recipe.systems)})")
    elif args.action == "clean":
        print(f"{store.clean(args.root) // 10**6} MB removed from {args.root}")
    elif args.action == "print":
        print(report.markdown(sort_results(load(args.results))))
    else:
        run(args)


def exit_on_signal(number: int, frame: object) -> None:
    # Ignore further signals, which would interrupt the cleanup and leave processes suspended.
    for other in signal.SIGINT, signal.SIGTERM:
        signal.signal(other, signal.SIG_IGN)
    sys.exit(128 + number)


if __name__ == "__main__":
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, exit_on_signal)
    try:
        main()
    except OSError as error:
        sys.exit(str(error))
