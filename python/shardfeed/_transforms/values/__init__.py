"""Prepare the values that a transform receives, and recognize those that it returns unchanged.

image_decoder.py  decodes images in a Go process, lazily where possible
passing.py        restores the stored types, such as uint16, of unchanged values
copies.py         marks unchanged values, so that write() can copy them from the source
snapshots.py      detects in-place modifications for copies.py
"""
