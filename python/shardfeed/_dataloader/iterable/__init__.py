"""Iterate over an IterableDataset, and resume each worker's copy of it.

Start with iterable_iteration.py. Within _dataloader, this package may import every other subpackage.
"""
