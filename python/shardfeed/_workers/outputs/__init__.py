"""Handle what the user's code returns or raises.

results.py converts a transform's return value to rows, and copying.py copies rows that the code may reuse. errors.py
sends an exception to the training process.
"""
