"""Report how much data a run has consumed, based on its saved states. Go's pipeline.Consumed does the counting."""

import json
import subprocess
from collections.abc import Mapping, Sequence
from typing import Any

from . import _command
from ._base.forks import starting_child
from ._loading.states import BOOKMARKS, state_for_rank, parse_sampler_info
from ._options.checks import integer

# Maps each numeric field of Go's sampler.Cursor to its key in a saved state.
_CURSOR_FIELDS = {"global": "global_batch", "step": "batch", "epoch": "epoch", "seed": "seed"}


def consumed(states: Mapping[str, Any] | Sequence[Mapping[str, Any]]) -> dict[str | int, dict[str, int | None]]:
    """Return how much of each source a run has consumed since it began, without opening the data.

    Args:
        states: The result of AllRanks.state_dict, or a list of the Loader.state_dict results that all ranks saved after
            the same step. A single Loader state is enough if there is only one rank, or if no Stream is used.

    Returns:
        A dict with one entry per source. The key is the source's name or, for an unnamed source, its index in the
        current mixture. Removed sources are numbered after the current ones. Each value is a dict of counts:

        - "rows": The number of rows delivered. For a packed source, these are packed rows.
        - "passes": The number of complete passes made by the source's slowest lane.
        - "tokens", "padding": The token counts of a packed Stream.
        - "left_out": The number of documents that were wholly or partly skipped because the Stream was changed.
          It is present only after a change, and only if the states record it.
        - "too_long": The number of documents that pack dropped, if any. For a Stream, it counts those seen so far.
          For a Dataset that is not mixed with Streams, it covers the whole Dataset.

        A count is None if it cannot be determined from the states.

    With a Stream, skipped batches are not counted. Other states store only a position, so all rows before that
    position are counted, including rows that were skipped or dropped.
    """
    answer = _count_in_go(_to_cursor(state_for_rank(states, 0, "consumed")))
    if answer["Error"]:
        raise ValueError(answer["Error"])
    return {source["Name"] or number: _convert_counts(source) for number, source in enumerate(answer["Sources"])}


def _to_cursor(state: Mapping[str, Any]) -> dict[str, object]:
    """Convert a saved state to the JSON form of Go's sampler.Cursor."""
    if "position" in state:
        raise ValueError(
            "consumed() does not support states saved by a DataLoader, which do not record row counts. "
            "Use a shardfeed.Loader, or count the rows in your training loop."
        )
    if parse_sampler_info(state.get("order")) is not None:
        raise ValueError(
            "consumed() does not support states saved by a Loader with a custom sampler. "
            "Count the rows in your training loop instead."
        )
    for name in *_CURSOR_FIELDS.values(), "order", "tail":
        if name not in state:
            raise ValueError(
                f"The saved state is missing the key {name!r}. Pass the complete result of Loader.state_dict()."
            )
    numbers = {field: integer(f"state[{name!r}]", state[name], 0, 2**64 - 1) for field, name in _CURSOR_FIELDS.items()}
    return {**numbers, "order": state["order"], "tail": state["tail"], BOOKMARKS: state.get(BOOKMARKS, "")}


def _count_in_go(cursor: Mapping[str, object]) -> Any:
    """Run `shardfeed consumed` on a cursor, and return its parsed output."""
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


def _convert_counts(source: dict[str, Any]) -> dict[str, int | None]:
    """Convert Go's counts for one source to the public form. Go reports an unknown count as a negative number."""
    counts = {"rows": source["Rows"], "passes": source["Passes"]}
    if source["Packed"]:
        counts.update(tokens=source["Tokens"], padding=source["Padding"])
    if source["Changed"] and source["LeftOut"] >= 0:
        counts["left_out"] = source["LeftOut"]
    if source["TooLong"]:
        counts["too_long"] = source["TooLong"]
    return {name: count if count >= 0 else None for name, count in counts.items()}
