"""Filter, tokenize, pack and mix raw text. Kill the run on 2 ranks, resume it on 3, and compare every token.

    pip install torch tokenizers ./python
    python examples/python/stream.py [WEB CODE]

WEB and CODE are files with a column "text". Without them, it makes a small corpus.
"""

import gzip
import json
import os
import random
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from itertools import islice
from pathlib import Path
from typing import Any

from tokenizers import Tokenizer

import shardfeed

LENGTH, GLOBAL_BATCH, STEPS, SAVE_EVERY = 256, 12, 40, 10
KILL_AT = 27  # the step before which rank 1 kills itself

tokenizer = Tokenizer.from_pretrained("distilbert/distilgpt2")  # GPT-2's
END = tokenizer.token_to_id("<|endoftext|>")


def tokenize(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Turn documents into tokens, and drop the short ones."""
    texts = [row["text"] for row in rows if len(row["text"]) >= 100]
    return [{"input_ids": [*encoded.ids, END]} for encoded in tokenizer.encode_batch_fast(texts)]


def mixture(web: str, code: str) -> Any:
    """Return the endless stream of packed rows."""
    sources = {
        "web": shardfeed.Stream(web, tokenize, batched=True).pack(LENGTH),
        "code": shardfeed.Stream(code, tokenize, batched=True).pack(LENGTH),
    }
    return shardfeed.mix(sources, [0.7, 0.3])


def train(web: str, code: str, folder: Path, kill: bool) -> None:
    """Run one rank. It logs its tokens, and resumes if there is a checkpoint."""
    import torch.distributed as dist

    dist.init_process_group("gloo")
    rank, world = dist.get_rank(), dist.get_world_size()
    loader = shardfeed.Loader(mixture(web, code), GLOBAL_BATCH // world, num_workers="auto")
    checkpoint = folder / "state.json"
    if checkpoint.exists():
        loader.load_state_dict(json.loads(checkpoint.read_text()))  # from any number of ranks

    for batch in loader:  # it never ends by itself
        if batch.index == STEPS:
            break
        log(folder / f"{world}-ranks-{rank}.jsonl", batch)  # your training step
        if (batch.index + 1) % SAVE_EVERY == 0:
            state = shardfeed.AllRanks(loader).state_dict()
            if rank == 0:
                (folder / "state.new").write_text(json.dumps(state))
                (folder / "state.new").replace(checkpoint)
        dist.barrier()  # as the gradients' all-reduce would
        if kill and rank == 1 and batch.index + 1 == KILL_AT:
            (folder / "killed").touch()  # torchrun may report rank 0's lost connection first
            os.kill(os.getpid(), signal.SIGKILL)
    dist.destroy_process_group()


def log(file: Path, batch: Any) -> None:
    """Append the tokens of a batch to a file."""
    with file.open("a") as lines:
        print(json.dumps([batch.index, batch["input_ids"].tolist()]), file=lines)


def torchrun(web: str, code: str, folder: Path, ranks: int, kill: bool) -> dict[int, list[list[int]]]:
    """Start the ranks, and return the rows of each step that all of them have logged."""
    command = [sys.executable, "-m", "torch.distributed.run", "--standalone", f"--nproc-per-node={ranks}", __file__]
    done = subprocess.run(
        [*command, web, code, str(folder), str(int(kill))], stderr=subprocess.PIPE if kill else None, text=True
    )
    assert (folder / "killed").exists() if kill else done.returncode == 0, done.stderr
    steps: dict[int, list[list[int]]] = defaultdict(list)
    for rank in range(ranks):
        # The kill may cut the last line.
        for line in (folder / f"{ranks}-ranks-{rank}.jsonl").read_text().split("\n")[:-1]:
            index, rows = json.loads(line)
            steps[index] += rows
    return {index: rows for index, rows in steps.items() if len(rows) == GLOBAL_BATCH}


def write_corpus(folder: Path, files: int, text: str) -> str:
    """Write files of compressed JSON lines, with random words from a text."""
    folder.mkdir()
    generator = random.Random(files)
    for file in range(files):
        with gzip.open(folder / f"{file:02}.jsonl.gz", "wt") as lines:
            for line in range(20):
                words = generator.choices(text.split(), k=1 + line * line // 2)
                print(json.dumps({"text": " ".join(words)}), file=lines)
    return str(folder)


def compare(folder: Path, paths: list[str]) -> None:
    """Do the three runs."""
    web, code = paths or (
        write_corpus(folder / "web", 24, "the river carries small boats past a quiet town, and nobody knows why."),
        write_corpus(folder / "code", 12, "for row in rows: total += len(row) return None"),
    )
    loader = shardfeed.Loader(mixture(web, code), GLOBAL_BATCH, as_="numpy")
    whole = {batch.index: batch["input_ids"].tolist() for batch in islice(loader, STEPS)}
    del loader

    killed = torchrun(web, code, folder, ranks=2, kill=True)
    print(f"killed rank 1 of 2 after {len(killed)} steps")
    resumed = torchrun(web, code, folder, ranks=3, kill=False)
    print(f"resumed on 3 ranks after {min(resumed)} steps")
    assert {**killed, **resumed} == {**resumed, **killed} == whole
    tokens = sum(len(row) for rows in whole.values() for row in rows)
    print(f"{tokens} tokens in {len(whole)} steps: the same as in an uninterrupted run")


if __name__ == "__main__":
    if "RANK" in os.environ:  # torchrun has started it
        train(sys.argv[1], sys.argv[2], Path(sys.argv[3]), kill=sys.argv[4] == "1")
    else:
        with tempfile.TemporaryDirectory() as temp:
            compare(Path(temp), sys.argv[1:])
