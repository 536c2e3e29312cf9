"""Run a program's own torchvision transforms in Go, if it is certain that they are torchvision's.

    folders      finds the ImageFolder and the file behind a row
    arrays       reads the rows of a Dataset that holds its images in memory
    transforms   turns a Compose into operations for Go, and Go's result into the input of the next transform
    wrappers     looks into a class that only calls another transform
    operations   knows each stock transform; arguments reads its attributes
    metadata     reads the info of a Pillow image without decoding it
    stock        finds patches and settings that Go would bypass; originals compares code with its source
    interception diverts functions for _deferred
    runner       is what a reader calls. It makes a plan for a transform, and has check compare that with Python.
    engine       is the reader's Go process, and made holds its results for one batch
    report       carries settings to the readers, and statistics and warnings back to the loop

Nothing here imports torch, torchvision or Pillow before the program has.
"""

from .batch import NativeBatch, SampleJob
from .engine import Location
from .plan import Plan
from .report import Report, Settings, Tally, describe, is_enabled
from .runner import NativeRunner

__all__ = ["Location", "NativeBatch", "NativeRunner", "Plan", "Report", "SampleJob", "Settings", "Tally", "describe", "is_enabled"]
