"""Send an iteration's tasks to readers, in worker processes or in the main process, and return the results.

Start with fetching.py. Within _dataloader, this package may import state, seeding, tracking and reading.
"""
