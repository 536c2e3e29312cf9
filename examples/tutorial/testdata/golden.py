"""Write what the example must print to golden.txt, by running the same training in PyTorch.

    python golden.py

Only the images and the initial weights come from Go. PyTorch's SyncBatchNorm requires GPUs,
so this script trains in one process, with BatchNorm over the batches of all ranks together.
"""

import json
import subprocess
import tempfile
from collections import OrderedDict
from collections.abc import Iterator
from pathlib import Path

import torch
from torch import nn
from torch.nn.functional import cross_entropy
from torch.utils.data import DataLoader, DistributedSampler
from torchvision.datasets import ImageFolder
from torchvision.transforms import ToTensor

HERE = Path(__file__).parent


def cnn() -> nn.Module:
    layers: OrderedDict[str, nn.Module] = OrderedDict()
    layers.update(conv1=nn.Conv2d(3, 12, 5), pool1=nn.MaxPool2d(2), bn1=nn.BatchNorm2d(12), relu1=nn.ReLU())
    layers.update(conv2=nn.Conv2d(12, 32, 5), pool2=nn.MaxPool2d(2), bn2=nn.BatchNorm2d(32), relu2=nn.ReLU())
    layers.update(flatten=nn.Flatten(), fc=nn.Linear(128, 3))
    net = nn.Sequential(layers)
    weights = json.loads(subprocess.check_output(["go", "run", "weights.go"], cwd=HERE))
    net.load_state_dict({name: torch.tensor(weights[name]).view_as(value) for name, value in net.state_dict().items()})
    return net


def train(folder: Path) -> Iterator[str]:
    data = ImageFolder(folder / "train", ToTensor())
    sampler = DistributedSampler(data, num_replicas=1, rank=0)
    [(images, labels)] = DataLoader(ImageFolder(folder / "val", ToTensor()), batch_size=25)
    net = cnn()
    sgd = torch.optim.SGD(net.parameters(), lr=0.05, momentum=0.9)
    schedule = torch.optim.lr_scheduler.StepLR(sgd, 1, 0.7)
    updates = 0
    for epoch in range(3):
        sampler.set_epoch(epoch)
        net.train()
        batches = list(DataLoader(data, batch_size=24, sampler=sampler))
        for first in range(0, len(batches), 2):
            loss = torch.stack([cross_entropy(net(x), y) for x, y in batches[first : first + 2]]).mean()
            loss.backward()
            nn.utils.clip_grad_norm_(net.parameters(), 1)
            sgd.step()
            sgd.zero_grad()
            updates += 1
            yield f"epoch {epoch}, update {updates}: loss {loss:.6f}\n"
        schedule.step()
        scores = net.eval()(images)
        correct = (scores.argmax(1) == labels).sum()
        yield f"epoch {epoch}, validation: {correct} of 25 correct, loss {cross_entropy(scores, labels):.6f}\n"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as out:
        subprocess.check_call(["go", "run", "..", "-out", out], cwd=HERE)
        (HERE / "golden.txt").write_text("".join(train(Path(out, "images"))))
