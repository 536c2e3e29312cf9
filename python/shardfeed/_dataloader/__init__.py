"""The class DataLoader: PyTorch's, with another iterator. Only this package imports torch at the top.

iterator begins a pass, of indexed for a map-style Dataset or of iterable. The pass makes tasks, and fetching has
them read, here or in workers, by the readers that work starts. The pass notes its progress in a record. position
keeps the records of a loader, and stores one as the state_dict.
"""
