"""The class DataLoader: PyTorch's, with another iterator, which can save its position and resume from it.

An iteration is one `for batch in loader`, and the loop is the user's training loop. For each iteration, Iterator (iterator.py)
makes an Iteration, which produces tasks and notes their results in a Record. A fetcher (fetching.py) has a reader do the
tasks: in the worker processes of _workers, or in the loop's process. No feed is involved, and nothing is sharded.

    Dataset            the loop's side                           the reader's side
    map-style          MapIteration (map_iteration.py)           MapReader (map_reader.py)
    IterableDataset    IterableIteration (iterable_iteration.py) IterableReader (iterable_reader.py)


PyTorch's calls

A program's shuffles depend on who draws from a generator, and when. So an iteration makes PyTorch's calls in PyTorch's order:

 1. iter(sampler), where the sampler is the batch sampler if there is one.
 2. One draw of the base seed, from the loader's generator or else torch's global one. The workers' seeds follow from it.
 3. With workers, _reset(loader, first_iter), which calls iter(sampler) again. first_iter is True when the workers are new.
    Persistent workers begin their later iterations here, with first_iter False, and keep their base seed.
 4. One call of _next_index, and so one next on the sampler's iterator, for each batch. Without workers, that happens when the
    loop asks for the batch. With workers, it happens prefetch_factor * num_workers times at once, and then once for each batch
    that the loop gets.

Iterator._draw_as_torch makes the first three by calling PyTorch's base class, and MapIteration.task the fourth. Frameworks
patch these methods of the base class, so the arguments matter too: SpeechBrain advances the sampler in __init__, and keeps that
position only if _reset gets first_iter=True. A replay takes its indices from the sampler directly, without _next_index.

Patches of PyTorch's two iterator classes, its fetchers or its worker loop can't apply, because we don't run that code.
torch_iterator.py detects them. Under python -m shardfeed, the loader then uses PyTorch's own iterator, which saves no position,
and shardfeed.DataLoader warns that the patch has no effect. Both use PyTorch's iterator if multiprocessing_context doesn't start
real processes.


The record

A sampler's iterator can't be saved: it is usually a running generator function. So a state holds what is needed to run it
again, and checksums to tell whether that has worked. This is the Record (record.py). Position (position.py) keeps the
current one, and state_dict returns it as one string.

A record has up to three Snapshots. Each holds the sampler's epoch, the states of the global generators, and those of the
generators that the loader and its samplers own, which SamplerStack finds. start is from before the last iter(sampler),
first from before the first next, and now from the call of state_dict. A sampler may draw in iter or in its first next, and
the program may draw in between, so a replay needs both start and first. The record also has the base seed, the number of
batches that the sampler has yielded (drawn), a checksum of their indices, and how many of them the loop has got (given).


Resuming a map-style Dataset

load_state_dict only sets the sampler's epoch and the loader's and samplers' own generators to now, and keeps the record.
(Samplers with states are the exception, at an epoch's end: see finish_loaded.)
The next iter(loader) replays it, in MapIteration.resume. The replay reads no samples. It restores start, calls
iter(sampler), restores first, and takes drawn batches of indices. Those that the loop hadn't got become the first tasks.
Then it gives the program its global generators back.

For example, take 10 rows with batch_size=2, shuffle=True, num_workers=2 and prefetch_factor=1. The loop saves after two
batches. The workers are two batches ahead, so given is 2 and drawn is 4. The replay draws batches 0 to 3, drops 0 and 1,
and submits 2 and 3. Batch 4 comes from the same iterator of the sampler, as in a run that never stopped.

resume_checks.py then compares the checksum, the number of batches in the epoch, and a checksum of the Dataset's length and
parts with the saved ones, and a difference raises ValueError. Before that error, the samplers get
their own saved states, and the replay runs again (sampler_states.py). If the loop had changed them, they get their
latest states afterwards (sampler_trial.py). On the same number of ranks, another rank's indices
aren't compared, and its state is refused if the sampler's generators have other seeds. On another number, each rank computes
the saved rank's indices, which needs one of the samplers in shares.py. If nothing is left of the saved iteration, or the
program has set a later epoch, the next epoch begins instead, on any number of ranks.

At the end of an epoch, a replay only serves to bring the sampler to that point, and it could undo what the program has changed
since the load. The table in resume_rules.py decides whether to replay, from the facts that history.py collects.

A sampler may make collective calls in __iter__, so all ranks must call iter(sampler) equally often, even if they take different
paths through a resume. resume_rules.py gives each stage of a resume a number of calls, from facts that all ranks share, and
lockstep.py pads the calls that a rank doesn't need.

Augmentation needs no replay. Each task has a key that names its position in the run, and MapReader seeds the global
generators from that key, so a batch has the same random numbers in any worker and after a restart.
map_reader.py has the rule. With SHARDFEED_SEEDS=pytorch, each worker is seeded only once, as in PyTorch,
and a resumed run has the same rows with other augmentation. seed_warnings.py warns if our seeds change what a program means.


Resuming an IterableDataset

Here the Dataset chooses the rows, and each worker reads its own copy, so each copy is replayed. Every batch comes with a
Mark: how many batches that copy has read, their checksum, and a Bookmark from which it can be read again. The record keeps
each worker's mark from the last batch that the loop got, so prefetched batches don't count. If the Dataset has a usable
state_dict, the bookmark has that state from at least one batch before the mark. If not, it is the start of the iteration.

For example, the loop has got five batches from two workers, so their marks have 3 and 2 reads. With state_dict, worker 0
loads its state from after two batches, reads the third again, and compares the checksum. Without, it restores the
generators and reads all three again. Worker 1 does the same for its two, and then gives the next batch.

IterableIteration.resume drives this. If a loaded state leads to another batch, DataLoader.load_state_dict says what
happens, and iterable_reader.py how. The numbers of ranks and workers must be the saved ones.


What must stay true

  - The fields of a Record, the fingerprints and the seeds are stored formats.
  - A replay restores the program's global generators. Without workers, one that only the IterableDataset uses keeps its
    replayed state.
  - A resume makes no collective call of its own, and calls iter(sampler) equally often on all ranks.
  - Each row of RULES has a scenario in test_resume_rules.py. Each warning about a resume has a test in test_resume_advice.py
    that follows its advice.
  - A loader has only PyTorch's attributes. Its Position is kept beside it (identity.py).
  - Only this package imports torch when it is imported itself.

MapReader has faster ways for three kinds of Dataset: tensor_dataset.py for a TensorDataset, and image_folder.py and
image_arrays.py for torchvision's, through _native. Both readers run all other code under a Recorder of _deferred.
"""
