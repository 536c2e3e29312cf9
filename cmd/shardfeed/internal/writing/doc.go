// Package writing is Go's side of Python's shardfeed.write. Python reads the source and runs the user's
// transform (python/shardfeed/_writing). It pipes the rows to the hidden command "shardfeed write", which
// calls this package to store them as shards.
//
// # Parts and tables
//
// Every write is a job of package output, which explains how a job survives a kill, and how its result
// appears all at once. A job has one or more parts, and a process that calls [Write] makes one of them.
//
// A part stores its rows as a series of tables, of one shard each (table.go). A full table is recorded with
// its totals, and later attempts keep it. The last part to finish joins the tables of all parts (join.go).
// With an executor, the Python process that submits the parts is the driver, and joins them instead. It
// calls [Begin], [Watch] and [Join] (driver.go).
//
// In a folder, a write from Arrow data or one that can't be resumed has a single table, with many shards.
//
// # The exchange with Python
//
// Python first sends a line of JSON with the [Job]. Go answers with a status: how many rows earlier attempts
// have stored, and the probes. A probe is a hash of what the transform made of a few rows. Go only stores
// it. Python computes those rows again, so that it notices if the source or the transform has changed. If
// all is well, it confirms with a line, and sends the remaining rows.
//
// Rows come as a series of [rowBatch], which ends with an empty one. Arrow data comes in Arrow's IPC format
// instead (arrow.go). If the input ends early, Python has failed or was killed, and the part stays unfinished.
//
// # Columns widen
//
// Python's rows have no schema, so any batch may need wider columns than the ones before: floats after
// integers, or lists of another length. merge (columns.go) computes columns that hold all rows so far, or
// fails if there are none. If they differ from those of the open table, that table is written again. Finished
// tables keep their columns until the join, which rewrites those that differ from the final ones (fit.go).
// keys.go says how a Python value maps to columns.
//
// # Resuming
//
// A resume must neither lose nor repeat a row, although a row of the source may give no row, or several. So
// the totals count both the stored rows and the rows of the source that are used up. In a folder, each batch of
// the open table is also appended to a log (log.go), and a resume continues after the last intact batch
// (restore.go). In an object store, it continues after the last finished table. If another attempt overtakes
// this one there, [Write] returns [ErrOvertaken], and Python calls it again as a resume.
//
// For example, four rows of the source give 1, 0, 2 and 1 rows, which Python sends as one batch. With two rows
// in a shard, the first table ends in the middle of source row 2. Its totals are Rows 2, Used 2 and Begun 1.
// Suppose that a kill leaves only this table. The next attempt tells Python to start at source row 2, which
// gives its two rows again. Go drops the first of them, because it is stored already (source.go).
package writing
