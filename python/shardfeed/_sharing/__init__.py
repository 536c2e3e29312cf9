"""shardfeed.shared: a read-only list or dict whose memory does not grow with the number of workers or ranks.

Reading a Python object changes its reference count, so a forked worker gradually copies every object that it reads. We
store each item as a pickle instead, called a record. All records are in one block of memory that no process writes to.

containers.py  defines shared and its two containers, and how they are pickled
records.py     pickles items into a block, and reads them back
blocks.py      keeps a block in an anonymous file, which other processes can map
ranks.py       lets the ranks of a machine use one file for identical blocks
edits.py       raises an error if an edit to an item is lost
write_only.py  tells a lost edit from a temporary one, by the program's source code
calls.py       attaches sampled items to one call of __getitem__

A block exists only in memory, so its layout may change. The stored format is a container's pickle, which is a call of
shardfeed.shared with a plain list or dict.
"""
