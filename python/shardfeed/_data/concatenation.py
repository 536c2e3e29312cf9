"""Remember enough about the result of concat to extend it without opening all of its parts again."""

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from .dataset import Dataset


class Concatenation(NamedTuple):
    """What is known about a concatenation, even if the reader process has not opened it yet."""

    rows: int
    # The result of schemas_of for parts that the reader process has accepted together. It is empty unless the
    # concatenation has been extended.
    schemas: frozenset[str] = frozenset()
    # The Dataset that was added last. While it is open, the reader process stays alive for the next one.
    last_source: object = None


def schemas_of(dataset: Dataset) -> frozenset[str]:
    """Describe the parts of a Dataset, with one text for all parts that have the same columns and kind of samples."""
    if dataset._concatenation and dataset._concatenation.schemas:
        return dataset._concatenation.schemas
    table, files = dataset._table, dataset._files
    facts = table["names"], table["stored"], table["classes"], table["buckets"], files.groups, files.flatten
    return frozenset([repr(facts)])
