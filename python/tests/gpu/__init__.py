"""Tests of pinned memory and GPUs. test_gpu.py runs the files check_*.py on a stand-in for the CUDA runtime."""
