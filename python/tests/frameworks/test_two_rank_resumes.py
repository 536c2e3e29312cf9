"""If only one rank can verify a resume, all ranks still either continue or raise."""

import pytest

from launcher import scenarios_of


@pytest.mark.parametrize("scenario", scenarios_of("on_two_rank_resumes.py"))
def test_checkpoint_saved_by_rank_zero(launch, tmp_path, scenario):
    launch.check_scenario(tmp_path, scenario, "on_two_rank_resumes.py", "torch", "accelerate")
