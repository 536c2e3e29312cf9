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
