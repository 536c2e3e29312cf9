"""Run the Hugging Face Trainer over a range of steps, and record the rows that it trains on."""

import torch
import transformers

# With several CPU ranks, transformers 4.57 loads the optimizer state to "cpu:0", which torch.load does not support.
torch.serialization.register_package(0, lambda storage: None, lambda storage, to: storage if to == "cpu:0" else None)


def train_with_trainer(loader, start, end, accumulation=1, callbacks=None):
    seen = []

    class Model(torch.nn.Linear):
        def forward(self, id):
            seen.append(id.tolist())
            return {"loss": self.weight.sum()}

    class Trainer(transformers.Trainer):
        def get_train_dataloader(self):
            return loader

    quiet = dict(use_cpu=True, report_to="none", disable_tqdm=True, logging_strategy="no")
    arguments = transformers.TrainingArguments(
        "trainer", max_steps=end, save_steps=end, gradient_accumulation_steps=accumulation, **quiet
    )
    Trainer(Model(1, 1), arguments, callbacks=callbacks).train(
        resume_from_checkpoint=f"trainer/checkpoint-{start}" if start else None
    )
    return seen
