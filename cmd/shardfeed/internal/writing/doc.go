// Package writing implements the Go side of Python's shardfeed.write. Python runs the user's transform
// (python/shardfeed/_writing), and this package stores the results as shards. If the source consists of files, this
// package runs in the reader process: see package feed. Otherwise, it runs in the hidden command "shardfeed write".
//
// # Parts and tables
//
// Every write is a job of package output, which explains how a job survives being killed and how its result is
// published atomically. A job is divided into one or more parts, and each call to [Write] writes one part.
//
// A part stores its rows as a series of tables, each of which contains one shard (tables.go). A full table is
// committed together with its totals (row and byte counts), and later attempts keep it. The last part to finish joins
// the tables of all parts into one dataset (join.go). With an executor, the Python process that submits the parts,
// called the driver, joins them instead. It calls [Begin], [Watch] and [Join] (driver.go).
//
// # Protocol
//
// Python first sends the [Job] as a line of JSON. Go responds with a status, which contains the number of rows stored
// by earlier attempts, and the probes. A probe is a fingerprint of the transform's output for a few rows, and is
// opaque to Go. Python recomputes those rows to detect whether the source or the transform has changed. If neither
// has, Python sends an acknowledgment line, followed by the remaining rows.
//
// Rows arrive as a series of blocks, terminated by an empty block (block.go). A block contains the values that Python
// has created, and refers to the source rows for unchanged values. Either the block starts with those source rows in
// Arrow format, or a worker has already put it in a [BlockStore], and the input contains only its ID. If the input
// ends early, Python has failed or been killed, and the part remains unfinished.
//
// # Type widening
//
// Python rows have no schema, so any block may need wider types than earlier blocks did: floats after integers, or
// lists of a different length. Package coltype computes types that can represent all rows so far, or fails if there
// are none. If the resulting fields differ from those of the open table, package typed rewrites that table. Finished
// tables keep their fields until the join, when output.Fit rewrites any that differ.
//
// # Resuming
//
// Resuming must neither lose nor repeat a row, even though a source row may produce zero or several output rows. The
// totals therefore count both the rows stored and the source rows consumed. In a local directory, the open table is
// saved several times a second and when the input ends, and a write resumes after the last intact save. In an object
// store, it resumes after the last finished table. If a concurrent attempt gets ahead of this one there, [Write]
// returns [ErrOvertaken], and Python calls it again to resume.
//
// For example, four source rows produce 1, 0, 2 and 1 output rows, which Python sends as one block. With two rows per
// shard, the first table ends in the middle of source row 2. Its totals are Rows 2, Used 2 and Begun 1. Suppose that
// the process is killed, and only this table survives. The next attempt tells Python to start at source row 2, which
// produces its two rows again. Go drops the first, because it is already stored (source.go).
//
// # Earlier job versions
//
// A job that was started with an earlier format version is checked like any other, but its rows are recomputed. See
// migrate.go.
package writing
