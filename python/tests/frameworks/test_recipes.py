"""Run the examples that use Datasets, transforms and collate functions, with the real libraries."""

import json
import os
import pickle
import runpy
import sys
from pathlib import Path

import numpy
import pytest

from shardfeed import Loader

torch = pytest.importorskip("torch")
Image = pytest.importorskip("PIL.Image")
pytest.importorskip("torchvision")
EXAMPLES = Path(__file__).parents[3] / "examples" / "python"


@pytest.fixture
def example(monkeypatch):
    """Return a function that runs an example script and returns the script's Loader."""

    def run(name, data):
        monkeypatch.setattr(sys, "argv", [name, str(data)])
        return runpy.run_path(str(EXAMPLES / name), run_name="__main__")["loader"]

    return run


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))


def write_image_folder(folder, count):
    random = numpy.random.default_rng(0)
    for i in range(count):
        path = folder / "photos" / "abc"[i % 3] / f"{i}.{'jpg' if i % 4 else 'png'}"
        path.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(random.integers(0, 256, (40 + i, 60, 3), "uint8")).convert("RGB" if i % 5 else "L").save(path)
    return folder / "photos"


@pytest.fixture
def scenes(tmp_path):
    """Return a Parquet file of images, masks and bounding boxes, in which row i contains i % 3 objects.

    Objects of class 7 are red, and objects of class 15 are green.
    """
    datasets = pytest.importorskip("datasets")
    rows = []
    for i in range(14):
        width, height = (160, 120) if i % 2 else (120, 160 + i)
        objects = [{"box": [5, 10 + i, 50, 90], "label": 7}, {"box": [60, 30, 100, 100], "label": 15}][: i % 3]
        mask = Image.new("P", (width, height))
        mask.putpalette([value for n in range(256) for value in (255 * (n == 7), 255 * (n == 15), n)])
        for item in objects:
            mask.paste(item["label"], item["box"])
        rows.append({"image": mask.convert("RGB"), "mask": mask, "width": width, "height": height, "objects": objects})
    datasets.Dataset.from_list(rows).to_parquet(tmp_path / "scenes.parquet")
    return tmp_path / "scenes.parquet"


def test_ddp_tutorial(launch, tmp_path):
    assert launch(tmp_path, "on_tutorial.py").count("epoch 2, loss 0.000") == 2


def test_timm_example_resumes_with_different_world_size(launch, tmp_path):
    write_image_folder(tmp_path, 48)
    assert "rank 2 passed" in launch(tmp_path, "on_timm.py", "timm")


def test_multi_crop_views_are_distinct_and_reproducible(example, tmp_path):
    loader = example("multi_crop.py", write_image_folder(tmp_path, 8))
    [first], [second], [again] = loader.epoch(0), loader.epoch(1), loader.epoch(0)
    for name, shape in ("large", (8, 2, 3, 224, 224)), ("small", (8, 4, 3, 96, 96)):
        assert first[name].shape == shape and torch.equal(first[name], again[name])
        views = torch.cat([first[name], second[name]]).flatten(0, 1)
        assert len({view.numpy().tobytes() for view in views}) == len(views)


def test_segmentation_masks_stay_aligned_with_images(example, scenes):
    batches = list(example("segmentation.py", scenes))
    images, masks = (torch.cat([batch[name] for batch in batches]) for name in ("image", "mask"))
    assert masks.shape == (14, 128, 128) and masks.unique().tolist() == [0, 7, 15]
    seen = 7 * (images[:, 0] > 0.5) + 15 * (images[:, 1] > 0.5)
    assert (seen != masks).float().mean((1, 2)).max() < 0.03  # edges are interpolated in images, but not in masks


def test_detection_boxes_stay_aligned_with_images(example, scenes):
    loader, rows, flipped = example("detection.py", scenes), [], set()
    for images, targets in loader:
        assert len({image.shape[2] > image.shape[1] for image in images}) == 1
        rows += loader.samples
        for row, image, target in zip(loader.samples, images, targets):
            assert target["labels"].tolist() == [7, 15][: row % 3] and target["boxes"].canvas_size == image.shape[1:]
            for channel, (left, top, right, bottom) in zip(image, target["boxes"].int().tolist()):
                assert channel[top:bottom, left:right].sum() == channel.sum() == (right - left) * (bottom - top)
                flipped.add(left not in (5, 60))
    assert sorted(rows) == list(range(14)) and flipped == {False, True}


def test_audio_example_pads_and_scales_waveforms(example, tmp_path):
    soundfile = pytest.importorskip("soundfile")
    waves, gains = [0.9 * numpy.cos(numpy.arange(4000 + 500 * i) / (i + 2)) for i in range(6)], set()
    for i, wave in enumerate(waves):
        soundfile.write(tmp_path / f"{i}.{'wav' if i % 2 else 'flac'}", numpy.stack([wave] * (1 + i % 3), 1), 8000)
    for batch in example("audio.py", tmp_path):
        assert batch["wave"].dtype == torch.float32 and batch["wave"].shape[1] == batch["length"].max()
        for row, wave, length in zip(batch.samples, batch["wave"].numpy(), batch["length"]):
            numpy.testing.assert_allclose(wave[:length], waves[row] * wave[0] / 0.9, atol=1e-3)
            assert not wave[length:].any()
            gains.add(wave[0])
    assert len(gains) == 6


def test_chat_example_learns_from_last_reply_only(tmp_path, monkeypatch):
    transformers, hub = pytest.importorskip("transformers"), pytest.importorskip("huggingface_hub")
    monkeypatch.syspath_prepend(EXAMPLES)
    import chat

    cached = hub.try_to_load_from_cache(chat.MODEL, "tokenizer.json")
    if not isinstance(cached, str):
        (pytest.fail if os.environ.get("CI") else pytest.skip)(
            f"the tokenizer of {chat.MODEL} is missing: .ci/run fetches it"
        )
    monkeypatch.setattr(chat, "MODEL", os.path.dirname(cached))
    tokenizer = transformers.AutoTokenizer.from_pretrained(chat.MODEL)
    turns = [
        [{"role": "user", "content": f"{i} × 2?"}, {"role": "assistant", "content": f"{2 * i}"}] * (1 + i % 2)
        for i in range(10)
    ]
    (tmp_path / "chats.jsonl").write_text("".join(json.dumps({"messages": messages}) + "\n" for messages in turns))
    loader = pickle.loads(pickle.dumps(chat.chats(tmp_path / "chats.jsonl")))
    for batch in loader:
        assert isinstance(batch, transformers.BatchEncoding) and batch.input_ids.shape[1] % 8 == 0
        for row, tokens, mask, labels in zip(loader.samples, batch.input_ids, batch.attention_mask, batch.labels):
            texts = [f"{turn['role']}: {turn['content']}<|endoftext|>" for turn in turns[row]]
            assert (tokenizer.decode(tokens[mask == 1]), tokenizer.decode(labels[labels >= 0])) == (
                "".join(texts),
                texts[-1],
            )

    torch.manual_seed(0)
    model = transformers.GPT2LMHeadModel(transformers.GPT2Config(n_embd=8, n_layer=1, n_head=1))
    before = model.eval()(**batch).loss
    assert len(list(chat.train(model, loader))) == 2 and model.eval()(**batch).loss < before

    [moved] = Loader(["a b"], collate_fn=lambda texts: tokenizer(texts, return_tensors="pt"), device="meta")
    assert moved.input_ids.is_meta and moved.word_ids() == [0, 1]
