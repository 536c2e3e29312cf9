// Package view selects, concatenates, mixes and packs tables without copying them, and reads batches
// from the result.
//
// # Terms
//
//   - Custom data is a user's implementation of pipeline.Data.
//   - A unit, or download unit, is the data fetched at once: a shard, a group of shards, or a slice of a large array.
//   - A stream reads files sequentially, without counting their rows first.
//   - A lane is a sequence of a stream's files. Lanes are read in parallel. See "Slots, lanes, stages and bookmarks" in
//     package sampler.
//   - A kept column is one listed in Packing.Keep, such as pixel_values. It need not have one value per token.
//   - With Options.Whole, each cell is an encoded value with its own type. Python uses it to read individual rows.
//
// # The tree
//
// A [Set] is a view of a dataset: it numbers samples from 0, and maps each number to stored data. Sets form a tree,
// which mirrors the operations of a pipeline.Dataset. There are four kinds of node:
//
//   - A leaf has a table (table.go): counted files, a stream, or custom data (custom.go).
//   - A selection maps each sample to one sample of its child (select.go, split.go, split_shards.go,
//     weighted.go).
//   - A join numbers the samples of several children end to end (concat.go, mix.go).
//   - A grouping has a groups.Plan, which maps each sample to several documents of its child. Its
//     samples are packed rows (pack.go) or buckets (bucket.go, givenlengths.go).
//
// Set.resolveSample walks down from a sample until it reaches a leaf or a grouping. Take a table A with 100 rows, a
// table B with 50, and the dataset Concat(A.Select([10, 20, 30]), B):
//
//	join: 53 samples, whose children start at 0 and 3
//	├── selection: 3 samples
//	│   └── leaf A: 100 rows
//	└── leaf B: 50 rows
//
// Sample 1 is in the first child, whose sample 1 is row 20 of A. Sample 7 is in the second child, and
// is row 7-3 = 4 of B.
//
// The tree only maps sample indices to rows. A sampler.Order over the root decides the order in which they are read.
//
// Each set reports the sizes of its shards ([Sizes]), so an order can still read shard by shard. If an operation
// destroys this locality, [Set.ScatteredBy] reports it.
//
// Mix and Weighted define their own order (Set.weightedOrder), which may repeat and omit samples. The length of an
// epoch ([Set.Len]) can therefore differ from the number of samples (Set.numSamples). Mix numbers its samples exactly
// as Concat does, and differs only in that order.
//
// An operation that follows Mix or Weighted may need the same samples in every epoch, and then fixes one draw of them.
// fixeddraw.go finds the rows that such a draw omits, and split_overlap.go refuses a split whose sides share a row.
//
// Each operation also appends a property to the set: a short string such as "a selection of 3 (…)", with a hash of the
// rows. A checkpoint stores the properties (describe.go), so that resuming can detect a different dataset. Their
// wording is therefore a stored format, which package runstate parses.
//
// # Reading
//
// Three types share the work. A schema (schema.go) determines the columns of the batches, a packer (packer.go) builds
// packed rows, and a [Reader] (reader.go) builds all other batches. The Reader calls the other two, and the packer
// calls the schema, but neither calls the Reader.
//
// A Reader reads from the root of the tree. If the root is a plain table, the table builds the batches itself.
// Otherwise a rowGatherer (gather.go) groups the samples by table, and reads one batch from each table. In the example,
// a step with the samples [7, 1, 52] reads row 20 of A, and rows 4 and 49 of B. Reader.merge (merge.go) then copies the
// rows into one batch, in the order of the step, and pads them. A selection from a single table of files needs no
// merge, because that table's batch is already final.
//
// For packed rows, packer.readPacked (pack_batch.go) asks the plan for the pieces of each row, gathers their
// documents (pack_segments.go), and writes the tokens, labels, positions and the columns of Packing.Keep
// (pack_kept_values.go). Package document finds the padding and the sequences within each document (pack_inspect.go).
//
// Buckets require two calls: [Reader.Resolve] expands them into rows, and [Reader.Read] reads those rows. A
// Reader therefore has two numberings: schema.set numbers the buckets, and Reader.rows numbers their rows.
//
// The tables must agree on their columns. The schema checks that (columns.go), and reconciles the
// differences that come only from the file formats (adapt.go): units of time (adapt_times.go), flattened
// structs (adapt_nested.go), fixed-size lists (adapt_tensors.go) and lists that are always empty
// (adapt_empty_lists.go).
//
// [Reader.Follow] (forecast.go) translates the upcoming steps into the rows of each table, so that each table can fetch
// and evict its shards. If a shard is missing or corrupt, [LostFiles] (lost.go) reports which samples are affected, and
// a [Replacer] (replace.go) chooses replacements among the [EligibleRows].
//
// # Streams
//
// A stream is a leaf whose sample numbers mean "row r of lane l" (stream.go). It supports only two operations, packing
// and mixing. A packed stream is still a leaf, because it packs its own rows. A stream's columns are known only after
// [Reader.InferColumns]. [Reader.Await] waits until the lanes have produced the rows of a step.
package view
