"""Run the tests in gpu/ in a subprocess with a fake CUDA runtime."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from gpu import standin
from launcher import RUNNER

torch = pytest.importorskip("torch")


@pytest.fixture(scope="module")
def variables(tmp_path_factory):
    """Build the fake CUDA runtime, and return environment variables that preload it in a subprocess."""
    if not os.environ.get("CI") and not (shutil.which("g++") and (torch.version.cuda or "").startswith("13.")):
        pytest.skip("the stand-in needs g++, and a PyTorch for CUDA 13")
    variables = dict(os.environ, LD_PRELOAD=str(standin.build(tmp_path_factory.mktemp("standin"))))
    variables.pop("CUDA_VISIBLE_DEVICES", None)
    return variables


def test_cuda_is_not_initialized_before_first_iteration(variables, tmp_path):
    variables = dict(variables, SHARDFEED_TEST_PROGRAM=str(Path(__file__).with_name("before_iterating.py")))
    command = [sys.executable, RUNNER, tmp_path]
    assert subprocess.run(command, env=variables, cwd=Path(__file__).parents[1], timeout=600).returncode == 0


def test_gpu_checks_pass_on_fake_cuda_runtime(variables, tmp_path):
    files = sorted(Path(standin.__file__).parent.glob("check_*.py"))
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "-p",
        "no:cacheprovider",
        f"--basetemp={tmp_path / 'checks'}",
        *files,
    ]
    assert subprocess.run(command, env=variables, timeout=600).returncode == 0
