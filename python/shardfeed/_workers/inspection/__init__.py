"""Inspect the user's objects without running their code.

reach.py finds the objects. generators.py and init_generators.py look for random number generators among them.
attributes.py detects changed attributes, code_usage.py finds the attributes that a method uses, and
large_containers.py finds the lists and dicts that cost workers the most memory.
"""
