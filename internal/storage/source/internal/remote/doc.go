// Package remote contains the code shared by package source and the storage clients: the [Server] and [Store]
// interfaces, HTTP connections, retries, errors and checksums.
//
// A session is the state shared by the requests of one dataset (see [With]). A version tag is a string that changes
// whenever a file's content does, such as an ETag.
//
// # Failures
//
// Requests go through [Try] (retry.go). After a failed attempt, classify (failures.go) determines whether the error
// is permanent, a rate limit, an outage or another transient error, and backoff chooses the delay. During an outage,
// Try keeps retrying for 5 minutes, but only if the address is known to be correct. For example, if a bucket was
// listed successfully and then refuses connections, the delay doubles from 0.1 to 10 seconds until it recovers. If
// the very first connection is refused, the address may be mistyped, so Try gives up after 4 attempts, within a
// second.
package remote
