"""Seed each batch's augmentation and each epoch's shuffle, and correct the seeds that a program relies on.

Start with batch_seeds.py, which defines the seeds. Within _dataloader, this package may import only state.
"""
