"""Run examples/python/long_run.py, then run the Trainer guide's snippets on the resulting checkpoints."""

import json
import re
from itertools import islice
from pathlib import Path

import pytest
import torch
import transformers

import long_run
import trainer_run  # noqa: F401  (it lets transformers 4.57 resume on several CPU ranks)
from common import fork_ranks
from shardfeed import Loader


GUIDE = Path(__file__).parents[4] / "docs/guides/huggingface-trainer.md"
SKIP, CHANGE, VALIDATE = re.findall("```python\n(.*?)```", GUIDE.read_text(encoding="utf-8"), re.S)[-3:]


def run_snippet(snippet):
    names = dict(vars(long_run))
    exec(snippet, names)
    return names


def read_source_text(origin):
    _, file, row = origin
    return json.loads(Path(file).read_text().splitlines()[row])["text"]


def uninterrupted_batches(steps):
    return [
        batch["input_ids"].tolist()
        for batch in islice(Loader(long_run.mixture(), 12, rank=0, world_size=1, num_workers=0), steps)
    ]


def check_origins():
    want = uninterrupted_batches(9)
    for step, saved in (4, 3), (5, 3), (9, 6):
        batch = long_run.batch_of(step, f"run/checkpoint-{saved}")
        assert batch["input_ids"].tolist() == want[step - 1]
        for tokens, origins in zip(want[step - 1], batch.origins):
            pieces = bytes(tokens).rstrip(b"\0\1").decode().split("\1")
            assert len(pieces) == len(origins)
            assert all(piece in read_source_text(origin) for piece, origin in zip(pieces, origins))


def check_changed_mixture():
    changed = run_snippet(CHANGE)["changed"]
    with pytest.warns(UserWarning, match="input rows that have not been delivered"):
        batches = [batch["input_ids"].tolist() for batch in islice(changed, 3)]
    rows = [bytes(row) for batch in batches for row in batch]
    assert [len(row) for row in rows] == [128] * 36
    assert not any(b"river" in row for row in rows) and any(b"boats" in row for row in rows)


def check_validation():
    long_run.write_corpus(Path("held-out"), "some other words that no step has seen")
    names = run_snippet(VALIDATE)
    model = transformers.LlamaForCausalLM(transformers.LlamaConfig.from_json_file("run/checkpoint-9/config.json"))
    assert names["validation_loss"](model) == names["validation_loss"](model) > 0

    def rows(batches):
        return torch.cat([batch["input_ids"] for batch in batches]).tolist()

    fixed = rows(names["validation"].epoch(0))
    assert len(fixed) == 24 and fixed == rows(Loader(names["held_out"], 4, num_workers=0))
    assert rows(names["validation"]) != rows(names["validation"])
    assert rows(names["validation"].epoch(0)) == fixed


def check_skip_spike_callback(rank):
    """Check that SkipSpike skips two steps of data on resuming from step 3, and none on resuming from step 6."""
    seen = []

    class Trainer(long_run.StreamTrainer):
        def __init__(self, model, arguments):
            super().__init__(model, arguments, callbacks=[run_snippet(SKIP)["SkipSpike"]])

        def training_step(self, model, inputs, *others):
            seen.extend(inputs["input_ids"].tolist())
            return super().training_step(model, inputs, *others)

    long_run.StreamTrainer = Trainer
    long_run.train("skipped", 2, 3, 6, "run/checkpoint-3")
    torch.distributed.barrier()
    long_run.train("skipped", 2, 3, 7, "skipped/checkpoint-6")
    assert seen == [row for step in uninterrupted_batches(9)[5:] for row in step[6 * rank :][:6]]


def check_one_rank(rank, world):
    losses = long_run.losses_of("run/checkpoint-9")
    assert losses[0] - losses[-1] > 0.5
    check_origins()
    check_changed_mixture()
    check_validation()


long_run.main()
fork_ranks(check_one_rank, 1)
fork_ranks(lambda rank, world: check_skip_spike_callback(rank), 2)
