"""Write what the example must print on 1, 2 and 3 ranks, by running the same training in PyTorch.

    python golden.py

Only the first weights come from Go. PyTorch trains four epochs without a break, and then tests.
Made with torch 2.15 on the CPU.
"""

import json
import math
import os
import subprocess
import tempfile
from collections import OrderedDict
from pathlib import Path

import torch
import torch.distributed as dist
from torch import nn
from torch.nn.functional import cross_entropy
from torch.utils.data import DataLoader, DistributedSampler, default_collate

HERE = Path(__file__).parent


def point(n: int) -> tuple[int, torch.Tensor, int]:
    angle = n % 3 * 2 + math.sin(n)
    return n, torch.tensor([math.cos(angle), math.sin(angle)]), n % 3


@torch.no_grad()
def evaluate(net: nn.Module) -> str:
    """Test all points at once. A DistributedSampler would count some of them twice."""
    _, inputs, labels = default_collate([point(n) for n in range(60, 85)])
    scores = net(inputs)
    return f"loss {cross_entropy(scores, labels):.6f}, {(scores.argmax(1) == labels).sum()} of {len(labels)} correct"


def train(rank: int, world: int, weights: dict[str, list[float]], folder: str) -> None:
    dist.init_process_group("gloo", init_method=f"file://{folder}/store", rank=rank, world_size=world)
    net = nn.Sequential(OrderedDict(fc1=nn.Linear(2, 16), relu=nn.ReLU(), fc2=nn.Linear(16, 3)))
    net.load_state_dict({name: torch.tensor(weights[name]).view_as(value) for name, value in net.state_dict().items()})
    ddp = nn.parallel.DistributedDataParallel(net)
    sgd = torch.optim.SGD(ddp.parameters(), lr=0.1, momentum=0.9)
    points = [point(n) for n in range(60)]
    sampler = DistributedSampler(points)
    loader = DataLoader(points, batch_size=24 // world, sampler=sampler)

    with Path(folder, f"rank-{rank}").open("w") as out:
        for epoch in range(4):
            sampler.set_epoch(epoch)
            for step, (samples, inputs, labels) in enumerate(loader):
                sgd.zero_grad()
                loss = cross_entropy(ddp(inputs), labels)
                loss.backward()
                sgd.step()
                mean = loss.detach() / world
                dist.all_reduce(mean)
                numbers = " ".join(map(str, samples.tolist()))
                print(f"rank {rank}, epoch {epoch}, step {step}: loss {mean:.6f}, samples [{numbers}]", file=out)
        print(f"rank {rank}, test on cpu: {evaluate(net)}", file=out)
    dist.destroy_process_group()


def main() -> None:
    os.environ["GLOO_SOCKET_IFNAME"] = "lo"
    weights = json.loads(subprocess.check_output(["go", "run", "weights.go"], cwd=HERE))
    for world in 1, 2, 3:
        with tempfile.TemporaryDirectory() as folder:
            torch.multiprocessing.start_processes(train, (world, weights, folder), nprocs=world, start_method="fork")
            lines = "".join(Path(folder, f"rank-{rank}").read_text() for rank in range(world))
        (HERE / f"ranks-{world}.txt").write_text(lines)


if __name__ == "__main__":
    main()
