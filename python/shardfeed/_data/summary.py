"""Describe data and loaders for repr, without starting a process or reading a row."""

from collections.abc import Callable, Iterable, Sequence

from .files import Files

_MAX_ITEMS = 6


def summary(value: object, describe: Callable[[], Iterable[str]]) -> str:
    """Build a repr by joining the non-empty strings that describe returns."""
    try:
        return f"<{', '.join(filter(None, describe()))}>"
    except Exception:  # a debugger also shows objects whose constructor hasn't finished
        return object.__repr__(value)


def dataset_name(data: object) -> str:
    """Return a short name for a dataset. A custom repr is never called: it may be long, slow, or reveal secrets."""
    files = getattr(data, "__dict__", {}).get("_files")
    if not isinstance(files, Files):
        return type(data).__name__
    return files.text() if type(data).__module__.startswith("shardfeed") else f"{type(data).__name__} of {files.text()}"


def format_count(count: int, noun: str) -> str:
    """Format a count with its noun, such as "1 row" or "2,000 rows"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def format_list(items: Sequence[str]) -> str:
    """Join items with commas, abbreviating a long list with "... N more"."""
    if len(items) <= _MAX_ITEMS:
        return ", ".join(items)
    return ", ".join([*items[: _MAX_ITEMS - 1], f"... {len(items) - _MAX_ITEMS + 1} more"])
