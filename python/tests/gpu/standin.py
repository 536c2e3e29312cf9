"""Build the stand-in, a fake CUDA runtime, and access its settings and counters."""

import ctypes
import subprocess
from pathlib import Path


def build(folder):
    """Compile the fake CUDA runtime in `folder`, and return the library's path for LD_PRELOAD.

    The library is named after the CUDA driver, because PyTorch also loads the driver by name.
    """
    library = Path(folder) / "libcuda.so.1"
    options = ["-std=c++23", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", f"-Wl,-soname,{library.name}"]
    subprocess.run(["g++", *options, "-o", library, Path(__file__).with_name("cudart.cpp")], check=True)
    return library


class State(ctypes.Structure):
    """Mirrors standinState in cudart.cpp, where the fields are documented."""

    _fields_ = [
        ("eager_side_streams", ctypes.c_int64),
        ("ignore_kernels", ctypes.c_int64),
        ("uploads", ctypes.c_int64),
        ("pageable_uploads", ctypes.c_int64),
        ("uploaded_bytes", ctypes.c_int64),
        ("stream_waits", ctypes.c_int64),
        ("host_waits", ctypes.c_int64),
        ("spinning_event_waits", ctypes.c_int64),
        ("device_counts", ctypes.c_int64),
        ("has_context", ctypes.c_int64 * 2),
    ]


def state():
    """Return the settings and counters of the fake CUDA runtime that is loaded in this process."""
    return State.in_dll(ctypes.CDLL(None), "standinState")
