package pipeline

import "github.com/shardfeed/shardfeed/internal/engine"

// See package engine.
type (
	Config      = engine.Config
	Consumption = engine.Consumption
	Dataset     = engine.Dataset
	Source      = engine.Source
	Packing     = engine.Packing
	KeptColumns = engine.KeptColumns
	Bucketing   = engine.Bucketing
	Images      = engine.Images
	Frames      = engine.Frames
	Data        = engine.Data
	Pipeline    = engine.Pipeline
	SavedOrder  = engine.SavedOrder
	Stats       = engine.Stats
	Streaming   = engine.Streaming
	Rows        = engine.Rows
)

// See package engine.
var (
	ErrClosed   = engine.ErrClosed
	Consumed    = engine.Consumed
	JoinCursors = engine.JoinCursors
	Concat      = engine.Concat
	Mix         = engine.Mix
	MixNamed    = engine.MixNamed
	Keep        = engine.Keep
	Files       = engine.Files
	Borrowed    = engine.Borrowed
	Open        = engine.Open
	New         = engine.New
	Own         = engine.Own
	ParseOrder  = engine.ParseOrder
	Stream      = engine.Stream
)

// See package engine.
const (
	StreamingAuto = engine.StreamingAuto
)
