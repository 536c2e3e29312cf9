"""Support the code that runs a task in a worker.

Modules:
    context      defines Task, WorkerSpec, WorkerContext and the status array, and prepares a process for user code
    skipping     implements the skip_bad rules that Loader and DataLoader share
    row_names    describes rows in messages, looking through Subset and ConcatDataset
"""
