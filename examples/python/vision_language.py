"""Fine-tune a tiny LLaVA on packed rows, kill one of its 2 ranks, and go on with 3.

    pip install torch transformers pillow ./python
    python examples/python/vision_language.py

It makes a small data set, and forks its ranks on the CPU. A real run starts train with torchrun.
"""

import json
import os
import random
import signal
import socket
import tempfile
from pathlib import Path
from typing import Any

import numpy
import torch
import torch.distributed as dist
from PIL import Image
from torch.distributed.checkpoint.state_dict_loader import load
from torch.distributed.checkpoint.state_dict_saver import save
from torch.multiprocessing.spawn import ProcessException, start_processes
from torch.nn.parallel import DistributedDataParallel
from transformers import CLIPVisionConfig, LlamaConfig, LlavaConfig, LlavaForConditionalGeneration

import shardfeed

LENGTH, GLOBAL_BATCH = 48, 6
SAVE_EVERY, KILL_AT, STEPS = 3, 5, 9
END, IMAGE = 1, 2  # tokens. The others are bytes.
IMAGE_TOKENS = 4  # for each image
COLORS = "red", "green", "blue", "yellow"


def process(row: dict[str, Any]) -> dict[str, Any]:
    """Do what the model's processor does, for a chat with any number of images."""
    images = [numpy.asarray(Image.open(path), "float32").transpose(2, 0, 1) / 255 for path in row["images"]]
    prompt = [IMAGE] * IMAGE_TOKENS * len(images) + [*row["question"].encode()]
    answer = [*row["answer"].encode(), END]
    return {"input_ids": prompt + answer, "is_answer": [0] * len(prompt) + [1] * len(answer), "pixel_values": images}


def packed_chats() -> Any:
    """Return the endless stream of packed rows."""
    return shardfeed.Stream("chats", process).pack(LENGTH, loss_mask="is_answer", keep=["pixel_values"])


def make_model() -> Any:
    """Return a LLaVA with random weights. A real run calls from_pretrained."""
    torch.manual_seed(0)
    sizes: dict[str, Any] = {
        "hidden_size": 16,
        "intermediate_size": 16,
        "num_hidden_layers": 1,
        "num_attention_heads": 2,
    }
    vision = CLIPVisionConfig(image_size=16, patch_size=8, **sizes)
    text = LlamaConfig(vocab_size=256, **sizes)
    config = LlavaConfig(vision_config=vision, text_config=text, image_token_index=IMAGE, vision_feature_layer=-1)
    return LlavaForConditionalGeneration(config)


def backward(model: Any, batch: Any) -> float:
    """Compute the gradients of the mean loss over the answer tokens of all ranks, and return that loss."""
    tokens = (batch["labels"] != -100).sum()
    loss = model(**batch, use_cache=False).loss * tokens
    totals = torch.stack([loss.detach(), tokens])
    dist.all_reduce(totals)
    (loss / totals[1] * dist.get_world_size()).backward()  # DDP divides by the ranks
    return float(totals[0] / totals[1])


def train(folder: Path, kill: bool) -> None:
    """Run one rank, from the latest checkpoint in the folder."""
    dist.init_process_group("gloo")
    model = DistributedDataParallel(make_model(), find_unused_parameters=True)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.5)
    loader = shardfeed.Loader(packed_chats(), GLOBAL_BATCH // dist.get_world_size(), num_workers=0)
    state = {"model": model, "loader": shardfeed.AllRanks(loader)}
    if finished := sorted(folder.glob("*/.metadata")):
        load(state, checkpoint_id=finished[-1].parent)

    for batch in loader:
        step = batch.index + 1
        loss = backward(model, batch)
        optimizer.step()
        optimizer.zero_grad()
        if step % SAVE_EVERY == 0:
            save(state, checkpoint_id=folder / f"{step:06}")
        log(folder, step, loss)
        if kill and step == KILL_AT and dist.get_rank() == 1:
            os.kill(os.getpid(), signal.SIGKILL)
        if step == STEPS:
            break
    dist.destroy_process_group()


def log(folder: Path, step: int, loss: float) -> None:
    """Append a step's loss to the log of this number of ranks."""
    if dist.get_rank() == 0:
        with (folder / f"losses-{dist.get_world_size()}.txt").open("a") as file:
            print(step, loss, file=file)
    dist.barrier()


def run_rank(rank: int, ranks: int, port: int, folder: Path, kill: bool) -> None:
    """Set the variables that torchrun would, and train."""
    os.environ.update(MASTER_ADDR="127.0.0.1", MASTER_PORT=str(port), RANK=str(rank), WORLD_SIZE=str(ranks))
    torch.set_num_threads(1)
    train(folder, kill)


def launch(ranks: int, folder: Path, kill: bool = False) -> dict[int, float]:
    """Call train on each rank, and return the loss of each step."""
    folder.mkdir(exist_ok=True)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    try:
        start_processes(run_rank, (ranks, port, folder, kill), ranks, start_method="fork")  # type: ignore[no-untyped-call]
    except ProcessException:
        if not kill:
            raise
    lines = (folder / f"losses-{ranks}.txt").read_text().splitlines()
    return {int(step): float(loss) for step, loss in map(str.split, lines)}


def write_chats() -> None:
    """Write plain images, and chats that ask for their colors. Some chats have no image, and some two."""
    for color in COLORS:
        Image.new("RGB", (16, 16), color).save(f"{color}.png")
    Path("chats").mkdir()
    generator = random.Random(0)
    for file in range(12):
        shown = [generator.sample(COLORS, generator.choice([0, 0, 0, 1, 2])) for _ in range(40)]
        chats = [
            {
                "images": [f"{color}.png" for color in colors],
                "question": "Colors? ",
                "answer": " ".join(colors) or "none",
            }
            for colors in shown
        ]
        Path("chats", f"{file:02}.jsonl").write_text("".join(json.dumps(chat) + "\n" for chat in chats))


def main() -> None:
    """Do the runs in the current folder, and report."""
    write_chats()
    unbroken = launch(1, Path("unbroken"))
    before = launch(2, Path("run"), kill=True)
    print(f"2 ranks were killed after step {max(before)}")
    after = launch(3, Path("run"))
    print(f"3 ranks resumed at step {min(after)}")
    for losses in before, after:
        torch.testing.assert_close(losses, {step: unbroken[step] for step in losses}, rtol=0, atol=1e-4)
    print(f"{len({**before, **after})} losses, the same as in an uninterrupted run")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temp:
        os.chdir(temp)
        main()
