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
//   - [Dataset.Split] holds out rows for a test, and [Dataset.SplitByClass] holds out the same share of each class.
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
