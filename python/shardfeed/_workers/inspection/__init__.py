"""Inspect the user's objects without running their code.

Modules:
    reach               walks the object graph, and distinguishes user code from library code
    generators          detects random number generators that are used without being seeded
    init_generators     finds and reseeds the generators that worker_init_fn creates or seeds
    attributes          takes snapshots of attribute values, to detect later changes
    code_usage          statically finds the attributes that a method reads or modifies
    large_containers    finds the lists and dicts that cost forked workers the most memory
"""
