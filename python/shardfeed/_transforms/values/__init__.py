"""Prepare the values that a transform receives, and recognize those that it returns unchanged.

image_decoder.py decodes images. passing.py preserves the stored types of unchanged values. copies.py lets write() copy
such values from the source, and uses snapshots.py to detect in-place edits.
"""
