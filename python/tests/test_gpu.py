"""Run the tests in gpu/ in a process that has the stand-in for the CUDA runtime."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from gpu import standin

torch = pytest.importorskip("torch")


def test_on_the_stand_in(tmp_path):
    if not os.environ.get("CI") and not (shutil.which("g++") and (torch.version.cuda or "").startswith("13.")):
        pytest.skip("the stand-in needs g++, and a PyTorch for CUDA 13")
    variables = dict(os.environ, LD_PRELOAD=str(standin.build(tmp_path)))
    variables.pop("CUDA_VISIBLE_DEVICES", None)
    files = sorted(Path(standin.__file__).parent.glob("check_*.py"))
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"--basetemp={tmp_path / 'checks'}", *files]
    assert subprocess.run(command, env=variables, timeout=600).returncode == 0
