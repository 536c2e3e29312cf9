"""Check evaluation and resuming with Loader and the Hugging Face Trainer, on one to three ranks."""

import runpy

import torch
from transformers import TrainingArguments

from common import fork_ranks, expected_batches
from shardfeed import Loader
from with_transformers import Model, ShardTrainer, metrics

# With several CPU ranks, transformers 4.57 loads the optimizer state to "cpu:0", which torch.load does not support.
torch.serialization.register_package(0, lambda storage: None, lambda storage, to: storage if to == "cpu:0" else None)


class RecordingTrainer(ShardTrainer):
    def get_train_dataloader(self):
        self.seen = []
        loader = super().get_train_dataloader()
        loader.collate_fn = lambda batch: self.seen.append(batch.samples.tolist()) or batch
        return loader


class ResumeHookTrainer(RecordingTrainer):
    def get_resumed_dataloader(self, loader, batches):
        loader.load_state_dict({"epoch": int(self.state.epoch), "batch": batches})
        return loader


class AugmentingTrainer(ShardTrainer):
    custom_sampler = False

    def get_train_dataloader(self):
        data = [{"label": i % 10} for i in range(20)]
        ranks = self.args.world_size, self.args.process_index
        sampler = torch.utils.data.DistributedSampler(data, *ranks) if self.custom_sampler else None
        return Loader(data, 3, sampler=sampler, transform=lambda row: {**row, "image": torch.rand(784)})


def make_trainer(kind=RecordingTrainer, **options):
    torch.manual_seed(1)
    arguments = TrainingArguments(
        "run",
        per_device_train_batch_size=64,
        num_train_epochs=2,
        use_cpu=True,
        report_to="none",
        disable_tqdm=True,
        **options,
    )
    return kind(Model(784, 10), arguments, eval_dataset="data/11", compute_metrics=metrics)


def check_evaluation(world):
    trainer = make_trainer(per_device_eval_batch_size=4)  # created before any Loader exists
    for name in "7", "1", "11", "12", "test":
        got = trainer.predict(f"data/{name}")
        (whole,) = Loader(f"data/{name}", 1000, shuffle=False, world_size=1)
        want, count = trainer.model(**whole), len(whole["label"])
        torch.testing.assert_close(torch.from_numpy(got.predictions), want["logits"])
        result = trainer.evaluate(f"data/{name}")
        assert result["eval_rows"] == count
        if count % world == 0 or count % (4 * world) < world:  # no batch mixes rows with padding
            assert abs(result["eval_loss"] - want["loss"]) < 1e-5


def check_resume(want):
    options = dict(gradient_accumulation_steps=2, save_steps=2, eval_strategy="steps", eval_steps=3)
    whole = make_trainer(**options)
    whole.train()
    assert whole.seen == want
    epoch = len(want) // 4
    for kind, step in (
        (RecordingTrainer, 2),
        (RecordingTrainer, epoch),
        (RecordingTrainer, epoch + 2),
        (ResumeHookTrainer, epoch + 2),
    ):
        whole.accelerator.wait_for_everyone()
        rest = make_trainer(kind, save_strategy="no", **options)
        rest.train(resume_from_checkpoint=f"run/checkpoint-{step}")
        assert rest.seen == want[2 * step :], step
        assert torch.equal(rest.model.weight, whole.model.weight), step


def check_resume_with_random_transform(custom_sampler):
    AugmentingTrainer.custom_sampler = custom_sampler
    whole = make_trainer(AugmentingTrainer, save_steps=2)
    whole.train()
    for step in 4, 6:  # an epoch has 4 steps
        whole.accelerator.wait_for_everyone()
        rest = make_trainer(AugmentingTrainer, save_strategy="no")
        rest.train(resume_from_checkpoint=f"run/checkpoint-{step}")
        assert torch.equal(rest.model.weight, whole.model.weight), step


def check(rank, world):
    check_evaluation(world)
    if world < 3:
        check_resume(expected_batches(rank, world, seed=42))
    if world == 2:
        check_resume_with_random_transform(custom_sampler=False)
        check_resume_with_random_transform(custom_sampler=True)
    if world == 1:
        runpy.run_module("with_transformers", run_name="__main__")


for world in 1, 2, 3:
    fork_ranks(check, world)
