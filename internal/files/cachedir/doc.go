// Package cachedir manages the cache directory, which all processes on a machine share without a coordinator.
// docs/concepts/cache.md describes it for users.
//
// The directory contains one [Entry] per dataset. An entry holds decoded chunks, a [Copy] of a Python dataset, a
// row-wise copy ([Rows]), or a packing plan. One more entry holds the headers of files on network mounts
// ([HeadersDir]). All kinds use the same mechanisms:
//
//   - [Ensure] lets one process build an item, while the others wait for its [Lock].
//   - An [Account] reserves disk space within the budget, and evicts unused data.
//   - [Seal] writes a seal (a file of checksums), and [Check] uses it to detect corruption, since cache files are not
//     synced.
//
// # The budget
//
// The budget is the maximum size of the cache: the user's limit or, by default, as much as leaves a tenth of the disk
// free (space.go). Each open table has an Account. It calls [Account.Reserve] with an estimate before it decodes a
// chunk, [Account.Settle] with the actual size afterwards, and [Account.Release] when it unmaps the chunk. So a
// chunk's bytes count first as reserved and then as used. Unless its urgency is [Forced], a reservation succeeds only
// if the used and reserved bytes of all processes still fit in the budget.
//
// # The ledger
//
// Processes share these numbers through the ledger, the file .shardfeed-budget (ledger.go). It stores the disk usage
// of the whole cache, and one record per account: its entry, and the bytes that it has reserved, has mapped, and is
// waiting for. A process locks byte 0, reads the file, updates the totals and its record, and unlocks byte 0. The
// last process removes the file.
//
// Live records, claims and reservations are marked by byte-range locks on that file, because the kernel releases
// these when a process dies. A record is valid only while its byte is locked. Each chunk is represented by two more
// bytes, far beyond the end of the file: one is locked while an account has claimed the chunk, and the other while an
// account has reserved space for it. So eight ranks that need the same chunk reserve its space only once.
//
// The reservations and claims of a killed process therefore disappear automatically. The recorded usage is only a
// running sum, and may be wrong after a kill or after the user removes files. To correct it, Account.rescan lists the
// cache after a process has joined, and periodically while space is short. It also removes half-written chunks. A
// suspended process keeps its locks, so other processes wait at most 10 seconds for byte 0, and then proceed without
// the lock.
//
// Scanning a large cache is slow, so a process skips the scan for small claims if a recent one found plenty of space
// (recent.go).
//
// # Eviction
//
// This package performs all deletions (evict.go), but only selects data that is not in use. If a reservation does not
// fit, Reserve frees space in this order:
//
//  1. It removes whole entries that have no account, least recently used first.
//  2. Unless the urgency is [Idle], it removes unmapped chunks, oldest first. Idle is for space
//     that no step needs yet, and other tables evict nothing for it.
//  3. It publishes the request in its record, and returns the shortfall. A goroutine in each
//     process watches the ledger, and wakes the accounts that hold chunks (watch.go).
//
// Package internal/storage/cache/residency then takes over, since only a table knows which of its mapped chunks it needs
// last. It unmaps a chunk, and calls Release to have it removed.
//
// Removing a mapped file would free no space, so ledger.removeChunk skips chunks that any process is using. A claim
// protects a chunk from Reserve until Settle. A mapped chunk is protected by a pin: a shared flock on its index.json
// ([PinChunk]), which makes the evicting process's exclusive flock fail. A table that maps all its chunks at once
// protects them with [Account.KeepWhole] instead. If the user removes a mapped chunk anyway, its rows stay readable
// until it is unmapped.
//
// Eviction removes only files that shardfeed provably created: the entry must have shardfeed's CACHEDIR.TAG or
// recognizable content, and the file name must match a layout in entry.go.
//
// # An example
//
// The limit is 1000 MB. 900 MB are used, all by chunks that process Q has mapped. Process P needs a chunk of about
// 200 MB:
//
//	                                          used  reserved
//	P: Reserve fails with a shortfall of 100   900         0
//	Q: wakes, and releases a chunk of 150      750         0
//	P: Reserve succeeds                        750       200
//	P: decodes 180, pins it, and calls Settle  930         0
//
// If Q needs the same chunk while P is decoding it, Q reserves nothing, and waits in Ensure. If P is then killed, its
// 200 MB become free. Q acquires the lock, reserves the space with [Account.EnsureReserved], and decodes the chunk
// itself.
//
// Byte-range locks require Linux. On other systems, or if the file cannot be opened, each process keeps a private
// ledger in memory, and cannot ask the others for space. An account then also pins its entry's CACHEDIR.TAG
// (pin.go). On Windows, mapped files protect their chunk, because they cannot be deleted. Until these pins exist,
// [ProtectEntry] and [ProtectChunk] stand in for the records and claims of a shared ledger (protect.go).
package cachedir
