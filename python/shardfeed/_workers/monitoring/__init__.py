"""Collect the information needed to diagnose worker problems.

Modules:
    diagnostics              holds the loader's rank and Dataset for messages, and prints the messages
    stack_dumps              captures the stack trace of a worker that crashes or hangs
    inherited_files          warns if forked workers read a Python file object that was opened before the fork
    inherited_descriptors    extends that check to files opened by C libraries
"""
