// Package source lists and reads files on a local disk, in an object store, on the Hugging Face Hub or on a web
// server. It also writes objects. It is independent of file formats, and hides the kind of storage from its callers.
//
// # Terms
//
//   - A listing is the set of files that match a path, a pattern or a URL.
//   - A version tag, or tag, is a string that changes whenever a file's content does, such as an ETag.
//   - A span is a byte range of a file.
//   - A sibling of a file is another file in the same directory.
//   - A bucket mount is an object store that is mounted as a file system, for example by rclone.
//   - A file is lost if it is missing although its storage is working.
//
// # Files
//
// [List] resolves a path, a pattern or a URL to [File] values. A File records a size and a tag, so it identifies one
// version of the content. [Open] provides random access, and [OpenSequential] reads from start to end. Reads fail if
// the file has changed since it was listed, so a table never mixes two versions.
//
// Each kind of storage has a backend, which the URL scheme selects (schemes.go): disk.go, web.go, hub.go and, for all
// object stores, store.go. Files that are recorded in an index don't need to be listed: see [Inventory] and
// [Locator].
//
// Packages s3, gcs, azure, hub and web implement the protocols. They don't import this package, but build on
// internal/remote, which retries requests and waits out outages. To add an object store, implement remote.Store,
// register it in linked.go and in scheme.All, and run the conformance suite in sourcetest.
//
// [Create], [Get], [Objects] and [Remove] access objects by their exact names (objects.go). Create succeeds only if
// the object does not exist yet; package upload relies on this.
//
// # Listings
//
// A listing is either complete or fails. Repeating pages, a malformed or truncated response, and 2,000 consecutive
// pages without a new entry are all errors (see remote.PageTracker). Remote listings are cached on disk, and don't
// count toward the cache size limit. If the server is down, List quickly falls back to the cached listing, so data
// that is already decoded can be opened offline (listing_cache.go).
//
// Object stores don't normalize keys, so data//b.jsonl may be a duplicate of data/b.jsonl. Keys that contain //, /./
// or /../ after the listed path are therefore skipped and reported, unless the path names their directory
// explicitly, as data/{,/} does. Only keys with the path's literal prefix are examined: data/part-* neither reads
// data//part-1 nor warns about it.
//
// # Downloads
//
// All remote backends read through remoteFile (remote_file.go), using HTTP range requests. Small reads share a buffer
// (read_buffer.go), and large reads are split into parallel requests of 8 MiB. A sequential reader prefetches a few
// requests ahead (sequential.go). A stalled request is hedged: it is sent again, and the first response to finish
// wins.
//
// All datasets in a process share their connections. The limit on concurrent requests is 1,024 or one eighth of the
// open file limit, whichever is lower. A response is accepted only if its size and tag match the listing. When a
// whole file is read, it is verified against the server's checksum, if there is one.
//
// The process caches up to 128 MiB of the data that it downloads while opening datasets, so that decoding doesn't
// fetch it again (range_cache.go). If a server ignores the Range header, whole files are kept in the temporary
// directory while the dataset is open (remote_copies.go). Objects with Content-Encoding: gzip are decompressed
// (encoding.go).
//
// # Mounts
//
// diskFile reads files on both local disks and network mounts (disk_file.go). On slow storage, long reads are split
// into parallel requests (disk_ahead.go). On a bucket mount, that would download the file many times, so reads are
// issued in ascending order instead (disk_bucket.go). The first bytes of a mounted file are cached on disk, so later
// runs don't read them again (header_cache.go).
//
// # Context values
//
// Calls reach this package through the format readers, so settings are passed in the context. [With] creates the
// state that the files of one dataset share: the cache directory, the warning callback, the hosts known to be
// reachable, and cached byte ranges. [WithTimeout] sets how long to retry during an outage. [WithPeeking],
// [WithScanning] and [WithStreaming] declare the access pattern, which determines how much is prefetched and cached
// (range_cache.go).
package source
