"""Build the stand-in for the CUDA runtime, and reach its settings and counts."""

import ctypes
import subprocess
from pathlib import Path


def build(folder):
    """Return the path of a library for LD_PRELOAD. It has the driver's name, since PyTorch also opens that."""
    library = Path(folder) / "libcuda.so.1"
    options = ["-std=c++17", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", f"-Wl,-soname,{library.name}"]
    subprocess.run(["g++", *options, "-o", library, Path(__file__).with_name("cudart.cpp")], check=True)
    return library


class State(ctypes.Structure):
    """standinState of cudart.cpp, which explains the fields."""

    _fields_ = [
        ("eager_side_streams", ctypes.c_int64),
        ("ignore_kernels", ctypes.c_int64),
        ("uploads", ctypes.c_int64),
        ("pageable_uploads", ctypes.c_int64),
        ("stream_waits", ctypes.c_int64),
        ("host_waits", ctypes.c_int64),
        ("device_counts", ctypes.c_int64),
        ("has_context", ctypes.c_int64 * 2),
    ]


def state():
    """Return the state of the stand-in that this process has loaded."""
    return State.in_dll(ctypes.CDLL(None), "standinState")
