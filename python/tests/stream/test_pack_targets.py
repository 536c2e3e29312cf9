"""A packed Stream teaches what the documents of its Python transform would teach alone, or raises when it opens."""

import json
from functools import partial

import numpy as np
import pytest

from shardfeed import Dataset, Loader, Stream, write

pytestmark = pytest.mark.filterwarnings("ignore:.*the documents are padded")


def add_columns(columns, row):
    return {"input_ids": [0, row["id"], 2, 3, row["id"] + 1, 5], **columns}


def packed(tmp_path, columns, **options):
    path = tmp_path / "ids.jsonl"
    path.write_text("".join(json.dumps({"id": 10 * number}) + "\n" for number in range(1, 101)))
    return Loader(Stream(path, partial(add_columns, columns), length=60).pack(6, **options), 4, as_="numpy")


@pytest.mark.parametrize("as_type", [list, np.array])
@pytest.mark.parametrize(
    "columns, positions",
    [
        ({"attention_mask": [False, True, True, True, True, False]}, [0, 1, 2, 3, 0, 1]),
        ({"attention_mask": [1, 1, 1, 1, 1]}, [0, 1, 2, 3, 4, 5]),
        ({"position_ids": [0, 1, 0, 1, 2, 0]}, [0, 1, 0, 1, 2, 0]),
        ({"seq_lengths": [4, 2]}, [0, 1, 2, 3, 0, 1]),
    ],
)
def test_markers_of_a_transform_apply_to_every_row(tmp_path, columns, positions, as_type):
    batches = list(packed(tmp_path, {name: as_type(values) for name, values in columns.items()}))
    assert [row for batch in batches for row in batch["position_ids"].tolist()] == [positions] * 60
    assert not {"attention_mask", "seq_lengths"} & set(batches[0])


@pytest.mark.parametrize(
    "columns, cause",
    [
        ({"labels": 1}, 'cannot pack column "labels"'),
        ({"labels": [None, 1, 2, 3, 4, 5]}, 'cannot pack column "labels"'),
        ({"labels": [7, 8]}, 'cannot pack column "labels"'),
        ({"completion_mask": [0, 0, 0, 1, 1, 1]}, 'set loss_mask to "completion_mask"'),
        ({"pixel_values": np.ones((1, 3, 2, 2))}, 'would omit column "pixel_values"'),
    ],
)
def test_ignored_column_of_a_transform_raises_at_once(tmp_path, columns, cause):
    with pytest.raises(ValueError, match=f"^pipeline: .*{cause}.*remove the column from the result of the transform"):
        next(iter(packed(tmp_path, columns)))


def test_image_of_a_transform_raises_unless_its_pixels_are_kept(tmp_path):
    image = pytest.importorskip("PIL.Image").new("RGB", (2, 2))
    with pytest.raises(ValueError, match='would omit the images in column "image"'):
        next(iter(packed(tmp_path, {"image": image})))
    batch = next(iter(packed(tmp_path, {"image": image, "pixel_values": np.ones((1, 3))}, keep=["pixel_values"])))
    assert batch["pixel_values"].shape == (4, 3)


def test_written_lists_of_no_images_are_accepted(tmp_path):
    write(tmp_path / "chats", [{"input_ids": [1, 2], "images": []}, {"input_ids": [3], "images": []}])
    (batch,) = Loader(Dataset(tmp_path / "chats").pack(3), 1, as_="numpy")
    assert batch["input_ids"].tolist() == [[1, 2, 3]]


@pytest.mark.parametrize("mask, was_wrong", [([1, 1, 1, 1, 1, 1], False), ([0, 1, 1, 1, 1, 1], True)])
def test_released_state_stops_if_the_transform_pads(tmp_path, mask, was_wrong):
    loader = packed(tmp_path, {"attention_mask": mask})
    batches = iter(loader)
    next(batches)
    state = loader.state_dict()
    state["order"] = state["order"].rpartition(") over ")[2]  # v0.12.0 saved no fingerprint
    expected = next(batches)["labels"].tolist()

    def resume(**options):
        stream = Stream(tmp_path / "ids.jsonl", partial(add_columns, {"attention_mask": mask}), length=60)
        resumed = Loader(stream.pack(6), 4, as_="numpy", **options)
        resumed.load_state_dict(state)
        return next(iter(resumed))["labels"].tolist()

    if not was_wrong:
        assert resume() == expected
        return
    with pytest.raises(ValueError, match=r"v0\.12\.0.*leaves out padding.*allow_changes"):
        resume()
    with pytest.warns(UserWarning, match="continues on the corrected dataset"):
        assert resume(allow_changes=True) == expected
