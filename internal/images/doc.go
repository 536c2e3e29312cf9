// Package images implements the public package shards/images, and the image functions that only the engine and the
// command need. Its subpackages contain the built-in decoders, the kernels, and the types that Python sends.
//
// # How decoding works
//
// Decoding is the most expensive step, so each entry point first determines which region of the image
// it needs. A Decoder gets the region from its Crop. A Recipe and a Replayer apply their operations
// to a canvas (package canvas), which only records crops, a resize and a flip until an
// operation needs pixels. The codec (codec.go) then selects a decoder for the file and requests that
// region, which the resize reads line by line.
//
// A line is a row of pixels, whereas a row is a sample in a batch. The stored image is the image as the
// file encodes it, and the upright image is the result of applying its EXIF orientation. In strict mode,
// decoding fails unless Pillow is certain to produce the same pixels.
//
// # Deferred images
//
// A Replayer is Go's side of the Python package's deferred images, which
// python/shardfeed/_deferred/__init__.py explains as a whole. Python records the calls that a Dataset
// makes to Pillow instead of running them. At the end of a batch it sends the files and the recorded
// operations (package deferred) to the reader process, which calls Replayer.Replay
// (replay.go).
//
// For example, Python has recorded a crop to (100, 50, 400, 350), a resize to 224×224 and a horizontal
// flip, for a JPEG file of 500×375 pixels. Package operations applies the three to a canvas,
// which merges them. Replay asks the decoder only for the 300×300 pixels of the crop, resizes and flips
// them together, and writes the result into memory that it shares with Python. A table from Python may
// turn each byte into a normalized float on the way.
//
// Replay either matches Pillow bit for bit or rejects the image, for example if the file is unusual or
// corrupt. Python then runs the recorded operations in Pillow, so a rejection only costs time.
package images
