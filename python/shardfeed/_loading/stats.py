"""Where the time of a Loader has gone."""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter
from typing import Any

from .._feed.calls import Calls


class Stats(dict[str, Any]):
    """The result of a loader's method stats: a dict that prints as a short report.

    batches: How many the loops got.
    wait_share: The share of the loops' time that they waited for a batch, from 0 to 1.
    download, decode, gather, user_code: Seconds that batches spent in each stage, summed over the workers.
    bottleneck: "download", "decode", "gather", "user code" or "none".
    advice: A sentence that names the bottleneck and what would help.
    """

    def __str__(self) -> str:
        stages = ", ".join(f"{name.replace('_', ' ')} {self[name]:.2f} s" for name in ("download", "decode", "gather", "user_code"))
        return f"{self['advice']}\n{self['batches']} batches: {stages}"


class Times:
    """The seconds that Python measures."""

    def __init__(self) -> None:
        self.batches = 0
        self.wait = self.work = self.user = self.decode = 0.0

    def call(self, function: Callable[[Any], Any], batch: Any) -> Any:
        """Call a function of the user's."""
        began = perf_counter()
        result = function(batch)
        self.user += perf_counter() - began
        return result

    def stats_of_user_code(self) -> Stats:
        """Return the statistics of a DataLoader, which has no Go process and no other stage."""
        share = self.wait / (self.wait + self.work) if self.batches else 0.0
        waited = f"The loop waited for data {100 * share:.0f} % of its time"
        bottleneck, advice = "none", f"{waited}: loading is not the bottleneck."
        if share >= 0.05:
            bottleneck = "user code"
            advice = f"{waited}, mostly for user code: raise num_workers if cores are idle, or store the result of the steps that aren't random."
        stages = {"download": 0.0, "decode": 0.0, "gather": 0.0, "user_code": self.user}
        return Stats(batches=self.batches, wait_share=share, **stages, bottleneck=bottleneck, advice=advice)

    def stats(self, calls: Calls) -> Stats:
        """Add the times of the Go process, which also finds the bottleneck."""
        seconds = {"Wait": self.wait, "Work": self.work, "Transform": self.user, "Decode": self.decode}
        return Stats(calls.call({"Stats": {"Steps": self.batches, **{name: int(1e9 * s) for name, s in seconds.items()}}}))
