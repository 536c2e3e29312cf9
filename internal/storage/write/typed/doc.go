// Package typed stores rows with native Arrow types. It implements convert and Python's shardfeed.write.
// To write shards, call shards.Create or convert.Write.
//
// # Rows
//
// A [Rows] value has a [Column] for each key. The values of a column come from one or more pieces. A piece is either
// a source column or a set of values of one type produced by Python. A [Cell] maps a row to a value in a piece, so
// a filter, or a transform that repeats a value, copies nothing until the rows are written.
//
// A [Piece] is either a batch column or a series of values encoded by package value, which preserves numeric types,
// units and precision. Package coltype infers a common type for the values and determines how it is stored.
package typed

// # Shards
//
// A [Writer] has a fixed set of stored fields. It passes plain keys to package mapped as batch columns. It passes
// typed keys as encoded values, and builds their Arrow arrays when a record batch is full (arrays.go). A key may
// have an additional "exact" column for values that its Arrow type cannot represent. The Writer then reads each value
// back from the array, and if it has changed, also stores it in the exact column as tagged JSON (exact.go).
//
// If later rows require different fields, [Writer.Widen] starts a new Writer and copies the earlier rows to it. The
// same mechanism resumes a killed run: [Save] records how much of the open file is complete, and stores the few
// buffered rows that are not yet in a record batch. [Saved.CopyTo] reads them all back (saved.go). The shard thus
// serves as its own recovery log, and its bytes are written only once.
