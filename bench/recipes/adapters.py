"""Adapters for third-party loaders, shared by the recipes and bench/peers.

Each order parameter is an iterable that yields the row numbers of one batch at a time.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from .recipe import CORES


def torch_batches(
    order: Iterable[Any], read: Callable[[Any], Any], workers: int, batched: bool, collate: Any = None, **options: Any
) -> Iterator[Any]:
    """Yield batches from a PyTorch DataLoader whose Dataset calls read.

    read receives one row number, or the row numbers of a whole batch if batched is true.
    """
    from torch.utils.data import DataLoader, Dataset

    data = type("Rows", (Dataset,), {"__getitems__" if batched else "__getitem__": staticmethod(read)})()
    yield from DataLoader(
        data,
        batch_sampler=order,
        collate_fn=(lambda batch: batch) if batched else collate,
        num_workers=workers,
        multiprocessing_context="fork" if workers else None,  # the Dataset cannot be pickled
        **options,
    )


def grain_elements(keys: Any, read: Callable[[Any], Any], threads: int) -> Any:
    """Return a Grain IterDataset that yields read(key) for each key, and repeats indefinitely."""
    import grain

    source = type("Source", (), {"__len__": lambda _: len(keys), "__getitem__": lambda _, i: read(keys[i])})()
    return grain.MapDataset.source(source).repeat().to_iter_dataset(grain.ReadOptions(threads, 2 * threads))


def spdl_batches(
    order: Iterable[Any], read: Callable[[Any], Any], threads: int, executor: Any = None, **options: str
) -> Iterator[Any]:
    from spdl.pipeline import PipelineBuilder

    builder = PipelineBuilder().add_source(order).pipe(read, concurrency=threads, executor=executor, **options)
    pipeline = builder.add_sink(2).build(num_threads=threads)
    with pipeline.auto_stop():
        yield from pipeline.get_iterator(timeout=60)


def spdl_decoder(crop: str, width: int, height: int) -> Callable[[Iterable[bytes]], Any]:
    """Return a function that decodes, crops and resizes JPEG files into a single array.

    crop contains the arguments for FFmpeg's crop filter.
    """
    import spdl.io

    steps = f"crop={crop},scale={width}:{height}:flags=bilinear,format=pix_fmts=rgb24"
    kind = spdl.io.demux_config(format="jpeg_pipe")  # detecting the format takes longer than decoding
    single = spdl.io.decode_config(decoder_options={"threads": "1"})

    def decode(files: Iterable[bytes]) -> Any:
        packets = (spdl.io.demux_image(file, demux_config=kind) for file in files)
        frames = [spdl.io.decode_packets(one, filter_desc=steps, decode_config=single) for one in packets]
        return spdl.io.to_numpy(spdl.io.convert_frames(frames))

    return decode


def dali_batches(size: int, outputs: Callable[[Any], Iterable[Any]], conditionals: bool = False) -> Iterator[Any]:
    """Yield the batches of a DALI pipeline on the CPU.

    outputs defines the pipeline using DALI's fn module. RandAugment requires conditionals.
    """
    from nvidia.dali import fn, pipeline_def

    def graph() -> Any:
        return tuple(outputs(fn))

    pipeline = pipeline_def(
        graph, batch_size=size, num_threads=CORES, device_id=None, seed=1, enable_conditionals=conditionals
    )()
    while True:
        yield pipeline.run()
