"""Tests the joblib recipe in the guide to data stalls, and the advice that links to it."""

import os
import re
import subprocess
import sys

import numpy as np
import pytest

from pages import ROOT
from shardfeed._pace.advice import COMPUTING, Report, Setup, suggest_fix

SECTION = (ROOT / "docs/guides/waiting.md").read_text(encoding="utf-8").partition("## Cache decoded samples\n")[2]
RECIPE = re.search(r"```py\n(.*?)```", SECTION, re.S)[1]
TRAINING = """
if __name__ == "__main__":
    import sys

    import shardfeed

    start_method, *paths = sys.argv[1:]
    loader = shardfeed.DataLoader(Volumes(paths), len(paths), num_workers=1, multiprocessing_context=start_method)
    (first_epoch,) = loader
    for path in paths:  # The next epoch's new worker can now get the volumes only from the cache.
        os.remove(path)
    (second_epoch,) = loader
    np.save("epochs.npy", [first_epoch.numpy(), second_epoch.numpy()])
    print(os.environ["JOB_CACHE"])
"""


@pytest.mark.parametrize("start_method", ["fork", "spawn"])
def test_second_epoch_takes_new_crops_from_cached_volumes(start_method, tmp_path, monkeypatch):
    pytest.importorskip("joblib")
    pytest.importorskip("torch")
    if start_method == "fork" and not hasattr(os, "fork"):
        pytest.skip("this system cannot fork")
    monkeypatch.delenv("JOB_CACHE", raising=False)
    volumes = np.arange(800).reshape(8, 100)
    paths = [tmp_path / f"{index}.npz" for index in range(len(volumes))]
    for path, volume in zip(paths, volumes):
        np.savez_compressed(path, volume=volume)
    (tmp_path / "train.py").write_text(RECIPE + TRAINING, encoding="utf-8")

    command = [sys.executable, "train.py", start_method, *paths]
    (cache_directory,) = subprocess.check_output(command, cwd=tmp_path, text=True).splitlines()

    first_epoch, second_epoch = np.load(tmp_path / "epochs.npy").tolist()
    for index, volume in enumerate(volumes):
        possible_crops = np.lib.stride_tricks.sliding_window_view(volume, 16).tolist()
        assert first_epoch[index] in possible_crops
        assert second_epoch[index] in possible_crops
    assert first_epoch != second_epoch
    assert not os.path.exists(cache_directory)


@pytest.mark.parametrize(
    "stage, options, has_link",
    [
        ("user code", {"has_custom_dataset": True}, True),
        ("user code", {"has_custom_dataset": True, "for_images": "use native transforms"}, False),
        ("user code", {"streams": True}, False),
        ("decode", {"has_custom_dataset": True}, False),
    ],
)
def test_advice_links_to_the_recipe_only_for_slow_dataset_code(stage, options, has_link):
    advice = suggest_fix(COMPUTING, stage, Report(workers=2), Setup(cores=2, for_gaps="", **options))
    assert ("docs/guides/waiting.md#cache-decoded-samples" in advice) == has_link
