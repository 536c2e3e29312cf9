"""Decode audio files, change their volume at random, and pad them: python audio.py clips

The folder has WAV, FLAC or Ogg files of one sample rate.
"""

import io
import random
import sys
from typing import Any

import soundfile

from shardfeed import Loader


def decode(row: dict[str, Any]) -> dict[str, Any]:
    channels, rate = soundfile.read(io.BytesIO(row["audio"]), dtype="float32", always_2d=True)
    wave = channels.mean(axis=1) * random.uniform(0.5, 1.0)
    return {"wave": wave, "length": len(wave), "rate": rate}


if __name__ == "__main__":
    loader = Loader(sys.argv[1], 4, transform=decode, pad={"wave": 0}, num_workers=2)
    for batch in loader:
        print(batch["wave"].shape, "seconds:", (batch["length"] / batch["rate"]).tolist())
