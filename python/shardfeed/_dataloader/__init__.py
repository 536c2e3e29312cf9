"""shardfeed.DataLoader: PyTorch's DataLoader with a replacement iterator that can save its position and resume from it.

An iteration is one `for batch in loader`. For each iteration, Iterator (iterator.py) creates an Iteration object, which
produces tasks (requests for one batch) and tracks the progress in a Record. A fetcher (fetching.py) sends each task to
a reader, the object that calls the user's Dataset. Readers run in worker processes, or in the main process if
num_workers is 0. Unlike shardfeed.Loader, this class leaves sharding and reading to the user's sampler and Dataset.

    Dataset            Iteration, in the main process            Reader
    map-style          MapIteration (map_iteration.py)           MapReader (map_reader.py)
    IterableDataset    IterableIteration (iterable_iteration.py) IterableReader (iterable_reader.py)

DataLoader.batches (numbered.py) uses the same fetchers and readers, but none of the machinery for resuming below.

The modules are grouped into these subpackages. Each may import only those listed before it, and none imports the
modules at the top level. pacing.py and stateful.py must not move, because pickles name them.

    state        what is saved: the Record, and the states and checksums of samplers and Datasets
    seeding      the seeds of batches and shuffles
    tracking     the loader's Position, and the rules, checks and warnings for resuming
    reading      the readers' settings, and the code that builds batches
    remote       the worker pool that builds batches on a Dask cluster
    fetchers     running tasks with or without workers
    map_style    iterating over and resuming a map-style Dataset
    iterable     iterating over and resuming an IterableDataset


Matching PyTorch's calls

The shuffle order depends on the sequence of calls to the random number generators (RNGs). An iteration therefore makes
the same calls as PyTorch, in the same order:

 1. It calls iter(sampler), where the sampler is the batch sampler if there is one.
 2. It draws the base seed from the loader's generator, or else from torch's global RNG. Worker seeds derive from it.
 3. With workers, it calls _reset(loader, first_iter), which calls iter(sampler) again. first_iter is True for new
    workers. Persistent workers start their later iterations at this step, and keep their base seed.
 4. It calls _next_index, which advances the sampler's iterator, once per batch. Without workers, this happens when the
    training loop asks for the batch. With workers, it happens prefetch_factor * num_workers times at the start, and
    then once for each batch that the training loop receives.

BaseIterator._init_like_torch performs steps 1 to 3 through PyTorch's base class, and MapIteration.next_task step 4.
Frameworks patch these base class methods, so the arguments matter too. For example, SpeechBrain advances the sampler in
__init__, and keeps that position only if _reset is called with first_iter=True.

We never run PyTorch's two iterator classes or its worker loop, and our readers use its fetcher classes (such as
_MapDatasetFetcher) only in some cases. Patches to any of this code are therefore unsupported, and torch_iterator.py
detects them. A shardfeed.DataLoader then warns. A PyTorch loader that python -m shardfeed has taken over falls back to
PyTorch's iterator, which cannot save its position. Both kinds of loader also fall back to that iterator if
multiprocessing_context does not start real processes.


The saved state

A sampler's iterator is usually a running generator function, which cannot be saved. Instead, we resume by replaying:
running the sampler again from the start of the iteration. A Record (record.py) contains what the replay requires, and
checksums to verify it. Position (position.py) keeps the current record, and state_dict encodes it as one string.

A record contains the base seed, the number of batches that the sampler has yielded (`drawn`), a checksum of their
indices, and the number of batches that the training loop has received (`given`). It also has up to three Snapshots of
the sampler's epoch, the global RNGs, and the RNGs that belong to the loader and its samplers:

  - `start` is taken before the last call to iter(sampler).
  - `first` is taken before the first call to next(), since the program may have used the RNGs after iter(sampler).
  - `now` is taken when state_dict is called.


Resuming a map-style Dataset

load_state_dict keeps the record, and restores only the epoch and the loader's and samplers' RNGs from `now`. The next
iter(loader) runs the replay (map_replay.py), which reads no samples and bypasses _next_index. It restores `start`,
calls iter(sampler), restores `first`, and takes `drawn` batches of indices. Batches that the training loop had not
received become the first tasks. Finally, it restores the program's global RNGs.

For example, take 10 rows with batch_size=2, shuffle=True, num_workers=2 and prefetch_factor=1, and save after two
batches. The workers are two batches ahead, so `given` is 2 and `drawn` is 4. The replay draws batches 0 to 3, discards
0 and 1, and submits 2 and 3. Batch 4 comes from the same sampler iterator, as in an uninterrupted run.

resume_checks.py then compares the indices, the epoch length and the Dataset's structure with the saved run. A mismatch
raises ValueError, and so do other files (data_parts.py). resume_warnings.py checks the epochs that follow, and
position.py recognizes a peek that has consumed the state. map_resume.py handles several special cases:

  - If the samplers have a state_dict, a failed replay is retried with their saved states (sampler_states.py). If the
    training loop had modified the samplers, their latest states are loaded afterwards (sampler_trial.py).
  - If another rank saved the state, with the same world size, the indices are not compared. The state is rejected if
    the two ranks' samplers are seeded differently.
  - If the world size has changed, each rank recomputes the saved rank's indices. This requires one of the samplers
    listed in rank_sharding.py.
  - If the saved iteration has no batches left, or the program has set a later epoch, the next epoch starts instead.
    This works with any world size.
  - A finished epoch may still be replayed, to bring the sampler to the state in which the next epoch starts. That could
    undo changes that the program made after load_state_dict, so the table in resume_rules.py decides, using facts from
    sampler_history.py. For stateful samplers, load_state_dict may run this replay itself (replay_finished_epoch).
  - A sampler may make collective calls in __iter__, so all ranks must call iter(sampler) equally often. resume_rules.py
    fixes the number of calls, and lockstep.py adds dummy calls on ranks that make fewer.

Augmentation is not replayed. MapReader seeds the global RNGs from each batch's position in the run, so a batch gets the
same random numbers in any worker and after a restart (batch_seeds.py). With SHARDFEED_SEEDS=pytorch, each worker is
seeded only once, as in PyTorch, so a resumed run has the same rows but different augmentation. corrections.py changes
the seeds of a program that relies on two batches getting equal or different random numbers.


Resuming an IterableDataset

Here the Dataset chooses the rows, and each worker reads its own copy, so each copy is replayed. Every batch comes with
a Mark: the number of batches that the copy has read, their checksum, and a Bookmark from which reading can restart. The
record keeps each worker's mark for the last batch that the training loop received, so prefetched batches do not count.
If the Dataset has a usable state_dict, the bookmark contains its state from at least one batch before the mark.
Otherwise, the bookmark is the start of the iteration.

For example, after five batches from two workers, the marks count 3 and 2 batches. With a state_dict, worker 0 loads its
state from after two batches, reads the third again, and compares the checksum. Without one, it restores the RNGs and
reads all three again. Worker 1 does the same for its two batches, and then produces the next batch.

IterableIteration.resume coordinates this, and iterable_resume.py handles mismatches. The world size and the number of
workers must be the same as in the saved run.


Invariants

  - The fields of a Record, the checksums (fingerprint.py) and the seeds are stored formats, so they must not change.
  - A replay restores the program's global RNGs, with one exception. Without workers, an IterableDataset shares those
    RNGs with the training loop. If only the Dataset uses one of them, that RNG keeps its state from the replay.
  - Resuming makes no collective call of its own, and calls iter(sampler) equally often on all ranks.
  - Each row of the table in resume_rules.py has a scenario in test_resume_rules.py. Each warning about resuming has a
    test in test_resume_advice.py that follows its advice.
  - A loader has only PyTorch's attributes. Its Position is stored separately (identity.py).
  - This is the only package that imports torch at import time.

MapReader has fast paths for TensorDataset (tensor_dataset.py) and for torchvision's Datasets (batch_builders.py). Both
readers run all other code under a _deferred.Recorder, which moves image operations to Go.
"""
