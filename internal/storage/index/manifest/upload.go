package manifest

import (
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// UploadDir is the hidden prefix that holds the bookkeeping objects of an unfinished upload.
const UploadDir = ".upload/"

// Limits on the number of parts, and of shards per part. Within these limits, the zero-padded names of uploaded
// shards sort in row order.
const (
	MaxParts      = 100_000
	MaxPartShards = 1_000_000
)

// TokenPattern is a regular expression that matches the tokens returned by NewToken.
const TokenPattern = `[a-p]{16}`

// NewToken returns a random ID for an upload attempt. It contains no digits, which could be mistaken for a shard
// number.
func NewToken() string {
	token := make([]byte, 16)
	rand.Read(token) // it never fails
	for i, b := range token {
		token[i] = 'a' + b%16
	}
	return string(token)
}

// UploadName returns the object name for shard number of the given part, as uploaded by the attempt identified by
// token.
func UploadName(part, number int, token string) string {
	return fmt.Sprintf("part-%05d-%06d-%s.arrow", part, number, token)
}

const tokenOffset = len("part-00000-000000-")

// CopyName returns the object name for a rewritten copy of the uploaded shard name. token identifies the attempt that
// writes the copy.
func CopyName(name, token string) string { return name[:tokenOffset] + token + "-copy.arrow" }

var uploadName = lazy.Regexp(`^part-\d{5}-\d{6}-` + TokenPattern + `(-copy)?\.arrow$`)

// ParseToken returns the attempt token in the name of an uploaded shard, or "" for any other name. An uploaded shard
// is part of a table only if the manifest in its directory lists it.
func ParseToken(name string) string {
	const end = tokenOffset + 16
	if len(name) <= end || !strings.HasSuffix(name, ".arrow") || !uploadName().MatchString(name) {
		return ""
	}
	return name[tokenOffset:end]
}
