// Package indexing writes the index of a data set, in one process or in several. Package index has the
// format of that file, and package cache opens it.
//
// A [Job] has the steps of package job (job.go). Each process scans its share of the files with
// cache.Survey, which logs what it learns in notes. The process then publishes its notes, in a folder
// beside the index or in an object store (job_remote.go). The last one scans all files with the notes of
// all, so it reads only what these lack. A killed process goes on from its notes in the same way.
//
// The index gets the result of that scan. If whole values differ from flat columns, it gets a second
// scan's result as well. It also gets the checksums of local files (indexer.go), and the lengths of
// lists (lengths.go).
package indexing
