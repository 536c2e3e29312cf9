"""Tell from the states of a run what it has delivered. Go counts: see pipeline.Consumed."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Mapping, Sequence
from typing import Any

from . import _command
from ._base.forks import starting_child
from ._loading.states import BOOKMARKS, joined, parse_note
from ._options.checks import integer

_NUMBERS = {"global": "global_batch", "step": "batch", "epoch": "epoch", "seed": "seed"}  # a state's names, by Go's


def consumed(states: Mapping[str, Any] | Sequence[Mapping[str, Any]]) -> dict[str | int, dict[str, int | None]]:
    """Return what a run has delivered of each source since it began, without opening any data.

    Args:
        states: The state of AllRanks, or the results of Loader.state_dict that all ranks have saved after one
            step. One of those is enough if there is one rank, or no Stream.

    Returns:
        A dict by the name of the source, or its number in the present mixture if it has none. Sources that were removed
        get the next numbers. Each has "rows", which are packed ones if the source is packed, and "passes", which its
        slowest lane has finished. A packed Stream also has "tokens" and "padding". A number is None if
        the states can't tell it. A Stream that has changed has "left_out", the documents that its changes have
        left out, whole or in part, if the states tell them. If pack has dropped documents, "too_long" counts
        those that a Stream has met so far, or all of a Dataset that isn't mixed with Streams.

    With a Stream, skipped batches don't count. Other states have only a position, so all rows before
    that count, also those that were skipped or dropped.
    """
    answer = _ask(_cursor(joined(states, 0, "consumed")))
    if answer["Error"]:
        raise ValueError(answer["Error"])
    return {source["Name"] or number: _counts(source) for number, source in enumerate(answer["Sources"])}


def _cursor(state: Mapping[str, Any]) -> dict[str, object]:
    """Return a state as a sampler.Cursor."""
    if "position" in state:
        raise ValueError(
            "consumed() does not support states saved by a DataLoader, which do not record row counts. "
            "Use a shardfeed.Loader, or count the rows in your training loop."
        )
    if parse_note(state.get("order")) is not None:
        raise ValueError(
            "consumed() does not support states saved by a Loader with a custom sampler. "
            "Count the rows in your training loop instead."
        )
    for name in *_NUMBERS.values(), "order", "tail":
        if name not in state:
            raise ValueError(
                f"The saved state is missing the key {name!r}. Pass the complete result of Loader.state_dict()."
            )
    numbers = {field: integer(f"state[{name!r}]", state[name], 0, 2**64 - 1) for field, name in _NUMBERS.items()}
    return {**numbers, "order": state["order"], "tail": state["tail"], BOOKMARKS: state.get(BOOKMARKS, "")}


def _ask(cursor: Mapping[str, object]) -> Any:
    command = [_command.path(), "consumed"]
    with starting_child:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    with process:
        answer, _ = process.communicate(json.dumps(cursor).encode())
    if process.returncode:
        raise RuntimeError(
            f"The `shardfeed consumed` subprocess exited with status {process.returncode}. See its error output above."
        )
    return json.loads(answer)


def _counts(source: dict[str, Any]) -> dict[str, int | None]:
    counts = {"rows": source["Rows"], "passes": source["Passes"]}
    if source["Packed"]:
        counts.update(tokens=source["Tokens"], padding=source["Padding"])
    if source["Changed"] and source["LeftOut"] >= 0:
        counts["left_out"] = source["LeftOut"]
    if source["TooLong"]:
        counts["too_long"] = source["TooLong"]
    return {name: count if count >= 0 else None for name, count in counts.items()}
