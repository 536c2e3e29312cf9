"""Tests workers that joblib's multiprocessing context starts, and the workers' out-of-memory scores."""

import os
import signal
from pathlib import Path

import pytest

torch = pytest.importorskip("torch")

from shardfeed import DataLoader, Loader, shared
from shardfeed._base import system


@pytest.fixture
def loky():
    return pytest.importorskip("joblib.externals.loky.backend.context").get_context("loky")


def test_joblib_context_gives_pytorchs_batches_across_a_restart(loky, tmp_path):
    def collate(rows):  # Only joblib's pickler can send a local function.
        if not (tmp_path / "killed").exists():
            (tmp_path / "killed").touch()
            os.kill(os.getpid(), signal.SIGKILL)
        return rows

    torch.manual_seed(0)
    expected = list(torch.utils.data.DataLoader(range(12), 3, shuffle=True, collate_fn=list))
    torch.manual_seed(0)
    options = {"num_workers": 1, "multiprocessing_context": loky, "restart_workers": True}
    loader = DataLoader(shared(list(range(12))), 3, shuffle=True, collate_fn=collate, **options)
    with pytest.warns(UserWarning, match="SIGKILL"):
        assert list(loader) == expected


def test_loader_starts_and_stops_workers_of_joblib_context(loky):
    with Loader(range(4), 4, num_workers=1, collate_fn=lambda _: os.getpid(), multiprocessing_context=loky) as loader:
        (pid,) = loader
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def oom_score(pid="self"):
    return int(Path(f"/proc/{pid}/oom_score_adj").read_text())


@pytest.mark.skipif(not system.is_linux(), reason="requires Linux")
def test_only_restartable_workers_raise_their_oom_score(tmp_path):
    def scores(rows):
        if rows == [1] and not (tmp_path / "killed").exists():
            (tmp_path / "killed").touch()
            os.kill(os.getpid(), signal.SIGKILL)
        return oom_score(), oom_score(os.getppid())  # The parent of a replacement is the template process.

    inherited = oom_score()
    with pytest.warns(UserWarning, match="SIGKILL"):
        found = list(DataLoader(range(2), num_workers=1, collate_fn=scores, restart_workers=True))
    assert found == [(1000, inherited)] * 2
    assert list(DataLoader(range(1), num_workers=1, collate_fn=scores)) == [(inherited, inherited)]


def test_workers_run_if_the_oom_score_cannot_be_set(monkeypatch, tmp_path):
    monkeypatch.setattr(system, "_OOM_SCORE_FILE", str(tmp_path))
    assert list(DataLoader(range(2), num_workers=1, collate_fn=list, restart_workers=True)) == [[0], [1]]
