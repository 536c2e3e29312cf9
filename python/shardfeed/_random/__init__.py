"""Manage the global random number generators of Python, NumPy and PyTorch.

The loaders seed these generators before they call the user's code, so that augmentation is reproducible (seeds.py).
In the training process, they restore the generators afterwards (states.py), so that loading data doesn't affect the
model's random numbers. All threads share the generators, so threads.py decides which thread may change them.
"""
