// Package typed stores rows with Arrow's own types. It is the mechanism behind convert and Python's write.
// To write shards, call shards.Create or convert.Write.
//
// # Rows
//
// Some [Rows] have a [Column] for each key. The values of a column come from one or more pieces: a column
// of the source, or the values of one type that Python has made. A [Cell] says which value of which piece a
// row has. So a filter, or a transform that repeats a value, copies nothing until the rows are written.
//
// A [Piece] is a column of a batch, or has values in the encoding of package value. These keep their types
// of numbers, their units and their digits. Package coltype sums them up as a type, and says how that is
// stored.
//
// # Shards
//
// A [Writer] has one set of stored fields. It gives plain keys to package mapped as the columns of batches.
// It passes typed keys on as encoded values, and makes their Arrow arrays when a record batch is full
// (arrays.go). If a key has an exact column, the Writer reads each value back from its array. A value that
// comes back changed goes into the exact column too, as tagged JSON (exact.go).
//
// If later rows need other fields, [Writer.Widen] starts a new Writer, and copies the earlier rows to it. The
// same mechanism resumes a killed run: [Save] notes how much of the open file is complete, and keeps
// the few rows that wait for their record batch. [Saved.CopyTo] reads them all back (saved.go). So the
// shard is its own log, and its bytes are written once.
//
// Deprecated: This is shardfeed's own plumbing. It keeps working, but programs don't need it.
package typed
