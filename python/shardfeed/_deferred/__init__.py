"""Record a Dataset's calls to Pillow and torchvision, and compute them in Go for a whole batch.

_native replaces the transforms that it recognizes: Go generates their random numbers, and their Python code
doesn't run. Most programs, however, have a custom Dataset or custom transforms, which cannot be recognized. That
code still ends up calling the same few functions: Image.crop, Image.resize, to_tensor and so on. So this package
lets all user code run, including its random number generation. It intercepts only those functions, with handlers
that record the call without computing any pixels.


Terms

  - A reader is the object that loads batches, in a worker or in the main process: a Loader's BatchBuilder, or a
    DataLoader's MapReader or IterableReader.
  - A spec (ImageSpec) describes how to compute an image. It consists of a source, which is a JPEG file or a copy
    of some pixels, and a list of operations.
  - A deferred image is a Pillow image that has a spec instead of pixels. A pending tensor is a tensor whose values
    have not been computed yet. Images and tensors that hold real data are called ordinary.
  - A core is the C object in which Pillow stores an image's pixels.
  - To divert a library function is to intercept its calls and pass them to a handler.
  - To force a value is to compute it before the batch ends, because user code needs it.
  - To replay a spec is to compute it with Pillow instead of Go.


From the call to the pixels

A reader loads each batch inside Recorder.batch (recorder.py). That starts a Recording (recording.py) for the
current thread, and diverts the functions to their handlers (handlers.py) until the batch ends. Suppose that a
Dataset returns

    to_tensor(Image.open(path).convert("RGB").crop((100, 40, 500, 440)).resize((224, 224)))

for a 640×480 JPEG file, and that a batch has 32 samples.

 1. Image.open runs as usual, and parses only the header. On slow storage, _imaging/whole_files.py reads it whole.
 2. The convert handler loads the image. The load handler reads the file's bytes, and jpeg.py checks that Pillow
    would decode them without an error. Instead of pixels, the image then gets an ImageSpec (specs.py) with those
    bytes and no operations. It remains a normal Image object with the correct mode, size and info (images.py).
    convert adds no operation, since the image is already RGB.
 3. crop and resize each return a new deferred image, whose spec has one more ImageOperation:
    ("crop", (100, 40, 500, 440)), and then ("resize", (224, 224, 3)), where 3 is the bicubic filter.
 4. to_tensor returns a pending tensor (tensors.py), which has a shape but no memory. It holds the spec, and a
    LookupTable (tables.py) that maps each of a channel's 256 values to a float. A later normalize would only
    change the table.
 5. The collate function calls torch.stack, which returns another pending tensor. It records the position of each
    of the 32 images.
 6. The batch ends, and Recording.finish finds the deferred images and tensors that are still alive. Only the
    stacked tensor is, so the intermediate images are never computed. Shared memory is allocated for its
    32×3×224×224 floats. One Request (request.py) sends the 32 files, their operations and the table through
    NativeRunner.compute to the reader's Go process.
 7. There, images.Replayer decodes each file, crops and resizes it with Pillow's rounding, looks up the floats,
    and writes them to the sample's row of the stacked tensor. The Go package internal/images/deferred describes the
    request.
 8. The stacked tensor is converted to an ordinary tensor in place. In a worker, it uses the shared memory
    directly, so the training loop receives it without a copy. Without workers, it is copied once.

If the Dataset returned the resized image instead of a tensor, Recording.finish would compute its pixels and attach
them to the image. Without convert, the crop handler would load the JPEG file, which defers it, and then record the
crop. Loading a PNG file decodes it, so Pillow would crop that image immediately.

Tensor operations are recorded too. decoding.py returns a pending tensor for decode_image. tensor_values.py
explains how a pending tensor describes its values, and tensors.py lists the calls that are recorded. Calls that
only move values are folded into the strides with which Go writes an image (tensor_views.py, tensor_copies.py).
Arithmetic is folded into the lookup table (tensor_arithmetic.py).

Image.new returns a lazy canvas, so that pasting a deferred image onto it reduces to cropping and padding. The
image processors in transformers start by calling numpy.array(image). processors.py explains how the image stays
deferred nevertheless.


When Pillow does the work

  - A handler records a call only if it is certain to succeed, and to match Pillow bit for bit. Any other call runs
    as usual, and raises its usual errors. So Pillow decodes PNG files and progressive or corrupt JPEG files. An
    expensive operation on one of those images, such as resize, can still be deferred, with a copy of the pixels as
    its source.
  - Any other use of the pixels, such as numpy.asarray(image), forces them, with a call to Go for that image alone.
    The user's image or tensor remains the same object.
  - Go rejects a result that might not match Pillow exactly. specs.replay then runs the same operations in Pillow,
    and the result is written to the same memory. Pillow also takes over if the Go process fails, or if another
    thread or a forked process needs the pixels. It then computes all live images with that source together, so
    that a thread pool doesn't decode an image once per tile.
  - A Pillow build may round some operations differently than Go. rounding.py finds them, and their handlers record
    nothing.
  - Nothing is deferred if SHARDFEED_NATIVE is 0 or a library is monkey-patched. The same applies if the self-check
    fails, which compares each kind of operation in Go and Pillow before the first image is deferred (check.py).
  - Starting Go and running the self-check delay the first batch, and small files benefit little. So small files
    aren't deferred during a loader's first samples (recorder.py).
  - Recording has overhead. cost.py estimates whether it is certain to speed up or slow down a batch, and the
    Recorder pauses after a slowdown. In all other cases, trials.py measures the CPU time of batches with and
    without recording, and chooses the faster mode.


Invariants

  - Deferral is invisible to user code, which gets exactly Pillow's pixels, and Pillow's errors at the same call.
  - A spec is immutable, and owns a copy of its source. So user code may modify or delete the file or the original
    image.
  - Pillow can replay every spec.
  - The total size of the sources waiting for Go is limited. At the limit, Go computes the live images in
    mid-batch. A pending tensor stays pending, with its computed image as its new source.
  - Nothing stays deferred beyond its batch: every value that is alive at the end is computed.

tensors.py and its helper modules import torch, so handlers.py imports them only when user code converts an image
to a tensor.
"""

from .recorder import Recorder, all_diversions
from .recording import is_pending

__all__ = ["Recorder", "all_diversions", "is_pending"]
