// Package residency decides which chunks of a dataset are on disk and memory-mapped while the dataset is read. A
// chunk is a range of rows that the cache decodes, stores and evicts together. A step is one batch of the sampling
// order, and the budget is the cache size limit.
//
// The package does no file I/O itself. A [Store], implemented by package cache, decodes, maps and pins the chunks. An
// [Account], implemented by package internal/files/cachedir, reserves their disk space within the machine's budget,
// and deletes them.
//
// # Reading
//
// Each chunk of a [Table] is absent, loading or open. An open chunk is mapped and reference-counted. A reader whose
// chunks are all open only updates the reference counts (readers.go). Otherwise it sends a request to the table's
// manager, and waits. The manager is a single goroutine that makes all decisions (manager.go). It reserves space for
// either all chunks of a request or none, so that ranks cannot deadlock while each holds half of its chunks
// (requests.go). It then loads the chunks in the background (load.go). Concurrent loads are limited per pipeline, and
// memory mappings per process (process.go).
//
// [Table.Follow] sets the sampling order. An order is a pure function, so the manager can compute future steps, and
// knows when each chunk is needed next (schedule.go). It prefetches the chunks that are needed soonest (prefetch.go).
// Every read includes its step number, from which the manager tracks the current position. Prefetching begins once
// the first step has received its chunks, and does not cross into the next epoch.
//
// # Eviction
//
// Account.Reserve first deletes data that no process is using. If that does not free enough space, the manager evicts
// open chunks of its table (manager.evict in evict.go). It picks the chunk whose next use is furthest away, as in
// Bélády's algorithm, or the oldest chunk if the order is unknown. It never evicts a chunk that is being read.
// manager.closeChunk unmaps the chunk, which drops this table's pin, and calls Account.Release. Release deletes the
// files, unless another table in any process has pinned or claimed the chunk. In that case no space is freed until
// the other table releases the chunk too.
//
// A failed reservation also asks all other tables on the machine to free space, unless its urgency is Idle. Their
// managers wake up, and evict chunks in the same way (manager.evictForOtherTables). The urgency determines which
// chunks they evict:
//
//	Ahead    a prefetch needs space       chunks needed later than the table's prefetched chunks
//	Waiting  a reader is blocked          prefetched chunks too, except those for the next 8 steps
//	Starved  the reader is still blocked  all chunks that are not being read
//
// A table does not prefetch while another table's request is more urgent than the prefetch.
//
// A reader never waits for space forever. If nothing is left to evict, or no space is freed for 10 seconds (5 minutes
// while other tables are loading), it exceeds the budget with a warning.
//
// For example, suppose that the budget holds three chunks and training is at step 100. A is being read. B is next
// needed at step 900, and C at step 400. Step 130 needs D, so the manager prefetches it. Reserve finds no unused
// data, so the manager evicts B. If another rank has B mapped too, its files stay, and the manager evicts C as well.
// It would not evict a chunk that is needed by step 130; the prefetch would wait instead.
//
// If the order has only one epoch, a chunk that this table decoded is deleted as soon as its last step has been read.
// If all chunks are open and space has never run short, they are also mapped as a single table, which is read without
// reference counting until the first eviction.
package residency
