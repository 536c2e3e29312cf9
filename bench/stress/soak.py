"""One rank of the soak benchmark: a training loop that runs until it is killed.

The only argument is a JSON-encoded soakJob (see soak_rank.go). After each step, the rank prints the step number
and the CRC-32 of the batch's sample numbers. It resumes from its checkpoint if there is one.
"""

import json
import multiprocessing
import os
import sys
import time
import zlib
from pathlib import Path
from typing import Any

import numpy as np

import shardfeed

STAMP_SIZE = 8
ACCELERATOR_SECONDS = 0.01


def check_row(data: Any, label: int, sample: int, shard_rows: int) -> None:
    """Exit with an error unless data and label match the sample number. See shares_rows.go for the row format."""
    shard, row = divmod(sample, shard_rows)
    number = shard.to_bytes(4, "little")
    stamp = number + zlib.crc32(number).to_bytes(4, "little")
    body = bytes(data)[STAMP_SIZE:-4]
    if label != row or bytes(data) != stamp + body + zlib.crc32(body, row).to_bytes(4, "little"):
        sys.exit(f"sample {sample} has wrong values")


def check_batch(batch: Any, shard_rows: int, first_sample: int = 0) -> None:
    for i, sample in enumerate(batch.samples.tolist()):
        check_row(batch["data"][i], batch["id"][i], first_sample + sample, shard_rows)


def to_array(data: bytes) -> Any:
    return np.frombuffer(data, np.uint8)


def save(file: Path, checkpoint: dict[str, Any]) -> None:
    temporary = file.with_suffix(f".{os.getpid()}")
    temporary.write_text(json.dumps(checkpoint))
    temporary.replace(file)


class Validation:
    """Reads the validation shards with and without workers, and retains the labels to detect overwrites."""

    def __init__(self, job: dict[str, Any], options: dict[str, Any]) -> None:
        self.job = job
        self.loaders = [
            shardfeed.Loader(job["Validation"], **options),
            shardfeed.Loader(job["Validation"], transform={"data": to_array}, persistent_workers=False, **options),
        ]
        self.kept: list[tuple[Any, list[int]]] = []

    def run(self) -> None:
        for loader in self.loaders:
            next(iter(loader))  # abandon an iteration early, as a program does to preview a batch
            for batch in loader:
                check_batch(batch, self.job["Rows"], self.job["ValidationStart"])
                self.kept.append((batch["id"], batch["id"].tolist()))
        if any(labels.tolist() != original for labels, original in self.kept[-200:]):
            sys.exit("labels were overwritten while the training loop still held them")


def main() -> None:
    job = json.loads(sys.argv[1])
    options = dict(
        batch_size=job["Batch"], seed=job["Seed"], rank=job["Rank"], world_size=job["World"], num_workers=2, as_="numpy"
    )
    mixture = shardfeed.mix(job["Sources"], job["Weights"])
    transform = {"data": to_array}
    loader = shardfeed.Loader(mixture, order=job["Order"], transform=transform, persistent_workers=True, **options)
    validation = Validation(job, options)
    file = Path(job["Checkpoint"])
    step = 0
    if file.exists():
        checkpoint = json.loads(file.read_text())
        step = checkpoint["step"]
        loader.load_state_dict(checkpoint["loader"])
    while True:
        for batch in loader:
            check_batch(batch, job["Rows"])
            time.sleep(ACCELERATOR_SECONDS)
            print(step, zlib.crc32(batch.samples.astype("<i8").tobytes()), flush=True)
            step += 1
            if step % job["SaveEvery"] == 0:
                checkpoint = {"step": step, "loader": loader.state_dict()}
                writer = multiprocessing.get_context("fork").Process(target=save, args=(file, checkpoint))
                writer.start()
                writer.join()
            if step % job["ValidateEvery"] == 0:
                validation.run()


if __name__ == "__main__":
    main()
