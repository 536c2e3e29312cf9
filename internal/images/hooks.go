package images

import (
	"context"
	"image"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/imagehooks"
)

func init() {
	imagehooks.NewReplayer = func() imagehooks.Replayer { return new(replayer) }
	imagehooks.FramedBatches = func(decoder any, limit int) func(context.Context, *batch.Batch, []image.Point) (*batch.Batch, error) {
		return decoder.(Decoder).framedBatches(limit)
	}
	imagehooks.LookupTable = func(decoder any) []byte { return decoder.(Decoder).lookupTable() }
	imagehooks.ByteBatches = func(decoder any, limit int) func(context.Context, *batch.Batch, []image.Point) (*batch.Batch, error) {
		return decoder.(Decoder).byteBatches(limit)
	}
	imagehooks.JPEGLibrary, imagehooks.PNGLibrary, imagehooks.WebPLibrary = turboPath, pngPath, webpPath
	imagehooks.HasFastJPEG = hasFastJPEG
	imagehooks.LacksLibrary = lacksLibrary
	imagehooks.InstructionSet = instructionSet
}
