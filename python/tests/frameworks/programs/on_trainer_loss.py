"""Check the Hugging Face Trainer's eval_loss with a Loader, on one and two ranks."""

import json
from functools import partial
from pathlib import Path

import numpy
import torch
from transformers import Trainer, TrainingArguments

from common import fork_ranks
from shardfeed import Dataset, Loader


class Model(torch.nn.Linear):
    def forward(self, labels, input_ids=None, attention_mask=None):
        return {"loss": labels.float().mean(), "logits": labels.float()}


class LoaderTrainer(Trainer):
    def get_eval_dataloader(self, eval_dataset=None):
        return eval_dataset()


class TrainerWithoutLoss(LoaderTrainer):
    def prediction_step(self, model, inputs, *args, **kwargs):
        return None, inputs["labels"], inputs["labels"]


def list_labels(result):
    return {"labels": result.label_ids.tolist()}


def evaluate(kind, data, batch_size=4, metrics=list_labels, **options):
    """Return Trainer's metrics. Each row's loss is its label."""
    arguments = TrainingArguments(
        "run", per_device_eval_batch_size=batch_size, use_cpu=True, report_to="none", disable_tqdm=True, **options
    )
    trainer = kind(Model(1, 1), arguments, compute_metrics=metrics)
    return trainer.evaluate(data)


def rows(labels):
    return [{"labels": label} for label in labels]


def loader_of(labels, **options):
    return partial(Loader, rows(labels), 4, num_workers=0, **options)


def weight_error(kind, make_data, count):
    """Return how far the rows' weights in eval_loss are from 1, in total."""
    losses = [evaluate(kind, make_data(labels))["eval_loss"] for labels in numpy.eye(count).tolist()]
    return numpy.abs(count * numpy.array(losses) - 1).sum()


def check_against_stock_trainer(world):
    for count in 1, 3, 5, 6, 7, 9:
        error = weight_error(LoaderTrainer, partial(loader_of, shuffle=False), count)
        allowed = weight_error(Trainer, rows, count) if count % world else 0  # both pad the last batch
        assert error <= allowed + 1e-5, (count, error, allowed)


def check_short_batch(rank, world):
    labels = [float(row) for row in range(10)]
    for batch_size in 1, 3, 8:  # Trainer's setting differs from the Loader's
        got = evaluate(LoaderTrainer, loader_of(labels, shuffle=False), batch_size)
        assert abs(got["eval_loss"] - 4.5) < 1e-6 and got["eval_labels"] == labels, got
    got = evaluate(LoaderTrainer, loader_of(labels, sampler=range(rank, 10, world)))
    assert abs(got["eval_loss"] - 4.5) < 1e-6 and sorted(got["eval_labels"]) == labels, got


def check_other_results():
    """Predictions that look like a repeated loss are unchanged, and so is a loss from compute_metrics."""
    labels = [1.0] * 7
    assert evaluate(LoaderTrainer, loader_of(labels))["eval_labels"] == labels
    assert evaluate(LoaderTrainer, loader_of(labels), metrics=lambda _: {"loss": 9})["eval_loss"] == 9
    got = evaluate(TrainerWithoutLoss, loader_of(labels))
    assert got["eval_labels"] == labels and "eval_loss" not in got, got


def check_buckets():
    buckets = Dataset("lengths.jsonl").bucket(16, "input_ids")
    assert len(buckets) % 2  # so that one is repeated on two ranks
    got = evaluate(LoaderTrainer, lambda: Loader(buckets, shuffle=False), prediction_loss_only=True)
    assert abs(got["eval_loss"] - numpy.mean(LENGTHS)) < 1e-6, got


def check(rank, world):
    check_against_stock_trainer(world)
    check_short_batch(rank, world)
    check_other_results()
    check_buckets()


LENGTHS = [2] * 8 + [8] * 2 + [16]
documents = [{"input_ids": [1] * length, "labels": float(length)} for length in LENGTHS]
Path("lengths.jsonl").write_text("".join(json.dumps(row) + "\n" for row in documents))
for world in 1, 2:
    fork_ranks(check, world)
print("all losses are right")
