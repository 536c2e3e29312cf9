package shards

import "github.com/shardfeed/shardfeed/internal/storage"

// See package storage.
type (
	Listing      = storage.Listing
	IndexOptions = storage.IndexOptions
	LostError    = storage.LostError
	Options      = storage.Options
	Progress     = storage.Progress
	Origin       = storage.Origin
	OriginFile   = storage.OriginFile
	SplitError   = storage.SplitError
	Stream       = storage.Stream
	StreamFile   = storage.StreamFile
	WindowLimit  = storage.WindowLimit
	Scanner      = storage.Scanner
	Window       = storage.Window
	Span         = storage.Span
	Column       = storage.Column
	Table        = storage.Table
	TypedReader  = storage.TypedReader
	Problem      = storage.Problem
	Verified     = storage.Verified
	WriterConfig = storage.WriterConfig
	Writer       = storage.Writer
)

// See package storage.
var (
	Declare         = storage.Declare
	DeclaredInFiles = storage.DeclaredInFiles
	List            = storage.List
	OpenExact       = storage.OpenExact
	WriteIndex      = storage.WriteIndex
	Join            = storage.Join
	OpenPart        = storage.OpenPart
	Open            = storage.Open
	OpenStream      = storage.OpenStream
	ErrUnsupported  = storage.ErrUnsupported
	Verify          = storage.Verify
	VerifyWith      = storage.VerifyWith
	Create          = storage.Create
)
