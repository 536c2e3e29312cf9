"""What Loader.batches and DataLoader.batches share. Both yield batches by their number in the run, across epochs.

Batch n depends only on the loader's configuration, the seed and n, so nothing is saved, replayed or inferred. Each
epoch gets a new copy of the samplers, with its epoch set and its random number generators seeded for that epoch.

refusals.py        lists the cases in which a number cannot describe the position
sampler_copies.py  copies samplers without copying their Dataset
epochs.py          seeds each epoch's copy, and finds the epoch of a batch number
changes.py         restarts the reading if the Dataset, collator or samplers change between epochs
lengths.py         raises if the length of an epoch changes within a run
sharding.py        raises if ranks get the same batches, and warns about that in a Loader's ordinary iterations
delivery.py        passes the batches to the training loop, and times it for stats()

_loading/numbered.py and _dataloader/numbered.py turn the indices into batches, with the usual readers and workers.
"""
