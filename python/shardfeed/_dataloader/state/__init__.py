"""Describe, checksum and serialize what a DataLoader saves: its Record, samplers and Dataset.

Start with record.py, which is the stored format. This package imports no other part of _dataloader.
"""
