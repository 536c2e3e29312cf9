// Package engine turns a dataset into the batches of one rank. It implements the public package pipeline, whose
// comments describe what users can rely on. The command, including the reader process of Python, calls it directly.
package engine

// # How a batch is made
//
// Start with open.go, which creates a Pipeline, and
// pipeline.go, which has its main methods. The types that do the work share the opened data (opendata.go), and
// have no reference to the Pipeline.
//
// Opening. A Dataset (dataset.go, files.go) is only a description. [Dataset.Open] turns it into a tree
// of views (package view). The leaves are tables of package storage, or streams. Each inner node
// is an operation, such as a selection, and maps its sample numbers to those of the nodes below.
//
// Planning. The plan (plan.go) lists the sample numbers of the top view that this rank reads in each
// step. It reads no rows: package sampler computes any step from the seed, the epoch, the rank and
// the step's index. accumulate.go splits a step into several batches for Config.Accumulation, and
// stream_plan.go saves the file positions of streams.
//
// Open then passes the plan to the streams (stream_setup.go) and to the tables (cachesize.go). From it, a
// table knows which shards to fetch next, and which to evict: see storage.Table.Follow. If the cache cannot hold the
// shards of the first steps, Open normally fails. With Config.Select or the order "sequential", it only warns.
//
// Reading. Epochs runs a loader.Loader, whose workers call Pipeline.fetch for the next steps, and
// which yields the batches in order. Like [Pipeline.Read], fetch calls a skippingReader (read_skipping.go), which
// calls a batchReader (read.go) to make one batch:
//
//  1. After [Dataset.Bucket], each planned sample is a group of rows, so it looks up those rows.
//  2. It waits until any streams have produced their rows.
//  3. It copies the rows into a batch, with view.Reader.
//  4. It decodes images (package imaging), and calls Config.Transform (usercode.go).
//
// If a sample cannot be read and Options.SkipBad allows it, the skippingReader counts it (skip_failures.go), chooses a
// replacement (skip_replacements.go), and reads the step again.
//
// With streams, consumption_counter.go counts the rows and tokens that the training loop receives. The counts are saved
// in cursors, where [Consumed] (consumption.go) reads them.
//
// # How Resume is implemented
//
// resumer (resume.go) compares the cursor with the opened data, and returns a plan and a step. In the
// simple case, that is the plan that Open has made, and sampler.Distributed.Resume does the arithmetic.
//
// The order may also depend on the run's history, such as the earlier weights of a mixture, or the number of shards
// that the order "streaming:auto" chose to read at once. The cursor records that history, and package
// runstate rebuilds the order from it. With streams, streamstate does so instead.
//
// Once all checks have passed, Pipeline.setPlan replaces the plan, and passes it to the tables and the streams.
