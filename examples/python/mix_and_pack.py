"""Mix and pack two data sets, kill a run on 2 ranks, resume it on 3, and compare every token.

    pip install pyarrow ./python
    python examples/python/mix_and_pack.py
"""

from __future__ import annotations

import multiprocessing
import tempfile
from pathlib import Path
from typing import Any

import numpy as np

import shardfeed


def train(folder: Path, rank: int, world: int, state: Any, pipe: Any) -> None:
    """Run one rank. Under torchrun, leave out rank and world_size."""
    web, code = (shardfeed.Dataset(folder / name).pack(512) for name in ("web", "code"))
    mixed = shardfeed.mix([web, code], [0.7, 0.3], length=600)
    loader = shardfeed.Loader(mixed, 12 // world, order="streaming", rank=rank, world_size=world, as_="numpy")
    if state:
        loader.load_state_dict(state)
    while True:
        for batch in loader:  # loss = model(**batch, use_cache=False).loss
            pipe.send((batch["input_ids"], loader.state_dict()))


def run(folder: Path, world: int, steps: int, state: Any = None) -> tuple[Any, Any]:
    """Start the ranks, and kill them after some steps. Return all their tokens, and the last state."""
    ranks, pipes = [], []
    for rank in range(world):
        ours, theirs = multiprocessing.Pipe()
        ranks.append(multiprocessing.Process(target=train, args=(folder, rank, world, state, theirs), daemon=True))
        ranks[-1].start()
        theirs.close()
        pipes.append(ours)
    tokens, states = zip(*[pipe.recv() for _ in range(steps) for pipe in pipes])
    for process in ranks:
        process.kill()
        process.join()
    return np.concatenate(tokens), states[-1]


def tokenize(row: dict[str, str]) -> dict[str, list[int]]:
    """Use each byte as a token."""
    return {"input_ids": list(row["text"].encode())}


def main() -> None:
    with tempfile.TemporaryDirectory() as temp:
        folder = Path(temp)
        for name, documents in ("web", 2000), ("code", 300):
            shardfeed.write(folder / name, [{"text": f"{name} {i}. " * (1 + i % 61)} for i in range(documents)], transform=tokenize)
        whole, _ = run(folder, 1, 100)
        killed, state = run(folder, 2, 17)
        resumed, _ = run(folder, 3, 83, state)
    assert np.array_equal(np.concatenate([killed, resumed]), whole)
    print(f"killed 2 ranks after step {state['batch']}, resumed on 3: all {whole.size} tokens are the same")


if __name__ == "__main__":
    main()
