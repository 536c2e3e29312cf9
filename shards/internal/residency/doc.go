// Package residency decides which chunks of a data set are on disk and mapped while it is read. A chunk
// is a run of rows that the cache decodes, keeps and evicts as one.
//
// The package touches no file. A [Store], which package cache implements, decodes, maps and pins the
// chunks. An [Account] of package internal/files/cachedir reserves their room in the budget of the machine,
// and deletes them.
//
// # Reading
//
// To a [Table], a chunk is absent, loading or open. An open chunk is mapped, and has a count of its
// readers. A reader whose chunks are all open only changes these counts (readers.go). Otherwise it
// sends a request to the table's manager, and waits. The manager is one goroutine that makes all
// decisions (manager.go). It reserves room for all chunks of a request or for none, so that ranks can't
// deadlock with half of their chunks each (requests.go). Then it loads them in the background
// (load.go). Tables share the loads of their pipeline, and the mappings of the process (process.go).
//
// [Table.Follow] gives the table the order of the steps. An order is a pure function, so the manager
// can compute the steps to come, and knows when each chunk is needed next (schedule.go). It prefetches
// the chunks that are needed first (prefetch.go). It learns the current step from the readers, since each
// read names its step. Prefetching begins once a step has got its chunks, and stays within the epoch.
//
// # Eviction
//
// Account.Reserve first removes what no process uses. If room is still lacking, the manager evicts open
// chunks of its own table (manager.evict in evict.go). It takes the one whose next use is furthest
// away, as in Bélády's algorithm, or the oldest if it has no order. It never takes a chunk that is
// being read. manager.closeChunk unmaps the chunk, which drops this table's pin, and calls
// Account.Release. That deletes the files, unless another table in any process has pinned or claimed
// the chunk. In that case they stay, and free no room until that table gives them up too.
//
// A reservation that fails is also a demand on all other tables of the machine, unless its urgency is
// Idle. Their managers wake up, and evict in the same way (manager.evictForOthers). The urgency says how
// much they give up:
//
//	Ahead    a prefetch lacks room   chunks needed later than their own prefetches
//	Waiting  a reader waits          also prefetched chunks, but none for the next 8 steps
//	Starved  it has waited a while   all chunks that aren't being read
//
// A reader never waits for room forever. If nothing is left to evict, or no room comes for 10 seconds
// (5 minutes while others are loading), it exceeds the budget, with a warning.
//
// For example, the budget holds three chunks, and the loop is at step 100. A is being read. B is next
// needed at step 900, and C at step 400. Step 130 needs D, so the manager prefetches it. Reserve finds
// nothing unused, and the manager evicts B. If another rank has B mapped too, its files stay, and the
// manager evicts C as well. It would not evict a chunk that is needed by step 130: the prefetch would
// wait instead.
//
// If the order has only one epoch, a chunk that this table has decoded is removed as soon as its last
// step is read. If all chunks are open and room was never short, they are mapped once more as one
// table, which reads without counts until the first eviction.
package residency
