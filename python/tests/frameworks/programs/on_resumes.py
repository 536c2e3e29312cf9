"""Check that each framework resumes each loader class, wherever the loader is imported and created.

This process never imports shardfeed. Each run is a forked process, which must either read the same rows as an
uninterrupted run, raise an error, or issue a warning.
"""

import importlib
import itertools
import logging
import multiprocessing
import os
import sys
import warnings

import accelerate
import datasets
import hydra.utils
import lightning
import tokenizers
import torch
import transformers
from trl import SFTConfig, SFTTrainer

STEPS, STOP = 4, 6  # the steps per epoch, and the step at which the checkpoint is saved
ROWS = [{"input_ids": torch.tensor([row, 1]), "labels": torch.tensor([row, 1])} for row in range(2 * STEPS)]
CLASSES = "DataLoader", "StatefulDataLoader", "Loader"
IMPORTS = "from", "plain", "hydra"
GPT2 = transformers.GPT2LMHeadModel
seen = []


def record_batch(batch):
    seen.append(batch["input_ids"][:, 0].tolist())


class Wrapper:
    def __init__(self, loader):
        self.loader = loader

    def __iter__(self):
        yield from self.loader

    def __len__(self):
        return len(self.loader)


def train_with_lightning(make, place, resumes):
    class Model(lightning.LightningModule):
        def setup(self, stage):
            self.weight = torch.nn.Parameter(torch.ones(1))
            self.loader = make() if place == "setup" else None

        def train_dataloader(self):
            if place == "was PyTorch's" and not resumes:
                return torch.utils.data.DataLoader(ROWS, 2, shuffle=True)
            return Wrapper(make()) if place == "wrapped" else self.loader or make()

        def training_step(self, batch):
            record_batch(batch)
            return self.weight.sum()

        def configure_optimizers(self):
            return torch.optim.SGD(
                self.parameters(), 1 / self.trainer.estimated_stepping_batches if place == "schedule" else 1
            )

    saver = lightning.pytorch.callbacks.ModelCheckpoint(".", "{step}", every_n_train_steps=STOP, save_top_k=-1)
    trainer = lightning.Trainer(
        max_epochs=3, callbacks=[saver], logger=False, enable_progress_bar=False, enable_model_summary=False
    )
    trainer.fit(Model(), make() if place == "fit" else None, ckpt_path=f"step={STOP}.ckpt" if resumes else None)


def train_with_trainer(
    make, place, resumes, base=transformers.Trainer, config=transformers.TrainingArguments, **options
):
    class CustomTrainer(base):
        def get_train_dataloader(self):
            return self.accelerator.prepare(make()) if place == "prepared" else make()

        def compute_loss(self, model, inputs, *args, **kwargs):
            record_batch(inputs)
            return next(model.parameters()).sum()

    model = GPT2(transformers.GPT2Config(vocab_size=8, n_positions=4, n_embd=2, n_layer=1, n_head=1))
    arguments = config(
        ".", num_train_epochs=3, save_steps=STOP, use_cpu=True, bf16=False, report_to=[], disable_tqdm=True
    )
    CustomTrainer(model, arguments, **options).train(f"checkpoint-{STOP}" if resumes else None)


def tokenizer():
    words = tokenizers.Tokenizer(tokenizers.models.WordLevel({str(row): row for row in range(8)}, "0"))
    words.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    return transformers.PreTrainedTokenizerFast(tokenizer_object=words, eos_token="0", pad_token="0")


def train_with_trl(*arguments):
    train_with_trainer(
        *arguments,
        SFTTrainer,
        SFTConfig,
        train_dataset=datasets.Dataset.from_dict({"input_ids": [[0]]}),
        processing_class=tokenizer(),
    )


def run_docs_example(make, place, resumes):
    """Run the SFTTrainer example from docs/guides/huggingface-trainer.md."""
    guide_path = os.path.join(os.path.dirname(__file__), "../../../../docs/guides/huggingface-trainer.md")
    with open(guide_path, encoding="utf-8") as page:
        (code,) = [block.partition("```")[0] for block in page.read().split("```py\n") if "(SFTTrainer)" in block]
    os.makedirs("data/train", exist_ok=True)
    if not resumes:
        with open("data/train/a.jsonl", "w") as file:
            file.writelines(f'{{"text": "{row} 1 2"}}\n' for row in range(8))
    model = GPT2(transformers.GPT2Config(vocab_size=8, n_positions=4, n_embd=2, n_layer=1, n_head=1))
    model.transformer.wte.register_forward_pre_hook(lambda _, given: record_batch({"input_ids": given[0]}))
    arguments = SFTConfig(
        ".", per_device_train_batch_size=2, save_steps=STOP, use_cpu=True, bf16=False, report_to=[], disable_tqdm=True
    )
    names = dict(
        globals(),
        model=model,
        args=arguments,
        tokenizer=tokenizer(),
        Loader=importlib.import_module("shardfeed").Loader,
    )
    exec(code, names)
    names["trainer"].train(f"checkpoint-{STOP}" if resumes else None)


def run_training_loop(epochs, step, backward, save):
    for batch in itertools.chain.from_iterable(epochs):
        record_batch(batch)
        backward(torch.ones((), requires_grad=True))
        step += 1
        if step == STOP:
            save()


