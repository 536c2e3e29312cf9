"""Handle the return values and exceptions of user code.

Modules:
    results    converts a transform's return value to a list of rows, and chains the transforms of write()
    copying    copies rows, because user code may reuse the objects that it returns
    errors     sends an exception to the training process, even if it cannot be pickled
"""
