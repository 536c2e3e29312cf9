"""Tests of pinned memory and GPUs. test_gpu.py runs the check_*.py files on a fake CUDA runtime, the stand-in."""
