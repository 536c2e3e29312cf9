"""The class DataLoader: PyTorch's, with another iterator. Only this package imports torch at the top.

iterator begins a pass, which makes tasks. fetching has a reader do them, here or in a worker that work prepares.

    Dataset            pass       reader
    map-style          indexed    samples
    IterableDataset    iterable   streams

samples has faster ways for two Datasets: photos for an ImageFolder, and gathering for a TensorDataset.
seeding chooses between our seeds and PyTorch's, and differences warns if ours change what a program means.

A pass notes its progress in a record. position keeps the records of a loader, and stores one as the state_dict.
To resume, a pass replays the record, and refusals compares the two.
"""
