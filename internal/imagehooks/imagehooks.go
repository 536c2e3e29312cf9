// Package imagehooks gives the engine and the command the functions of package shards/images that users don't need.
// They share that package's private decoders, so they are defined there, and it sets the variables when it is
// initialized. A package that uses them must therefore import shards/images too.
package imagehooks

import (
	"context"
	"image"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/images/deferred"
)

// A Replayer runs Pillow operations that the Python package has recorded. See "Deferred images" in
// shards/images/doc.go.
type Replayer interface {
	Replay(inputs []deferred.Input, widthFirst bool)
}

var (
	// NewReplayer returns a Replayer that is safe for concurrent use.
	NewReplayer func() Replayer

	// FramedBatches is like the method Batches of decoder, which must be an images.Decoder. The returned function also
	// accepts a separate Decoder.Frame for each row.
	FramedBatches func(decoder any, limit int) func(context.Context, *batch.Batch, []image.Point) (*batch.Batch, error)

	// LookupTable returns, for each channel, the 256 floats that decoder, an images.Decoder, makes of 8-bit values. It
	// returns nil if no table can reproduce the decoder's output.
	LookupTable func(decoder any) []byte

	// ByteBatches is like FramedBatches for a decoder that has a LookupTable, but the returned function leaves the
	// pixels as Uint8, unless the batch contains a 16-bit image.
	ByteBatches func(decoder any, limit int) func(context.Context, *batch.Batch, []image.Point) (*batch.Batch, error)

	// JPEGLibrary, PNGLibrary and WebPLibrary return the file names of libjpeg-turbo, libdeflate and libwebp. If a
	// library cannot be loaded, the error says what to install.
	JPEGLibrary, PNGLibrary, WebPLibrary func() (string, error)

	// HasFastJPEG reports whether the built-in JPEG decoder is available on this CPU.
	HasFastJPEG func() bool

	// LacksLibrary reports whether file is a JPEG file that only Go's standard library can decode on this machine.
	LacksLibrary func(file []byte) bool

	// InstructionSet returns the instructions that resize, transform and store images: "AVX2", "NEON" or "scalar".
	InstructionSet func() string
)
