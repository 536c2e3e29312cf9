// Package source lists and reads files on a disk, in an object store, on the Hugging Face Hub or on a
// web server. It also writes objects. It knows nothing of formats, and the packages above it needn't
// know a file's kind of storage.
//
// # Files
//
// [List] turns a path, a pattern or a URL into [File] values. A File has a size and a tag, such as an
// ETag, and so stands for one version of the content. [Open] reads it at any offset, and
// [OpenSequential] from start to end. Reads fail if the file has changed since the listing, so no table
// mixes two versions.
//
// Each kind of storage is a backend, chosen by the URL's scheme (schemes.go): disk.go, web.go, hub.go
// and store.go. The last serves all object stores. The files of an index need no listing: see
// [Inventory] and [Located].
//
// The protocols are in the packages s3, gcs, azure, hub and web. They don't import this package, but
// internal/remote, which retries requests and waits out outages. A new object store implements
// remote.Store, gets a line in linked.go and in scheme.All, and passes the suite in sourcetest.
//
// [Create], [Get], [Objects] and [Remove] work on objects by their exact names (objects.go). Create
// succeeds only if the name is free, which package upload builds on.
//
// # Listings
//
// A listing is whole, or it is an error. remote.Paging refuses pages that go in a circle, an answer that is no
// listing or is truncated, and 2,000 pages in a row without a new entry. Remote listings are stored in the
// cache, outside its budget. If the server is down, List soon returns the stored one, so data that is
// already decoded opens offline (offline.go).
//
// A store keeps a key such as data//b.jsonl as it is, and that may be a copy of data/b.jsonl. So keys with
// //, /./ or /../ below the path are left out with a warning, unless the path spells out their folder, as
// data/{,/} does. Only keys that begin as the path does are seen: data/part-* neither reads data//part-1
// nor warns of it.
//
// # Downloads
//
// All remote backends read through remoteFile (remote_file.go), with HTTP range requests. Small reads
// share a buffer (read_buffer.go), and large ones are split into parallel requests of 8 MiB. A
// sequential reader keeps a few requests ahead (sequential.go). A request that stalls is sent a second
// time, and the first answer counts.
//
// All data sets of a process share their connections, and send at most 1,024 requests at once, or an eighth
// of the limit on open files. A response is used only if its size and tag are those of the listing. If the
// server has a checksum of a file that is read whole, the download is compared with it.
//
// The process keeps up to 128 MiB of what it has downloaded to open data sets, so that decoding needn't
// fetch it again (range_cache.go). If a server ignores Range, whole files stay in the temp directory while
// the data set is open (copies.go). Objects with Content-Encoding: gzip are decompressed (encoding.go).
//
// # Mounts
//
// A file on a network mount is read by diskFile (disk_file.go), as one on a disk is. If the storage is slow, long reads are
// split into parallel requests (disk_ahead.go). On a bucket mount that would fetch the file many times, so there reads
// ascend instead (disk_bucket.go). The first bytes of a mounted file are stored beside the listings, and a later start
// doesn't read them again (remember.go).
//
// # The context
//
// Formats stand between the user's options and this package, so settings travel in the context. [With]
// starts what the files of one data set share: the cache's directory, the hook for warnings, the hosts
// that have answered, and bytes that will be read again. [WithTimeout] sets the time for outages.
// [Peeking], [Scanning] and [Streaming] say why a file is read, which decides how much is fetched ahead
// and kept (range_cache.go).
package source
