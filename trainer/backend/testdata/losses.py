"""Write PyTorch's losses and gradients for model_test.go to losses.json.

python losses.py
"""

import json
from collections import OrderedDict
from pathlib import Path

import torch
from torch import nn

torch.manual_seed(0)
net = nn.Sequential(OrderedDict(fc1=nn.Linear(2, 4), relu=nn.ReLU(), fc2=nn.Linear(4, 2)))
weights = [{"Name": name, "Shape": p.shape, "Data": p.flatten().tolist()} for name, p in net.named_parameters()]
runs = []
for name, criterion in ("l1", nn.L1Loss()), ("bce", nn.BCEWithLogitsLoss()):
    for samples in 7, 9:
        angles = torch.arange(samples)
        points = torch.stack([angles.cos(), angles.sin()], 1)
        losses, gradients = [], []
        for batch in points.split(6):
            net.zero_grad()
            loss = criterion(net(batch), (batch + 1) / 2)
            loss.backward()
            losses.append(loss.item())
            gradients += torch.cat([p.grad.flatten() for p in net.parameters()]).tolist()
        losses.append(criterion(net(points), (points + 1) / 2).item())
        run = {"Loss": name, "Samples": samples, "Losses": losses, "Gradients": gradients}
        runs.append(run | {"Outputs": net(points).flatten().tolist()})
Path(__file__).with_suffix(".json").write_text(json.dumps({"Weights": weights, "Runs": runs}) + "\n")
