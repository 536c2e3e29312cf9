"""Train with Accelerate: accelerate launch with_accelerate.py"""

import torch
from accelerate import Accelerator
from torch.nn import functional as F

from shardfeed import Loader

accelerator = Accelerator(gradient_accumulation_steps=3)
model = torch.nn.Linear(784, 10)
model, optimizer = accelerator.prepare(model, torch.optim.Adam(model.parameters()))
loader = Loader("data/train", batch_size=64)  # needs no prepare
for epoch in range(3):
    steps = 0
    for batch in loader:
        batch = batch.to(accelerator.device)
        with accelerator.accumulate(model):
            loss = F.cross_entropy(model(batch["image"].flatten(1) / 255), batch["label"])
            accelerator.backward(loss)
            optimizer.step()
            optimizer.zero_grad()
        steps += accelerator.sync_gradients
    accelerator.print(f"epoch {batch.epoch}: {steps} steps, loss {loss.item():.3f}")

right = []
with torch.no_grad():
    for batch in Loader("data/test", batch_size=64, shuffle=False, device=accelerator.device):
        guess = model(batch["image"].flatten(1) / 255).argmax(1)
        right += accelerator.gather_for_metrics(guess == batch["label"]).tolist()
accelerator.print(f"{sum(right)} of {len(right)} right")
