"""Collect the information that explains a worker's problems.

diagnostics.py holds what the messages need to know about the loader. stack_dumps.py captures the call stack of a
worker that crashes or hangs. inherited_files.py and inherited_descriptors.py detect files that forked workers share.
"""