def train_with_accelerate(make, place, resumes):
    accelerator = accelerate.Accelerator()
    model = torch.nn.Linear(1, 1)
    accelerator.prepare(model, *[] if resumes and place == "weights" else [torch.optim.SGD(model.parameters(), 1)])
    if resumes and place == "after load":
        accelerator.load_state("saved")
    loader = accelerator.prepare(make())
    if place == "registered":
        accelerator.register_for_checkpointing(loader)
    if resumes and place != "after load":
        accelerator.load_state("saved")

    def epochs():
        for epoch in range(resumes, 3):
            if place in ("skipping", "after load"):
                loader.set_epoch(epoch)
            skips = resumes and epoch == 1 and place in ("skipping", "after load")
            yield accelerator.skip_first_batches(loader, STOP - STEPS) if skips else loader

    run_training_loop(epochs(), STOP * resumes, accelerator.backward, lambda: accelerator.save_state("saved"))


def train_with_fabric(make, place, resumes):
    fabric = lightning.Fabric(accelerator="cpu")
    model, loader = torch.nn.Linear(1, 1), make()
    if isinstance(loader, torch.utils.data.DataLoader):
        loader = fabric.setup_dataloaders(loader)
    state = {"model": model}
    if place != "weights":
        state["optimizer"] = fabric.setup_optimizers(torch.optim.SGD(model.parameters(), 1))
    if place == "in state":
        state["loader"] = loader
    if resumes:
        fabric.load("saved", state)
    run_training_loop([loader] * (3 - resumes), STOP * resumes, fabric.backward, lambda: fabric.save("saved", state))


# Each row lists the training function, how the loader is set up, and the expected result of resuming with a
# DataLoader and with a Loader.
TABLE = [
    (train_with_lightning, "fit", "exact", "exact"),
    (train_with_lightning, "setup", "exact", "exact"),
    (train_with_lightning, "train_dataloader", "exact", "exact"),
    (train_with_lightning, "schedule", "exact", "exact"),
    (train_with_lightning, "wrapped", "raises", "raises"),
    (train_with_lightning, "was PyTorch's", "warns", "warns"),
    (train_with_trainer, "prepared", "exact", "exact"),
    (train_with_trainer, "unprepared", "raises", "exact"),
    (train_with_trl, "prepared", "exact", "exact"),
    (train_with_trl, "unprepared", "raises", "exact"),
    (train_with_accelerate, "registered", "exact", "exact"),
    (train_with_accelerate, "skipping", "exact", "exact"),
    (train_with_accelerate, "only prepared", "raises", "raises"),
    (train_with_accelerate, "after load", "raises", "exact"),
    (train_with_accelerate, "weights", "silent", "silent"),
    (train_with_fabric, "in state", "exact", "exact"),
    (train_with_fabric, "left out", "raises", "raises"),
    (train_with_fabric, "weights", "silent", "silent"),
]


def run(framework, place, name, import_style, resumes):
    def make():
        options = dict(batch_size=2, shuffle=True, num_workers=0)
        if import_style == "hydra":
            return hydra.utils.instantiate({"_target_": f"shardfeed.{name}", **options}, _partial_=True)(ROWS)
        return getattr(shardfeed, name)(ROWS, **options)

    assert "shardfeed" not in sys.modules
    folder = f"{framework.__name__} {place} {name}"
    os.makedirs(folder, exist_ok=True)
    os.chdir(folder)
    if import_style != "hydra":
        import shardfeed
    if import_style == "from":
        getattr(shardfeed, name)
    torch.manual_seed(1)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            framework(make, place, resumes)
        except ValueError as error:
            return None, [str(error)]
    messages = [str(each.message) for each in caught]
    phrases = "rows", "shuffle order", "epoch will be repeated", "not resume from the saved position", "shardfeed "
    return seen, [text for text in messages if any(phrase in text for phrase in phrases)]


def run_in_fork(*arguments):
    fork = multiprocessing.get_context("fork")
    ours, theirs = fork.Pipe()
    process = fork.Process(target=lambda: theirs.send(run(*arguments)))
    process.start()
    theirs.close()
    result = ours.recv()
    process.join()
    return result


def check(framework, place, name, outcome, import_styles):
    want, messages = run_in_fork(framework, place, name, import_styles[0], False)
    assert len(want) == 3 * STEPS and not messages, (framework, place, name, messages)
    for import_style in import_styles:
        got, messages = run_in_fork(framework, place, name, import_style, True)
        if got is None:
            result = "raises" if "without the loader's position" in messages[0] else "fails"
        else:
            result = {0: "silent", 1: "warns"}.get(len(messages))
        if outcome == "exact":
            is_expected = result == "silent" and got == want[STOP:]
        elif import_style == "hydra" and place in ("wrapped", "after load"):
            is_expected = result == "warns"  # shardfeed is imported too late to read the checkpoint's progress
        else:
            is_expected = result == outcome
        if not is_expected:
            failures.append((framework.__name__, place, name, import_style, got, want[STOP:], messages))


logging.disable(logging.WARNING)
failures = []
rotation = int(os.environ["ROTATION"])  # together, the three rotations test every setup with every class
for number, (framework, place, dataloader_outcome, loader_outcome) in enumerate(TABLE):
    class_number = (number + rotation) % len(CLASSES)
    name = CLASSES[class_number]
    # Each setup is tested with every class and every import style. All combinations of the two are needed only if
    # the checkpoint is loaded before the loader is created.
    import_styles = IMPORTS if place in ("train_dataloader", "after load") else [IMPORTS[(number + class_number) % 3]]
    check(framework, place, name, loader_outcome if name == "Loader" else dataloader_outcome, import_styles)
if rotation == 0:
    check(run_docs_example, "", "Loader", "exact", ["plain"])
assert not failures, "\n".join(map(str, failures))
print("rank 0 passed")
