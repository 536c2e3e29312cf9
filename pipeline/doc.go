// Package pipeline turns a data set into the batches of one rank. Most programs need only [Open]
// with a [Config], and the methods Epochs, Cursor, Resume, Stats and Close of its [Pipeline].
//
// It assembles the other packages: shards reads rows, sampler orders them, images decodes them and
// loader prefetches. Remote data is fetched ahead of the loop. If the cache is too small for all of
// it, it keeps the shards that are needed next.
//
// A [Dataset] selects, mixes and packs samples first. A [Stream] filters, tokenizes and packs files
// that were never counted.
//
// To copy batches to a GPU, pass the method Epochs to pinned.NewFeeder. To train with
// trainer/loop, use the Pipeline as Run.Data, and leave out Run.Order.
//
// [New] takes the program's own data. If that is all you read, the packages sampler, batch and loader
// do the same job in a far smaller binary: see the examples of package loader.
//
// Methods that say that they are plumbing serve Python's Loader and trainer/loop.
package pipeline
