// Package bookmark defines how the read position of a stream is saved. It opens no files and starts no goroutines.
// Package stream does the reading. For a worked example, see "Slots, lanes, stages and bookmarks" in package sampler.
//
// # Resuming an unchanged stream
//
// A stream divides its files among parallel readers, called lanes. A lane reads its files in passes, and shuffles their
// rows one window at a time. It transforms these input rows into numbered output rows, which it produces in chunks.
//
// A [Bookmark] ties a chunk to the files. For example, it says "output rows 5 to 8 of lane 1 were made from the window
// that begins at row 0 of file 0 in pass 1". To resume at row 6, the lane produces that chunk again and skips one row.
//
// Each rank saves the bookmarks of the lanes that it reads. On a resume, [ResumeState] holds those of all ranks, and
// merges them into a [List] for each lane.
//
// # Resuming with a change
//
// After a change of the transform, the packed length or a file, the chunk would have different rows. So a bookmark also
// stores [PendingInputs], which lists the input rows behind the undelivered output rows, 6 to 8 in the example.
//
// The lane then restarts: it turns its pending inputs into a [Backlog] of input rows, reads those first, and continues
// with its regular passes. Checkpoints include the backlog until the lane has finished it.
//
// # Format
//
// format.go and encode.go describe the saved form. Checkpoints rely on it, so it must not change.
package bookmark
