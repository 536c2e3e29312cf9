// Package remote has what the packages of the stores share with package source: the interfaces
// [Server] and [Store], the connections, retries, errors and checksums.
//
// # Failures
//
// Requests go through [Try] (retry.go). After a failure, classify (failures.go) says whether it is
// permanent, a rate limit, an outage or something else, and a backoff chooses the wait. An outage is
// waited out for 5 minutes, but only if the address is known to be right. For example, if a bucket has
// answered the listing and then refuses connections, the waits double from 0.1 to 10 seconds until it
// is back. If the first listing is refused, the address may be mistyped, and Try gives up after 4
// tries, within a second.
package remote
