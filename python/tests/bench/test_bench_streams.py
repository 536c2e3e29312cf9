"""Tests of the raw text streaming benchmarks. They need no competing loaders."""

import itertools
import os
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

pytest.importorskip("psutil")
pytest.importorskip("pyarrow")
sys.path.append(str(Path(__file__).parents[3] / "bench"))

from recipes import contest, packed_images, remote_streams, streams, texts, tokens
from recipes.recipe import Job

FREE = texts.TrivialTokenizer()


@pytest.fixture(scope="module")
def job(tmp_path_factory):
    root = tmp_path_factory.mktemp("recipes")
    return Job(root, root, 0, True)


@pytest.fixture(scope="module")
def rows(job):
    return [row for file in texts.files(job)[:2] for row in texts.read(file).to_pylist()]


def filter_and_reverse_texts(rows):
    return [row["text"] for row in reversed(rows) if row["score"] >= texts.MIN_SCORE]


def pack_batch(documents, encode=FREE.encode):
    return tokens.build_batch(*(array[: tokens.BATCH] for array in streams.concatenate(encode, documents).values()))


def test_benchmark_rejects_incorrectly_processed_text(rows, monkeypatch):
    packing = texts.check(FREE, [pack_batch(filter_and_reverse_texts(rows))])
    assert packing.tokens == tokens.BATCH * tokens.LENGTH
    assert 0.02 < packing.split < 0.1
    for why, documents in {
        "not filtered": [row["text"] for row in reversed(rows)],
        "not shuffled": filter_and_reverse_texts(rows)[::-1],
        "duplicated": filter_and_reverse_texts(rows)[:50] * 4,
        "corrupt": [text.replace(" the ", " eht ") for text in filter_and_reverse_texts(rows)],
    }.items():
        with pytest.raises(ValueError, match=why):
            texts.check(FREE, [pack_batch(documents)])
    monkeypatch.setattr(texts, "MANY", tokens.BATCH)
    short = [streams.concatenate(FREE.encode, [text]) for text in filter_and_reverse_texts(rows)[: tokens.BATCH]]
    monkeypatch.setattr(texts, "check_layout", lambda batch: batch["input_ids"])
    with pytest.raises(ValueError, match="long documents are dropped"):
        texts.check(FREE, short)


def test_benchmark_rejects_loader_that_drops_tokens(job, monkeypatch, tmp_path):
    def load_and_drop_tokens(job, tokenize):
        for files in itertools.cycle(np.split(np.array(texts.files(job)), 16)):
            yield pack_batch(
                [text for file in files for text in filter_and_reverse_texts(texts.read(file).to_pylist())], tokenize
            )

    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path))
    monkeypatch.setattr(streams, "MOST_AHEAD", 100_000)
    with pytest.raises(ValueError, match="the tokenizer produced"):
        next(streams.measure_tokens(load_and_drop_tokens, FREE, job))


@pytest.mark.parametrize(
    "recipe", [streams.RECIPES[1], *remote_streams.RECIPES, *packed_images.RECIPES], ids=lambda recipe: recipe.name
)
def test_streaming_benchmark_metrics_stay_within_limits(job, recipe, tmp_path):
    pytest.importorskip("torch")
    alone = replace(recipe, systems=recipe.systems[:1], spawn=False)
    result = contest.measure(alone, replace(job, scratch=tmp_path), 1, {})
    if "not installed" in result["missing"].get("shardfeed", "") and not os.environ.get("CI"):
        pytest.skip(result["missing"]["shardfeed"])
    assert result["missing"] == {}
    figures = {row["figure"]: row["systems"][0]["median"] for row in result["rows"]}
    # A bookmark lists the undelivered rows of its shuffle window, so the saved state may grow up to the 64 KB limit
    # documented in docs/concepts/streams.md.
    limits = {"text-free": ("padding", 5), "text-s3": ("fetched for each lane", 64), "text-long": ("state, late", 64)}
    name, most = {**limits, "pack-images": ("padding", 15)}[recipe.name]
    assert 0 < figures[name] < most
    if recipe.name == "text-long":
        assert figures["state, late"] < 1.1 * figures["state, early"], "the state grows with the run"
