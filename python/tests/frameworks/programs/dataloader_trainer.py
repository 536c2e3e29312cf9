"""Check that the Hugging Face Trainer trains and resumes correctly with python -m shardfeed."""

import torch
from transformers import Trainer, TrainingArguments
from transformers.trainer_pt_utils import LengthGroupedSampler

from common import fork_ranks
from drop_in import SAVE_AT, Model, Rows, Stream, check_drop_in_replacement, forbid_pytorch_iterator, start_launcher

# With several CPU ranks, transformers 4.57 loads the optimizer state to "cpu:0", which torch.load does not support.
torch.serialization.register_package(0, lambda storage: None, lambda storage, to: storage if to == "cpu:0" else None)


def make_trainer(folder, data, record_step, sampler=None, **options):
    class RecordingTrainer(Trainer):
        def _get_train_sampler(self, *args):
            return sampler or super()._get_train_sampler(*args)

        def training_step(self, model, inputs, *args):
            loss = super().training_step(model, inputs, *args)
            record_step(loss.item(), self.lr_scheduler.get_last_lr()[0])
            return loss

    quiet = dict(use_cpu=True, report_to="none", disable_tqdm=True)
    torch.manual_seed(1)
    return RecordingTrainer(
        Model(),
        TrainingArguments(folder, per_device_train_batch_size=3, learning_rate=0.1, **quiet, **options),
        None,
        data,
    )


def train(run):
    trainer = make_trainer(run.folder, Rows(run.noisy), run.record_step, num_train_epochs=3, save_steps=SAVE_AT)
    trainer.train(resume_from_checkpoint=run.resume)


def train_and_get_losses(data, resume=None, **options):
    seen = []
    trainer = make_trainer("run", data, lambda loss, rate: seen.append(loss), max_steps=10, **options)
    trainer.train(resume_from_checkpoint=resume and f"run/checkpoint-{resume}")
    trainer.accelerator.wait_for_everyone()
    return seen


def check_resume(rank, world):
    """Check resuming with an IterableDataset, at the end of an epoch, and with LengthGroupedSampler.

    The IterableDataset's checkpoint is written before shardfeed is enabled.
    """
    want = train_and_get_losses(Stream(), save_steps=2)
    start_launcher()
    with forbid_pytorch_iterator():
        assert train_and_get_losses(Stream(), 2, save_strategy="no") == want[2:]
        want = train_and_get_losses(Rows(), save_steps=4)
        assert train_and_get_losses(Rows(), 4, save_strategy="no", dataloader_num_workers=1) == want[4:]
        # This sampler has no set_epoch, and uses the global RNG.
        grouped = LengthGroupedSampler(3, lengths=list(range(24)))
        want = train_and_get_losses(Rows(), sampler=grouped, save_steps=2)
        for step in 4, 6:
            assert train_and_get_losses(Rows(), step, sampler=grouped, save_strategy="no") == want[step:], step


check_drop_in_replacement(train, launcher=True)
fork_ranks(check_resume, 2)
