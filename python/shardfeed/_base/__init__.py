"""Small utilities that the rest of the package builds on. They know nothing about loaders or datasets.

call_stack.py    identifies the user's calling line and for loop
devices.py       inspects torch's devices without initializing CUDA
forks.py         resets locks and other state in a forked child
frames.py        sends messages and file descriptors over a Unix socket
hints.py         defines shared type aliases
importing.py     calls a function once the program has imported a module
indices.py       compares and formats a sampler's indices
lazy_pixels.py   lets a Pillow image get its pixels on first use
memory_files.py  creates anonymous files for shared memory
oldest.py        lists the oldest supported versions of other libraries
peeks.py         distinguishes a peek from a training loop
stand_ins.py     treats the results of shardfeed.shared as lists and dicts
system.py        detects the operating system and its features
warning.py       issues warnings that point at the user's line of code
"""
