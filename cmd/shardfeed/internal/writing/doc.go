// Package writing is Go's side of Python's shardfeed.write. Python runs the user's transform
// (python/shardfeed/_writing), and this package stores the results as shards. If the source is files, it
// runs in the process that reads them: see package feed. Otherwise it runs in the hidden command "shardfeed write".
//
// # Parts and tables
//
// Every write is a job of package output, which explains how a job survives a kill, and how its result
// appears all at once. A job has one or more parts, and a process that calls [Write] makes one of them.
//
// A part stores its rows as a series of tables, of one shard each (tables.go). A full table is recorded with
// its totals, and later attempts keep it. The last part to finish joins the tables of all parts (join.go).
// With an executor, the Python process that submits the parts is the driver, and joins them instead. It
// calls [Begin], [Watch] and [Join] (driver.go).
//
// # The exchange with Python
//
// Python first sends a line of JSON with the [Job]. Go answers with a status: how many rows earlier attempts
// have stored, and the probes. A probe is a hash of what the transform made of a few rows. Go only stores
// it. Python computes those rows again, so that it notices if the source or the transform has changed. If
// all is well, it confirms with a line, and sends the remaining rows.
//
// Rows come as a series of blocks, which ends with an empty one (block.go). A block has the values that Python
// has made, and refers to the source's rows for all others. It either begins with those rows as Arrow data, or
// a worker has given it to [Held], and the input has only its number. If the input ends early, Python has failed
// or was killed, and the part stays unfinished.
//
// # Types widen
//
// Python's rows have no schema, so any block may need wider types than the ones before: floats after
// integers, or lists of another length. Package coltype computes types that hold all rows so far, or
// fails if there are none. If their fields differ from those of the open table, package typed writes that table
// again. Finished tables keep their fields until the join, where output.Fit rewrites those that differ.
//
// # Resuming
//
// A resume must neither lose nor repeat a row, although a row of the source may give no row, or several. So
// the totals count both the stored rows and the rows of the source that are used up. In a folder, the open table is
// saved several times a second, and when the input ends. A resume continues after the last intact save.
// In an object store, it continues after the last finished table. If another attempt overtakes
// this one there, [Write] returns [ErrOvertaken], and Python calls it again as a resume.
//
// For example, four rows of the source give 1, 0, 2 and 1 rows, which Python sends as one block. With two rows
// in a shard, the first table ends in the middle of source row 2. Its totals are Rows 2, Used 2 and Begun 1.
// Suppose that a kill leaves only this table. The next attempt tells Python to start at source row 2, which
// gives its two rows again. Go drops the first of them, because it is stored already (source.go).
//
// # Earlier releases
//
// A job that v0.2.0 or v0.3.0 has begun goes on in their way: Python encodes all values as flat columns and
// exact ones, and a log keeps the open table. The files released_*.go have that code.
package writing
