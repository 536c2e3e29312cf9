"""Kill a run on 2 ranks, resume it on 3, and compare every sample.

    pip install torch ./python
    python examples/python/resume.py
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

import numpy as np
import torch.distributed as dist

import shardfeed

ROWS, GLOBAL_BATCH, EPOCHS = 10_007, 48, 2
KILL = (0, 61)  # epoch and step at which rank 1 kills itself


def train(folder: Path, kill: bool) -> None:
    """Run one rank. It logs its samples, and resumes if there is a state."""
    dist.init_process_group("gloo")
    rank, world = dist.get_rank(), dist.get_world_size()
    loader = shardfeed.Loader(folder.parent / "data", batch_size=GLOBAL_BATCH // world, seed=7)
    state = folder / "state.json"
    if state.exists():
        loader.load_state_dict(json.loads(state.read_text()))
    with open(folder / f"{world}-ranks-{rank}.txt", "w", buffering=1) as log:
        while loader.state_dict()["epoch"] < EPOCHS:
            for batch in loader:
                if kill and rank == 1 and (batch.epoch, batch.index) == KILL:
                    os.kill(os.getpid(), signal.SIGKILL)
                samples = batch.samples[: len(batch.samples) - batch.padded]
                print(batch.epoch, batch.index, *samples.tolist(), file=log)
                dist.barrier()  # your training step
                if rank == 0 and batch.index % 10 == 9:
                    with (folder / "new").open("w") as file:
                        print(json.dumps(loader.state_dict()), file=file, flush=True)
                        os.fsync(file.fileno())
                    (folder / "new").rename(state)


def start(folder: Path, ranks: int, kill: bool = False) -> bool:
    """Start the ranks with torchrun, and return whether they succeeded."""
    folder.mkdir(exist_ok=True)
    command = [sys.executable, "-m", "torch.distributed.run", "--standalone", f"--nproc-per-node={ranks}", __file__, str(folder), str(int(kill))]
    return subprocess.run(command, stderr=subprocess.DEVNULL if kill else None).returncode == 0


def steps(folder: Path) -> dict:
    """Return the sorted samples of each global step. The last run counts."""
    found = {}
    for ranks in 1, 2, 3:
        run = defaultdict(list)
        for file in folder.glob(f"{ranks}-ranks-*.txt"):
            for line in file.read_text().splitlines():
                epoch, step, *samples = map(int, line.split())
                run[epoch, step] += samples
        found.update({step: sorted(samples) for step, samples in run.items()})
    return found


def main() -> None:
    with tempfile.TemporaryDirectory() as temp:
        shardfeed.write(Path(temp, "data"), {"number": np.arange(ROWS)})
        whole, killed = Path(temp, "whole"), Path(temp, "killed")
        assert start(whole, 1)
        assert not start(killed, 2, kill=True)
        print(f"killed rank 1 of 2 in epoch {KILL[0]}, step {KILL[1]}")
        assert start(killed, 3)
        print("resumed on 3 ranks, to the end")
        expected = steps(whole)
        assert steps(killed) == expected and sum(map(len, expected.values())) == EPOCHS * ROWS
        print(f"{EPOCHS * ROWS} samples in {len(expected)} steps: the same as in an uninterrupted run")


if __name__ == "__main__":
    if len(sys.argv) > 1:
        train(Path(sys.argv[1]), sys.argv[2] == "1")
    else:
        main()
