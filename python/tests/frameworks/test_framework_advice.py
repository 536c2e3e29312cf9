"""A warning about a resume is true, and following its advice gives the rows of an unbroken run, without a warning."""

import pytest

LIBRARIES = {
    "unpickling": ["lightning"],
    "accelerate": ["accelerate"],
    "torchdata": ["accelerate", "lightning", "torchdata"],
    "trainer": ["accelerate", "transformers"],
    "fabric": ["lightning"],
    "lightning": ["lightning"],
}


@pytest.mark.parametrize("group", LIBRARIES)
def test_advice(launch, tmp_path, monkeypatch, group):
    monkeypatch.setenv("GROUP", group)
    launch(tmp_path, "on_advice.py", "torch", *LIBRARIES[group], ranks=1)


@pytest.mark.xfail(strict=True, reason="A prepared Loader warns that rows are repeated before the training loop can skip them.")
def test_a_loop_that_skips_the_batches_of_a_prepared_loader(launch, tmp_path, monkeypatch):
    monkeypatch.setenv("GROUP", "counting")
    launch(tmp_path, "on_advice.py", "torch", "accelerate", ranks=1)
