// Package pipeline turns a dataset into the batches of one rank. Most programs need only [Open]
// with a [Config], and the methods From, Cursor, Stats and Close of its [Pipeline]:
//
//	data, err := pipeline.Open(ctx, "train/*.parquet", pipeline.Config{BatchSize: 64})
//	if err != nil {
//		return err
//	}
//	defer data.Close()
//	for b, err := range data.From(ctx, cursor, epochs) { // the zero cursor starts a run
//		if err != nil {
//			return err
//		}
//		train(b)
//		cursor = data.Cursor(b.Step) // save it with the model
//	}
//
// Every rank (training process) opens the same dataset with the same Config, apart from Config.Rank, and
// iterates over [Pipeline.Epochs]. The ranks never communicate: each computes its own share of every step. To
// resume a run later, save [Pipeline.Cursor] with the model, and pass it to [Pipeline.From]. Remote data is
// prefetched into a disk cache. If the dataset does not fit, the cache keeps the shards that are needed next.
//
// For the terms that describe streaming orders and checkpoints, see the section "Slots, lanes, stages and bookmarks"
// in the documentation of package [github.com/shardfeed/shardfeed/sampler].
//
// # Common jobs
//
// A [Dataset] describes the samples before they are opened. Start with [Files], or with [Own] for
// custom data. The examples show these jobs:
//
//   - [Dataset.Split] holds out rows for a test.
//   - [Mix] draws from several sources by weight.
//   - [Dataset.Pack] joins documents into rows of one length.
//   - [Dataset.Bucket] makes batches of rows that have similar lengths.
//   - [Stream] filters, tokenizes and packs files on the fly, without counting their rows first.
//   - In [Config], Pad and PadMultiple pad lists, Images decodes images, and Transform runs your own
//     code on each batch.
//
// To copy batches to a GPU, pass the method Epochs to pinned.NewFeeder. To train with
// trainer/loop, use the Pipeline as Run.Data, and leave out Run.Order.
//
// [New] makes a Pipeline from custom data instead of files. A program that reads only custom data can get a far
// smaller binary by using the packages sampler, batch and loader directly: see the examples of package loader.
//
// The names that are marked as deprecated exist to support Python's Loader and trainer/loop. They will keep
// working. They are marked only so that pkg.go.dev hides them.
//
// # How a run resumes
//
// A cursor does not list samples. It stores the epoch, the number of finished steps, the global batch,
// the seed, Config.Tail, and a string that describes the order and the data. Step s covers the positions from
// s×G to (s+1)×G-1 of the epoch's order, where G is the global batch. That holds on any number of
// ranks, which only divide those positions among themselves. So resuming is arithmetic.
//
// Take a shuffled run with a global batch of 64 on 2 ranks that stops after 10 steps, at position 640.
// On 4 ranks with the same global batch, Resume returns step 10, and rank 1 reads positions 641, 645,
// and so on. With a global batch of 128, it returns step 5. With 96 it fails, since no step begins at
// 640. Note that Config.BatchSize makes the global batch grow with the ranks, and Config.GlobalBatch
// doesn't.
package pipeline

// # How a batch is made
//
// Start with open.go, which creates a Pipeline, and
// pipeline.go, which has its main methods. The types that do the work share the opened data (opendata.go), and
// have no reference to the Pipeline.
//
// Opening. A Dataset (dataset.go, files.go) is only a description. [Dataset.Open] turns it into a tree
// of views (package internal/view). The leaves are tables of package shards, or streams. Each inner node
// is an operation, such as a selection, and maps its sample numbers to those of the nodes below.
//
// Planning. The plan (plan.go) lists the sample numbers of the top view that this rank reads in each
// step. It reads no rows: package sampler computes any step from the seed, the epoch, the rank and
// the step's index. accumulate.go splits a step into several batches for Config.Accumulation, and
// stream_plan.go saves the file positions of streams.
//
// Open then passes the plan to the streams (stream_setup.go) and to the tables (cachesize.go). From it, a
// table knows which shards to fetch next, and which to evict: see shards.Table.Follow. If the cache cannot hold the
// shards of the first steps, Open normally fails. With Config.Select or the order "sequential", it only warns.
//
// Reading. Epochs runs a loader.Loader, whose workers call Pipeline.fetch for the next steps, and
// which yields the batches in order. Like [Pipeline.Read], fetch calls a skippingReader (read_skipping.go), which
// calls a batchReader (read.go) to make one batch:
//
//  1. After [Dataset.Bucket], each planned sample is a group of rows, so it looks up those rows.
//  2. It waits until any streams have produced their rows.
//  3. It copies the rows into a batch, with view.Reader.
//  4. It decodes images (package internal/imaging), and calls Config.Transform (usercode.go).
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
// internal/runstate rebuilds the order from it. With streams, internal/streamstate does so instead.
//
// Once all checks have passed, Pipeline.setPlan replaces the plan, and passes it to the tables and the streams.
