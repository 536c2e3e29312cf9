// Package source lists and reads files, on this machine or on a server, and writes objects to stores.
// [List] finds the files of a path, and [Open] reads one. A context from [With] carries what the files of a
// data set share.
//
// # Listings
//
// A listing is whole, or it is an error. paging.go refuses pages that go in a circle, an answer that is no
// listing or is truncated, and 2,000 pages in a row without a new entry. Remote listings are stored in the
// cache, outside its budget, and are used if the server is down (offline.go).
//
// A store keeps a key such as data//b.jsonl as it is, and that may be a copy of data/b.jsonl. So keys with
// //, /./ or /../ below the path are left out with a warning, unless the path spells out their folder, as
// data/{,/} does. Only keys that begin as the path does are seen: data/part-* neither reads data//part-1
// nor warns of it.
//
// # Downloads
//
// All data sets of a process share their connections, and send at most 1,024 requests at once, or an eighth
// of the limit on open files. retry.go decides which failures are tried again, and for how long. A response
// is used only if its size and tag are those of the listing. If the server has a checksum of a file that is
// read whole, checksum.go compares it.
//
// The process keeps up to 128 MiB of what it has downloaded to open data sets, so that decoding needn't
// fetch it again (range_cache.go). If a server ignores Range, whole files stay in the temp directory while
// the data set is open (copies.go). Objects with Content-Encoding: gzip are decompressed (encoding.go).
package source
