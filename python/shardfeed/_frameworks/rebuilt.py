"""Let the user's DataLoader answer for the copy that Lightning runs in its place, with a DistributedSampler.

The two don't share one position: only the copy's sampler can say what a state holds, and a look
at a batch of the original must not move the copy.
"""

from __future__ import annotations

from typing import Any

from .wrapping import dataloader_class


def share_stats(original: Any, rebuilt: Any) -> None:
    """Count the passes of a rebuilt loader in the stats of the original."""
    if _are_ours(original, rebuilt):
        rebuilt._position().times = original._position().times


def forward_state(original: Any, rebuilt: Any) -> None:
    """Make state_dict and load_state_dict of the original act on the rebuilt loader, and hand over a loaded state."""
    if not _are_ours(original, rebuilt):
        return
    ours = dataloader_class(original)
    position = original._position()
    running = original if position.rebuilt is None else position.rebuilt  # a loader may be rebuilt many times
    if running._position().loaded is not None:
        ours.load_state_dict(rebuilt, ours.state_dict(running))
        running._position().loaded = None
    position.rebuilt = rebuilt


def _are_ours(original: Any, rebuilt: Any) -> bool:
    return dataloader_class(original) is not None and dataloader_class(rebuilt) is not None
