"""Each resume error or warning is accurate, and following its advice silently reproduces an uninterrupted run."""

import pytest

from launcher import scenarios_of

LIBRARIES = {
    "unpickling": ["lightning"],
    "accelerate": ["accelerate"],
    "torchdata": ["accelerate", "lightning", "torchdata"],
    "trainer": ["accelerate", "transformers"],
    "fabric": ["lightning"],
    "lightning": ["lightning"],
}


@pytest.mark.parametrize("scenario", scenarios_of("on_advice.py"))
def test_following_warning_advice_makes_resume_exact(launch, tmp_path, monkeypatch, scenario):
    group = scenario.split("_")[1]
    monkeypatch.setenv("GROUP", group)
    launch.check_scenario(tmp_path, scenario, "on_advice.py", "torch", *LIBRARIES[group], group=group, ranks=1)
