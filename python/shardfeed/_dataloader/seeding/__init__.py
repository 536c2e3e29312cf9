"""Seed each batch's augmentation and each epoch's shuffle, and warn if a program needs PyTorch's seeds.

Start with batch_seeds.py, which defines the seeds. Within _dataloader, this package may import only state.
"""
