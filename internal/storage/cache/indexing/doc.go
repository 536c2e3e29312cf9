// Package indexing builds the index of a dataset, in one or several processes. Package index defines the file format,
// and package cache opens indexed datasets.
//
// A [Job] follows the steps defined by package job (job.go). Each process runs one part of the job: it scans its
// share of the files with package cache, and records the results in a scan log (a .notes file). It then publishes the
// log, either in a directory next to the index or in an object store (job_remote.go). The last process to finish
// scans the whole dataset with all the logs, so it reads only the data that they do not cover. A killed process
// resumes from its log in the same way.
//
// The index stores the result of that final scan, in which nested columns are flattened. If keeping them intact
// yields a different table, it stores the result of a second scan too. It also stores the checksums of local files
// (indexer.go) and sequence length histograms (lengths.go).
package indexing
