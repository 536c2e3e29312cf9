"""Tests for the bottleneck that stats() reports, and for which ranks print the report."""

from unittest import mock

import pytest
import torch
from test_pace import BOTH_LOADERS, Rows

from shardfeed import DataLoader
from shardfeed._running import stats


def burn_cpu(row):
    return sum(range(10**6)) and row


@BOTH_LOADERS
def test_advice_reports_slow_sampler(kind):
    loader = kind(range(30), batch_sampler=([burn_cpu(row)] for row in range(30)), num_workers=0)
    list(loader)
    assert "the sampler is slow" in loader.stats()["advice"]


def test_advice_reports_workers_without_data():
    class OneShard(torch.utils.data.IterableDataset):
        def __iter__(self):
            return map(burn_cpu, range(0 if torch.utils.data.get_worker_info().id else 30))

    loader = DataLoader(OneShard(), num_workers=3)
    list(loader)
    assert "only 1 of 3 workers" in loader.stats()["advice"]


@pytest.mark.parametrize("rank, waits", [(0, False), (1, False), (1, True)])
def test_only_rank_0_and_stalled_ranks_print_stats(rank, waits, monkeypatch, capsys):
    clock = [0]

    def advance_clock(seconds):
        clock[0] += seconds
        return 0

    monkeypatch.setenv("SHARDFEED_STATS", "1")
    monkeypatch.setattr(stats, "perf_counter", lambda: clock[0])
    with mock.patch("shardfeed._running.ranks.rank_and_world_size", return_value=(rank, 2)):
        for _ in DataLoader(Rows(20, lambda _: advance_clock(9 * waits))):
            advance_clock(9)
    titles = [line for line in capsys.readouterr().err.splitlines() if "with 20 rows" in line]
    name = "shardfeed: the DataLoader of Rows with 20 rows" + " on rank 1" * rank
    assert titles == (
        [f"{name}, after its first minute:", f"{name}, after all iterations so far:"] if waits or not rank else []
    )
