"""Train with Trainer on 2 ranks, go on with 3, and then ask the checkpoints what the run has read.

    pip install torch transformers accelerate ./python
    python examples/python/long_run.py

It makes a small corpus, and forks its ranks on the CPU. A real run starts train with torchrun.
"""

import json
import os
import random
import socket
import tempfile
from pathlib import Path
from typing import Any

import torch
import transformers
from torch.multiprocessing.spawn import start_processes

import shardfeed

LENGTH, OPTIMIZER_BATCH = 64, 12
SAVE_EVERY, STEPS = 3, 9  # optimizer steps
END = 1  # the token after each document


def tokenize(row: dict[str, Any]) -> dict[str, Any]:
    """Turn a document into tokens: here, its bytes."""
    return {"input_ids": [*row["text"].encode(), END]}


def mixture(transform: Any = tokenize, length: int = LENGTH) -> Any:
    """Return the endless stream of packed rows."""
    sources = {name: shardfeed.Stream(name, transform).pack(length) for name in ("web", "code")}
    return shardfeed.mix(sources, [0.7, 0.3])


class StreamTrainer(transformers.Trainer):
    def get_train_dataloader(self) -> Any:
        size, accumulation = self.args.per_device_train_batch_size, self.args.gradient_accumulation_steps
        return shardfeed.Loader(mixture(), size, accumulation=accumulation, num_workers=0)


def train(folder: str, size: int, accumulation: int, steps: int, checkpoint: str | None = None) -> None:
    """Run one rank, with a tiny Llama."""
    torch.manual_seed(0)
    config = transformers.LlamaConfig(
        vocab_size=256,
        hidden_size=16,
        intermediate_size=16,
        num_hidden_layers=1,
        num_attention_heads=1,
        use_cache=False,
    )
    arguments = transformers.TrainingArguments(
        folder,
        per_device_train_batch_size=size,
        gradient_accumulation_steps=accumulation,
        average_tokens_across_devices=True,  # or a token's weight depends on its rank
        max_steps=steps,
        save_steps=SAVE_EVERY,
        logging_steps=1,
        learning_rate=0.03,
        lr_scheduler_type="constant",
        use_cpu=True,
        ddp_find_unused_parameters=False,
        report_to="none",
        disable_tqdm=True,
    )
    trainer = StreamTrainer(transformers.LlamaForCausalLM(config), arguments)
    trainer.remove_callback(transformers.PrinterCallback)
    trainer.train(resume_from_checkpoint=checkpoint)


def states_of(checkpoint: str) -> list[Any]:
    """Return the training Loader's state on each rank."""
    folder = Path(checkpoint)
    ranks = json.loads((folder / "shardfeed_loaders_0.json").read_text())["world_size"]
    files = [folder / f"shardfeed_loaders_{rank}.json" for rank in range(ranks)]
    return [json.loads(file.read_text())["loaders"][0]["state"] for file in files]


def batch_of(step: int, checkpoint: str) -> Any:
    """Return the rows of an optimizer step after a checkpoint. Trainer's first step is 1."""
    saved_step = json.loads(Path(checkpoint, "trainer_state.json").read_text())["global_step"]
    with shardfeed.Loader(mixture(), OPTIMIZER_BATCH, origins=True, num_workers=0) as loader:
        loader.load_state_dict(states_of(checkpoint))
        loader.skip(step - 1 - saved_step)
        return next(iter(loader))


def losses_of(checkpoint: str) -> list[float]:
    """Return the loss of each step up to a checkpoint."""
    history = json.loads(Path(checkpoint, "trainer_state.json").read_text())["log_history"]
    return [entry["loss"] for entry in history if "loss" in entry]


def run_rank(rank: int, ranks: int, port: int, options: dict[str, Any]) -> None:
    """Set the variables that torchrun would, and train."""
    if ranks > 1:
        os.environ.update(MASTER_ADDR="127.0.0.1", MASTER_PORT=str(port), RANK=str(rank), LOCAL_RANK=str(rank))
        os.environ.update(WORLD_SIZE=str(ranks), LOCAL_WORLD_SIZE=str(ranks), OMP_NUM_THREADS="1")
    torch.set_num_threads(1)
    train(**options)
    if ranks > 1:
        torch.distributed.barrier()


def launch(ranks: int, **options: Any) -> None:
    """Call train on each rank, and wait for all."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    start_processes(run_rank, (ranks, port, options), ranks, start_method="fork")  # type: ignore[no-untyped-call]


def write_corpus(folder: Path, text: str) -> None:
    """Write files of JSON lines, with random words from a text."""
    folder.mkdir()
    generator = random.Random(0)
    for file in range(12):
        texts = [" ".join(generator.choices(text.split(), k=2 + line % 9)) for line in range(40)]
        (folder / f"{file:02}.jsonl").write_text("".join(json.dumps({"text": text}) + "\n" for text in texts))


def main() -> None:
    """Do the runs in the current folder, and report."""
    write_corpus(Path("web"), "the river carries small boats past a quiet town, and nobody knows why.")
    write_corpus(Path("code"), "for row in rows: total += len(row) return None")

    launch(ranks=1, folder="unbroken", size=12, accumulation=1, steps=STEPS)
    launch(ranks=2, folder="run", size=2, accumulation=3, steps=3)
    launch(ranks=3, folder="run", size=2, accumulation=2, steps=STEPS, checkpoint="run/checkpoint-3")

    losses, unbroken = losses_of("run/checkpoint-9"), losses_of("unbroken/checkpoint-9")
    torch.testing.assert_close(losses, unbroken, rtol=0, atol=2e-4)
    print(f"{len(losses)} losses, the same as in an uninterrupted run")

    batch = batch_of(5, "run/checkpoint-3")
    print(f"step 5 had {sum(map(len, batch.origins))} documents. Those of its first 2 rows:")
    for documents in batch.origins[:2]:
        for source, file, row in documents:
            print(f"  {source}: row {row} of {Path(file).name}")

    for source, counts in shardfeed.consumed(states_of("run/checkpoint-9")).items():
        print(source, counts)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temp:
        os.chdir(temp)
        main()
