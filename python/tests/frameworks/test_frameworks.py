"""Tests of training, evaluating and resuming on several ranks with the real frameworks.

The checks for each framework are in a program in frameworks/programs/.
"""

import pickle
from functools import partial

import numpy
import pytest

import shardfeed
from launcher import scenarios_of
from shardfeed import Batch, Loader


@pytest.fixture
def run(launch, tmp_path):
    """Write small image classification datasets to data/, and return a function that launches a program.

    Each image encodes its label as the position of a white line.
    """
    for name, rows in ("train", 1000), ("test", 151), ("1", 1), ("7", 7), ("11", 11), ("12", 12):
        label = numpy.arange(rows) % 10
        image = numpy.zeros((rows, 28, 28), "uint8")
        image[numpy.arange(rows), label] = 255
        image[:, 27, 27] = numpy.arange(rows) % 256
        shardfeed.write(tmp_path / "data" / name, {"image": image, "label": label})
    return partial(launch, tmp_path)


def test_loader_with_multiprocessing_spawn(run):
    run("on_spawn.py", "torch", fresh=True)


def test_loader_with_lightning(run):
    assert "`max_epochs=3` reached" in run("on_lightning.py", "torch", "lightning")


def test_loader_with_accelerate(run):
    printed = run("on_accelerate.py", "torch", "accelerate")
    assert "151 of 151 right" in printed and printed.count(" of 151 right") == 3
    for epoch in 0, 1, 2:
        for steps in 6, 3, 2:  # 16, 8 and 6 batches, with 3 batches per optimizer step
            assert f"epoch {epoch}: {steps} steps" in printed


def test_loader_with_hugging_face_trainer(run):
    assert "'eval_rows': 151" in run("on_trainer.py", "torch", "accelerate", "transformers")


def test_eval_loss_of_hugging_face_trainer_weighs_rows_equally(run):
    assert "all losses are right" in run("on_trainer_loss.py", "torch", "accelerate", "transformers")


@pytest.mark.parametrize("scenario", scenarios_of("on_changes.py"))
def test_resume_with_changed_mixture_or_world_size(launch, tmp_path, scenario):
    launch.check_scenario(tmp_path, scenario, "on_changes.py", "torch", "accelerate", "transformers", "lightning")


def test_allow_changes_must_be_a_bool():
    with pytest.raises(TypeError, match="allow_changes must be True or False, but got 'no'"):
        Loader(range(4), allow_changes="no")


def test_loader_with_distributed_jax(run):
    assert "epoch 2: loss 0." in run("on_jax.py", "jax", fresh=True)


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("kind, large", [("int64", 2**40 + 5), ("int64", -(2**31) - 1), ("uint64", 2**32)])
def test_jax_rejects_integers_that_do_not_fit(tmp_path, kind, large):
    jax = pytest.importorskip("jax")
    shardfeed.write(tmp_path / "data", {"id": numpy.array([2**31 - 1, large], kind)})
    loader = pickle.loads(pickle.dumps(Loader(tmp_path / "data", shuffle=False, as_="jax")))
    batches = iter(loader)
    assert next(batches)["id"].item() == 2**31 - 1
    with pytest.raises(ValueError, match=f"{large} in column 'id'.*jax_enable_x64"):
        next(batches)
    with jax.enable_x64():
        assert [batch["id"].item() for batch in loader.epoch(0)] == [2**31 - 1, large]


def test_device_option_moves_tensors_inside_lists(tmp_path):
    torch = pytest.importorskip("torch")
    image = pytest.importorskip("PIL.Image")
    shardfeed.write(tmp_path / "data", [{"image": image.new("RGB", (n, 2)), "text": "a"} for n in (2, 3)])
    loader = Loader(tmp_path / "data", 2, device="meta")
    (batch,) = loader
    assert [tensor.is_meta for tensor in batch["image"]] == [True, True]
    assert batch["text"] == ["a", "a"]
    assert next(iter(pickle.loads(pickle.dumps(loader))))["image"][0].is_meta
    assert Batch(targets=[{"boxes": (torch.ones(4),)}]).to("meta")["targets"][0]["boxes"][0].is_meta


@pytest.mark.parametrize(
    "program, libraries",
    [
        ("ddp", []),
        ("accelerate", ["accelerate"]),
        ("trainer", ["accelerate", "transformers"]),
        ("lightning", ["lightning"]),
    ],
    ids=["ddp", "accelerate", "trainer", "lightning"],
)
def test_dataloader_with_each_framework(launch, tmp_path, program, libraries):
    launch(tmp_path, f"dataloader_{program}.py", "torch", *libraries)


def test_dataloader_resumes_with_different_world_size(launch, tmp_path):
    launch(tmp_path, "dataloader_ranks.py", "torch", "accelerate", "transformers", "lightning")


def test_documented_examples_resume_with_new_world_size(launch, tmp_path):
    """The examples in huggingface-trainer.md and resuming.md can save on two ranks and resume on three."""
    pytest.importorskip("transformers", "5")
    launch(tmp_path, "on_manual.py", "torch", "accelerate", ranks=3)


def test_trainer_raises_if_steps_per_epoch_changed(launch, tmp_path):
    pytest.importorskip("transformers", "5")  # version 4 ignores a changed batch size when it resumes
    launch(tmp_path, "on_shifted_trainer.py", "torch", "accelerate", ranks=1)


def test_switch_from_torchdata(launch, tmp_path):
    launch(tmp_path, "dataloader_torchdata.py", "torch", "torchdata", "accelerate", "lightning")


def test_python_m_shardfeed_runs_unmodified_program(launch, tmp_path):
    launch(tmp_path, "on_launcher.py", "torch", "accelerate", fresh=True, options=["-m", "shardfeed"])


def test_read_ahead_under_python_m_shardfeed(launch, tmp_path):
    launch(tmp_path, "on_read_ahead.py", "torch", "accelerate", "lightning")


def test_rebuilt_loaders_restart_workers_and_skip_bad_rows(launch, tmp_path):
    launch(tmp_path, "on_failures.py", "torch", "accelerate", "lightning", "transformers")


def test_rebuilt_loaders_keep_their_device(launch, tmp_path):
    launch(tmp_path, "on_device.py", "torch", "accelerate", "lightning")
