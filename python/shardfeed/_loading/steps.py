"""Complete the steps that a Loader's sampler yields, before and after their rows are read.

A step describes one batch. It has the row numbers (`samples`), a position for each row, from which the row's random
seed is derived, and in a mixture each row's source. A bucket is a group of rows of similar length, which is sampled as
a unit.

`reader` manages the Go process that reads the files. reader.request has the Loader's options, and reader.table
describes the data. The option "OwnSampler" is true if the user has passed a custom sampler.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from .._batches.step import Step, row_numbers, slots
from .._running.ranks import Place

if TYPE_CHECKING:
    from .reader import Reader


def validate_steps(reader: Reader, steps: Iterator[Step]) -> Iterator[Step]:
    """Wrap `steps` to validate each batch's row indices, if they come from a custom sampler and refer to data files."""
    if reader.source.files and reader.request["OwnSampler"]:
        return (step._replace(samples=row_numbers(step.samples, reader.table["rows"])) for step in steps)
    return steps


def resolve_steps(reader: Reader, steps: Iterator[Step]) -> Iterator[Step]:
    """Yield `steps` with a custom sampler's indices validated and converted to row numbers.

    With length bucketing, each index is expanded to the rows in that bucket. For a mixture of datasets, each row's
    source is looked up too.
    """
    for step in validate_steps(reader, steps):
        if reader.request["OwnSampler"] and (reader.table["sources"] or reader.table["buckets"]):
            samples, sources = reader.calls().resolve(step.samples)
            positions = step.positions
            if reader.table["buckets"]:
                positions = positions_by_sample(reader, step.number, samples)
            step = step._replace(samples=samples, positions=positions, sources=sources)
        yield step


def with_replacements(reader: Reader, step: Step, samples: list[Any]) -> Step:
    """Return a copy of `step` whose row indices are `samples`, which includes the substitutes for unreadable rows.

    For a mixture of datasets, also update each row's source.
    """
    # Look up the sources again. With buckets that is impossible, since resolve would take the rows for bucket numbers.
    if step.sources is not None and not reader.table["buckets"]:
        sources = reader.calls().resolve(samples)[1] if samples else []  # resolve returns (rows, sources)
        step = step._replace(sources=sources)
    return step._replace(samples=samples)


def positions_by_sample(reader: Reader, step_number: int, samples: list[int]) -> list[int]:
    """Return seeding positions for the rows of buckets or Streams, computed so as not to depend on the rank.

    With 1000 samples in the data, sample 7 in step 3 gets position 3007.
    """
    sample_limit = reader.table["samples"]  # all sample numbers are below this; table["rows"] may differ from it
    return [step_number * sample_limit + sample for sample in samples]


def positions_in_epoch(reader: Reader, step: Step, place: Place) -> range:
    """Return each sample's position in the epoch, which seeds it. The range may be longer than the batch.

    For example, with 2 ranks and batch_size=4, step 1 covers positions 8 to 15. Rank 1 normally gets 9, 11, 13 and
    15. If the sampling order gives each rank a contiguous part ("slots"), it gets 12 to 15.
    """
    rank, world, _ = place
    batch_size = reader.request["BatchSize"]
    global_size = batch_size * world * reader.accumulation()
    # With gradient accumulation, several consecutive steps are the micro-batches of one global batch.
    global_batch, micro_batch = divmod(step.number, reader.accumulation())
    global_start = global_batch * global_size

    # Find this rank's share of the global batch, as offsets from global_start. In the example, rank 1 has 1, 3, 5, 7.
    actual_size = min(global_size, reader.table_of(step.epoch)["rows"] - global_start)  # the last may be smaller
    share = slots(actual_size, rank, world) if reader.table["slots"] else range(rank, actual_size, world)
    upper_bound = global_start + global_size + 1  # need not be exact: the batch uses one position for each sample
    positions_of_rank = range(global_start + share.start, upper_bound, share.step)

    # Skip the positions that this rank's earlier micro-batches have used.
    used_earlier = micro_batch * batch_size
    is_unpadded = step.padded == 0  # padding repeats rows, which would distort len(step.samples)
    if micro_batch > 0 and is_unpadded:
        # The earlier micro-batches may be short at the end of an epoch. All ranks need the same number of them, so Go
        # fills each as far as it can while leaving one row for each later one. With batch_size=4 and two micro-batches,
        # a share of 5 rows is divided into 4 and 1, and a share of 4 rows into 3 and 1.
        rows_in_other_micro_batches = len(share) - len(step.samples)
        used_earlier = min(used_earlier, rows_in_other_micro_batches)
    return positions_of_rank[used_earlier:]
