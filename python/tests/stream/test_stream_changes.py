"""Tests that a changed Stream resumes with the documents that have not been delivered yet.

Every token in a document equals the document's ID.
"""

import json
import random
import warnings
from collections import Counter
from itertools import islice

import numpy as np
import pytest

from shardfeed import Dataset, Loader, Stream, consumed

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")


@pytest.fixture(scope="module")
def web(tmp_path_factory):
    """Return a folder of eight JSONL files, each small enough to fit in one shuffle window."""
    folder, draw = tmp_path_factory.mktemp("web"), random.Random(1)
    for file in range(8):
        rows = [{"id": 1 + 150 * file + i, "size": draw.randint(100, 900)} for i in range(150)]
        (folder / f"{file}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return folder


def read_document_sizes(folder):
    return {
        row["id"]: row["size"] for file in folder.iterdir() for row in map(json.loads, file.read_text().splitlines())
    }


def stream(folder, batched=False, every=10**9, length=2048, **options):
    def tokenize(row):
        return {"input_ids": np.full(row["size"], row["id"], "int32")} if row["id"] % every else None

    transform = (lambda rows: [each for each in map(tokenize, rows) if each]) if batched else tokenize
    return Stream(folder, transform, batched=batched, **options).pack(length)


def run_ranks(data, ranks, steps, states=None, skip=0, **options):
    """Read `steps` batches on every rank. Return the token count per document and each rank's final state."""
    counts, after = Counter(), []
    for rank in range(ranks):
        with Loader(data, 8 // ranks, rank=rank, world_size=ranks, as_="numpy", num_workers=0, **options) as loader:
            if states:
                loader.load_state_dict(states)
            if skip:
                loader.skip(skip)
            for batch in islice(loader, steps):
                counts.update(batch["input_ids"].ravel().tolist())
            after.append(json.loads(json.dumps(loader.state_dict())))
    del counts[0]
    return counts, after


@pytest.mark.parametrize("batched", [False, True])
@pytest.mark.parametrize("change, steps", [({"every": 100}, 16), ({"length": 512}, 64), ({"lanes": 8}, 16)])
def test_change_mid_pass_neither_repeats_nor_loses_tokens(web, batched, change, steps):
    """Changing the filter, packed length or lane count in the middle of a pass repeats and loses no tokens.

    The test checks for repeats after about 90% of the pass, and for losses after the pass ends.
    """
    sizes = read_document_sizes(web)
    before, states = run_ranks(stream(web, batched, lanes=2 if "lanes" in change else 8), 2, 17)
    changed = stream(web, batched, **change)
    after, states = run_ranks(changed, 1, steps, states, allow_changes=True)
    assert all(count <= sizes[document] for document, count in (before + after).items())
    assert consumed(states)[0]["passes"] == 0

    rest, states = run_ranks(changed, 2, steps // 2, states)
    missing = {document for document, size in sizes.items() if (before + after + rest)[document] < size}
    assert all(document % change.get("every", 10**9) == 0 for document in missing)
    counts = consumed(states)[0]
    assert counts["passes"] == 1
    # A batched transform does not report which rows it filtered out, so they are counted as left out.
    assert counts["left_out"] == (len(missing) if batched else 0)


def run_and_collect_warnings(*args, **options):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        run_ranks(*args, **options)
    return " ".join(str(each.message) for each in caught)


def test_allow_changes_resumes_from_single_rank_state(web):
    _, states = run_ranks(stream(web), 2, 3)
    longer = stream(web, length=4096)
    with pytest.raises(ValueError, match="all ranks.*allow_changes"):
        run_ranks(longer, 2, 1, run_ranks(longer, 2, 1, states, allow_changes=True)[1][0])
    assert "may be repeated or skipped" in run_and_collect_warnings(longer, 2, 1, states[0], allow_changes=True)
    assert "may be repeated" not in run_and_collect_warnings(longer, 2, 1, states, allow_changes=True)


def test_replay_from_single_rank_state_warns(web):
    _, states = run_ranks(stream(web, window=20), 2, 10)
    assert "may be repeated or skipped" in run_and_collect_warnings(stream(web, window=20), 2, 1, states[0])


@pytest.mark.parametrize("batched", [False, True])
def test_kept_images_are_delivered_once_after_change(web, batched):
    """After the packed length changes, every image is still delivered exactly once per pass.

    Each shuffle window consists of several sections, and its documents differ only in their images.
    """

    def process(row):
        return {"input_ids": np.arange(1, 41), "pixels": np.full((1, 2), row["id"], "float32")}

    stream = Stream(web, (lambda rows: list(map(process, rows))) if batched else process, batched=batched, lanes=1)
    images, state = [], None
    for length, steps in (128, 3), (160, 36):
        with Loader(stream.pack(length, keep=["pixels"]), 8, as_="numpy", num_workers=0, allow_changes=True) as loader:
            if state:
                loader.load_state_dict(state)
            images += [image for batch in islice(loader, steps) for image in batch["pixels"][:, 0].tolist()]
            state = loader.state_dict()
    assert sorted(images[:1200]) == list(range(1, 1201))


def test_a_skip_after_a_change_warns(web):
    _, states = run_ranks(stream(web), 1, 3)
    assert "skipped steps" in run_and_collect_warnings(stream(web, every=50), 1, 1, states, skip=2, allow_changes=True)
    assert "skipped steps" not in run_and_collect_warnings(stream(web), 1, 1, states, skip=2, allow_changes=True)


def test_consumed_counts_dropped_long_documents(tmp_path):
    (tmp_path / "0.jsonl").write_text("".join(json.dumps({"input_ids": [1] * size}) + "\n" for size in range(1, 41)))
    for data in Dataset(tmp_path), Stream(tmp_path):
        _, states = run_ranks(data.pack(32, too_long="drop"), 1, 1)
        assert consumed(states)[0]["too_long"] == 8
