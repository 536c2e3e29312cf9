"""Record what a Dataset does with Pillow and torchvision, and have Go compute it for a whole batch.

_native replaces transforms that it recognizes: Go draws their random numbers, and their Python code doesn't run. But
most programs have a custom Dataset or custom transforms, which cannot be recognized. They all end in the same few
functions, though: Image.crop, Image.resize, to_tensor and so on. So here all of the program's code runs, and draws its
own random numbers. Only those functions are replaced, by handlers that record the call and compute no pixels.


From the call to the pixels

A reader is whatever loads batches, in a worker or in the training loop: a Loader's BatchBuilder, or a DataLoader's
MapReader or IterableReader. Each makes its batches within Recorder.batch (recorder.py). That starts a Recording
(recording.py) for this thread, and diverts the functions to their handlers (handlers.py) until the batch ends. Suppose
that a Dataset returns

    to_tensor(Image.open(path).convert("RGB").crop((100, 40, 500, 440)).resize((224, 224)))

for a JPEG file of 640×480 pixels, and that a batch has 32 samples.

 1. Image.open runs as usual, and reads only the header.
 2. The handler of convert loads the image. The handler of load reads the file's bytes, and jpeg.py checks that Pillow
    would decode them without an error. The image then gets an ImageSpec (specs.py) instead of pixels: those bytes, and
    no operations. It remains an ordinary Image object with the right mode, size and info (images.py). convert has
    nothing to add for RGB.
 3. crop and resize each return a new such image, whose spec has one more ImageOperation: ("crop", (100, 40, 500, 440)),
    and then ("resize", (224, 224, 3)), where 3 is the bicubic filter.
 4. to_tensor returns a pending tensor (tensors.py), which has a shape and no memory. It holds the spec, and a
    LookupTable (tables.py) with the float that each of a channel's 256 values becomes. A later normalize would only
    change the table.
 5. The collator's torch.stack returns another pending tensor, which says where each of the 32 images goes.
 6. The batch ends, and Recording.finish finds the deferred images and tensors that are still alive. That is only the
    stack, so the images in between are never computed. The stack gets shared memory for 32×3×224×224 floats. One
    Request (request.py) sends the 32 files, their operations and the table through NativeRunner.compute to the reader's
    Go process.
 7. There, images.Replayer decodes each file, crops and resizes it with Pillow's rounding, looks up the floats, and
    writes them into the sample's row of the stack. Go's package internal/deferred describes the request.
 8. The pending stack becomes an ordinary tensor in place. A worker's tensor is that shared memory, which the loop gets
    without a copy. Without workers it is copied once.

If the Dataset returned the resized image instead of a tensor, Recording.finish would compute it, and give it ordinary
pixels. Without convert, the handler of crop would load the JPEG file, which defers it, and then record the crop.
Loading a PNG file decodes it, so Pillow would crop that at once.

Recording continues through tensors. decoding.py returns a pending tensor for decode_image. tensor_values.py explains
how a pending tensor knows its values, and tensors.py lists the calls on it that are recorded. Those that only move
values end as the strides with which Go writes an image (tensor_views.py, tensor_copies.py). Arithmetic ends in the
table (tensor_arithmetic.py).

Image.new returns a lazy canvas, so that the paste of a deferred image on it is only a crop and a padding. The image
processors of transformers would begin with numpy.array(image). processors.py explains how they keep an image deferred.


When Pillow does the work

  - A handler records a call only if it is certain to succeed, and to match Pillow bit for bit. Any other call runs as
    usual, and raises its own errors. So Pillow decodes PNG files and progressive or corrupt JPEG files. A costly
    operation on such an image, such as resize, can still be deferred: its spec then begins with a copy of the pixels.
  - Any other use of the pixels, such as numpy.asarray(image), computes them at once, with a call to Go for that image
    alone. This is called forcing. The program's image or tensor stays the same object.
  - Go rejects a result that might not match Pillow exactly. specs.replay then runs the same operations in Pillow, and
    the result goes into the same memory. Pillow also does that if the Go process fails, and if another thread or a fork
    needs the pixels. It then computes all live images of that source at once, so that a pool of threads doesn't decode
    an image for each tile.
  - A build of Pillow may round some operations differently than Go. rounding.py finds them, and their handlers record
    nothing.
  - Nothing is deferred if SHARDFEED_NATIVE is 0 or a library is patched. The same applies if Go and Pillow differ in a
    comparison of each kind of operation, which runs before the first image is deferred (check.py).
  - That comparison and the start of Go delay the first batch, and small files gain little. So they aren't deferred
    among a loader's first samples (recorder.py).
  - Recording takes time too. cost.py estimates whether a batch is certain to save or to lose time, and after a loss the
    Recorder pauses. In all other cases, trials.py measures the CPU time of batches with recording and without, and
    chooses the faster way.


What must stay true

  - The program can't tell: it gets Pillow's bits, and Pillow's errors at the same call.
  - A spec never changes, and owns a copy of its source. So the program may change or delete the file or the first
    image.
  - Pillow can replay every spec.
  - The total size of the sources waiting for Go is limited. At the limit, Go computes the live images in mid-batch. A
    pending tensor stays pending, with its computed image as its new source.
  - Nothing deferred outlives its batch: all that is alive at the end is computed.

tensors.py and the files that only it uses import torch, so handlers.py imports them only when the program converts an
image to a tensor.
"""

from .recorder import Recorder, all_diversions
from .recording import is_pending

__all__ = ["Recorder", "all_diversions", "is_pending"]
