"""Tests that examples/python/stream.py prints the output shown in the pretraining guide.

test_guides.py runs the programs that are listed in the guide itself.
"""

import multiprocessing
import os
import subprocess
import sys
import warnings
from pathlib import Path
from types import SimpleNamespace

import pytest

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "examples/python/stream.py"
GUIDE = (ROOT / "docs/guides/pretraining.md").read_text(encoding="utf-8")


def run_forked(command, stderr, text):
    """Emulate subprocess.run for a torchrun command by forking, which avoids importing PyTorch again."""
    assert command[1:3] == ["-m", "torch.distributed.run"] and text

    def torchrun():
        if stderr is not None:
            sys.stderr = open("stderr.txt", "w", buffering=1)
        sys.modules["torch"].set_num_threads(1)  # the thread pool does not survive a fork
        sys.modules["torch.distributed.run"].main(["--run-path", "--start-method=fork", *command[3:]])

    process = multiprocessing.get_context("fork").Process(target=torchrun)
    process.start()
    process.join(300)
    process.terminate()  # torchrun then terminates its ranks
    return subprocess.CompletedProcess(command, process.exitcode, stderr=stderr and Path("stderr.txt").read_text())


def test_kill_on_two_ranks_and_resume_on_three(command, tmp_path, monkeypatch, capfd):
    pytest.importorskip("torch.distributed.run")
    tokenizers, hub = pytest.importorskip("tokenizers"), pytest.importorskip("huggingface_hub")
    cached = hub.try_to_load_from_cache("distilbert/distilgpt2", "tokenizer.json")
    if not isinstance(cached, str):
        (pytest.fail if os.environ.get("CI") else pytest.skip)("GPT-2's tokenizer is missing: .ci/run fetches it")
    tokenizer = tokenizers.Tokenizer.from_file(cached)
    monkeypatch.setattr(
        tokenizers, "Tokenizer", SimpleNamespace(from_pretrained={"distilbert/distilgpt2": tokenizer}.get)
    )
    monkeypatch.setenv("GLOO_SOCKET_IFNAME", "lo")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(EXAMPLE.parent)
    import stream

    monkeypatch.setattr(stream, "subprocess", SimpleNamespace(run=run_forked, PIPE=subprocess.PIPE))
    with warnings.catch_warnings():
        warnings.filterwarnings("error", message=".*(replay|its share)")  # the forked ranks inherit this filter
        stream.compare(tmp_path, [])
    assert f"```text\n{capfd.readouterr().out}```" in GUIDE
