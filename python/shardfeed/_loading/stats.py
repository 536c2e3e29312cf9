"""Where the time of a Loader has gone."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from time import perf_counter
from typing import Any

from .._feed.calls import Calls
from .._imaging import Tally, describe


class Stats(dict[str, Any]):
    """The result of a loader's method stats: a dict that prints as a short report.

    It covers all loops over the loader so far.

    batches: How many the loops got.
    wait_share: The share of the loops' time that they waited for a batch, from 0 to 1.
    download, decode, gather, user_code: Seconds that batches spent in each stage, summed over the workers.
    bottleneck: "download", "decode", "gather" or "user code". It is "none" if wait_share is below 0.05.
    advice: A sentence that names the bottleneck and what would help.
    native: None, or if the program has code that may run natively, a dict with
        samples, python_samples: How many were made natively, at least in part, and how many in Python alone.
        transforms: The names of those that run in Go.
        reason: Names the transform, Dataset or patch that runs in Python, or is "".
        refused: The last file that Go has left to Python and why, or "".
    """

    def __str__(self) -> str:
        stages = ", ".join(f"{name.replace('_', ' ')} {self[name]:.2f} s" for name in ("download", "decode", "gather", "user_code"))
        native = f"\n{describe(self['native'])}" if self.get("native") else ""
        return f"{self['advice']}\n{self['batches']} batches: {stages}{native}"


def are_shown() -> bool:
    """Report whether the user wants statistics printed, for a program that can't ask for them."""
    return os.environ.get("SHARDFEED_STATS", "0") not in ("", "0")


def show(loader: str, after: str, stats: object) -> None:
    """Print statistics to standard error."""
    print(f"shardfeed: the {loader}, after {after}:\n{stats}", file=sys.stderr)


class Times:
    """The seconds that Python measures: wait for a batch, work in the loop's body, user code, and decoding in workers."""

    def __init__(self) -> None:
        self.batches = 0
        self.wait = self.work = self.user = self.decode = 0.0
        self.native = Tally()

    def __setstate__(self, attributes: dict[str, object]) -> None:
        vars(self).update(attributes, native=Tally())  # older pickles have none, and a copy may run with other libraries

    def call(self, function: Callable[[object], object], batch: object) -> object:
        """Call a function of the user's."""
        began = perf_counter()
        result = function(batch)
        self.user += perf_counter() - began
        return result

    def stats_of_user_code(self) -> Stats:
        """Return the statistics of a DataLoader, whose stages are native transforms and user code."""
        share = self.wait / (self.wait + self.work) if self.batches else 0.0
        waited = f"The loop waited for data {100 * share:.0f} % of its time"
        native = self.native.summary()
        decode = self.native.total.seconds if self.native.total else 0.0
        is_gathered = native is not None and native["samples"] > 0 and decode == 0  # a TensorDataset
        gather = self.user if is_gathered else 0.0
        user = max(0.0, self.user - decode - gather)
        if share < 0.05:
            bottleneck, advice = "none", ": loading is not the bottleneck"
        elif is_gathered:
            bottleneck, advice = "gather", ", mostly for gathering rows: use larger batches, or narrower types"
        elif decode > user:
            bottleneck = "decode"
            advice = ", mostly for reading and transforming images in Go: use more cores, or store smaller images on a faster disk"
        elif native is not None and native["reason"]:
            bottleneck = "user code"
            advice = f", mostly for user code: raise num_workers if cores are idle, or let more of it run natively ({native['reason']})"
        elif native is not None and native["refused"]:
            bottleneck = "user code"
            advice = ", mostly for user code, with the files that Go leaves to it: raise num_workers if cores are idle, or store plain JPEG files"
        else:
            bottleneck = "user code"
            advice = ", mostly for user code: raise num_workers if cores are idle, or store the result of the steps that aren't random"
        stages = {"download": 0.0, "decode": decode, "gather": gather, "user_code": user}
        return Stats(batches=self.batches, wait_share=share, **stages, bottleneck=bottleneck, advice=f"{waited}{advice}.", native=native)

    def stats(self, calls: Calls) -> Stats:
        """Add the times of the Go process, which also finds the bottleneck."""
        seconds = {"Wait": self.wait, "Work": self.work, "Transform": self.user, "Decode": self.decode}
        stats = calls.call({"Stats": {"Steps": self.batches, **{name: int(1e9 * s) for name, s in seconds.items()}}})
        return Stats(stats, native=self.native.summary())
