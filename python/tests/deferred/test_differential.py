"""Tests that random image programs have the same results, errors and warnings in a DataLoader as in plain Python.

Set SHARDFEED_CHAINS=5000 to run more programs per test, or SHARDFEED_CHAINS=120:128 to run that range of seeds.
"""

import io
import json
import os
from typing import Any

import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("torchvision")

from chain_files import Files
from chains import PADDING, Chain, add_axis, always_recording, collate_by_type, summarize, pixels, script  # noqa: F401

import shardfeed

BATCH = 4
ROWS = 16  # rows per loader; kept small, because a loader pauses deferring when it saves no time

# Templates for the final calls of a chain whose result is stacked. All rows of a loader use the same template.
ENDINGS = [
    "F.normalize(F.to_tensor({}), [0.5, 0.4, 0.3], [0.2, 0.3, 0.4])",
    "F.pil_to_tensor({})",
    "v2.ToDtype(torch.float32, scale=True)(v2.ToImage()({}))",
    "F.to_tensor({}).half() * 2 - 1",
    "v2.ToImage()({})",
    "v2.ToDtype({{tv_tensors.Image: torch.float32, 'others': None}}, scale=True)(v2.ToImage()({}))",
]


class RandomProgramDataset(torch.utils.data.Dataset):
    """A Dataset whose item k is the trace and the results of the random program with seed k."""

    def __init__(self, files, ending):
        self.files, self.ending = files, ending

    def __len__(self):
        return 1 << 30

    def __getitem__(self, seed):
        chain = Chain(seed, self.files)
        results = chain.run(self.ending)
        return json.dumps(chain.trace), results


def as_they_are(samples):
    return [trace for trace, _ in samples], [results for _, results in samples]


def collate_pixel_hashes(samples):
    """Collate samples by hashing their pixels, which forces deferred images to be computed inside collate_fn."""
    return [trace for trace, _ in samples], [
        {name: pixels(value) for name, value in results.items()} for _, results in samples
    ]


def stack_and_mutate(samples):
    """Stack the samples' tensors, then modify an input and the stack in place to expose any shared memory."""
    traces, tensors = as_they_are(samples)
    stack = torch.stack(tensors)
    tensors[0].add_(1)
    stack[1:].mul_(2)
    return traces, [{"row": row, "sample": tensor} for row, tensor in zip(stack, tensors)]


def describe_results(results, has_strides):
    """Return a [label, description] pair for each value in `results`, covering its type, layout and pixels."""
    lines = []
    for name, value in results.items() if isinstance(results, dict) else [("row", results)]:
        if not isinstance(value, str):
            shown = (
                value
                if has_strides or not torch.is_tensor(value)
                else value.clone(memory_format=torch.contiguous_format)
            )
            value = f"{type(value).__mro__} {summarize(shown)} {pixels(value)}"
        lines.append([f"# {name} in the batch", value])
    return lines


def extract_traces(batches, has_strides):
    """Return a list of [source code, outcome] pairs for each sample in `batches`."""
    return [
        json.loads(trace) + describe_results(results, has_strides)
        for batch in batches
        for trace, results in zip(*batch)
    ]


def format_mismatch(seed, want, got):
    """Format the traces `want` and `got` up to their first mismatch, or return "" if they match."""
    lines = [f"# seed {seed}"]
    for (source, expected), (_, outcome) in zip([*want, ["# the end", ""]], [*got, ["", ""]]):
        if outcome != expected:
            return "\n".join([*lines, source, f"#   plain:  {expected}", f"#   loader: {outcome}"])
        lines.append(f"{source}  # {expected[:100]}")
    return ""


def save_and_load(value: object) -> Any:
    """Copy value as a worker's queue would. Plain pickle can't load the uint16 tensor of a 16-bit image."""
    file = io.BytesIO()
    torch.save(value, file)
    file.seek(0)
    return torch.load(file, weights_only=False)


def select_seeds(case, count):
    first, _, last = os.environ.get("SHARDFEED_CHAINS", str(count)).rpartition(":")
    return range(int(first), int(last)) if first else range(case * 1_000_000, case * 1_000_000 + int(last))


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return Files(tmp_path_factory.mktemp("chains"))


@pytest.fixture(autouse=True)
def repeatable_torch():
    """Make PyTorch single-threaded, as in a DataLoader worker, and stop it from suppressing repeated warnings."""
    threads, warns_always = torch.get_num_threads(), torch.is_warn_always_enabled()
    torch.set_num_threads(1)
    torch.set_warn_always(True)
    script(PADDING)
    script(add_axis)
    yield
    torch.set_num_threads(threads)
    torch.set_warn_always(warns_always)


@pytest.mark.parametrize(
    "case, collate, workers, seeding, count",
    [
        (0, as_they_are, 0, "", 256),
        (1, as_they_are, 1, "pytorch", 64),
        (2, collate_pixel_hashes, 0, "pytorch", 64),
        (3, torch.utils.data.default_collate, 0, "", 96),
        (4, torch.utils.data.default_collate, 1, "", 64),
        (5, stack_and_mutate, 0, "", 96),
        (6, collate_by_type, 1, "", 96),
    ],
)
def test_chains(files, monkeypatch, case, collate, workers, seeding, count):
    """Random chains of image operations behave the same in shardfeed.DataLoader as in plain Python."""
    if seeding:
        monkeypatch.setenv("SHARDFEED_SEEDS", seeding)
    chosen = select_seeds(case, count)
    differences = []
    native = 0
    for start in range(0, len(chosen), ROWS):
        part = chosen[start : start + ROWS]
        ending = None if collate in (as_they_are, collate_pixel_hashes) else ENDINGS[part[0] // ROWS % len(ENDINGS)]
        dataset = RandomProgramDataset(files, ending)
        plain = [collate([dataset[seed] for seed in part[k : k + BATCH]]) for k in range(0, len(part), BATCH)]
        want = extract_traces(save_and_load(plain) if workers else plain, has_strides=not workers)
        with shardfeed.DataLoader(dataset, BATCH, sampler=part, num_workers=workers, collate_fn=collate) as loader:
            batches = list(loader)
            native += loader.stats()["native"]["samples"]
        got = extract_traces(batches, has_strides=not workers)
        assert len(got) == len(part)
        differences += filter(None, map(format_mismatch, part, want, got))
    if differences:
        pytest.fail(
            f"{len(differences)} of {len(chosen)} chains differ:\n\n" + "\n\n".join(differences[:40]), pytrace=False
        )
    if len(chosen) >= 64:  # with only a few seeds, Pillow might have to handle every file
        assert native >= len(chosen) / 2, f"Go has computed only {native} of {len(chosen)} samples"
