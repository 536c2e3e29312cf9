"""Writes small videos with PyAV."""

import numpy
import pytest


def write_video(path, frames, size):
    """Write square frames of noise, in the format of the path's suffix. Return the path as a string."""
    av = pytest.importorskip("av")
    with av.open(str(path), "w") as container:
        stream = container.add_stream("mpeg4", 10)
        stream.width = stream.height = size
        for frame in numpy.random.RandomState(0).randint(0, 256, (frames, size, size, 3), "uint8"):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(frame)))
        container.mux(stream.encode())
    return str(path)
