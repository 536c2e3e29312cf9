"""Set up the readers that call the user's Dataset, and build their batches, with or without a fast path.

Start with reader_spec.py. Within _dataloader, this package may import state, seeding and tracking.
"""
