package manifest

import (
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// UploadDir has the hidden objects of an unfinished upload.
const UploadDir = ".upload/"

// The names of uploaded shards sort in the order of their rows up to these numbers.
const (
	MaxParts      = 100_000
	MaxPartShards = 1_000_000
)

// Token matches the result of NewToken.
const Token = `[a-p]{16}`

// NewToken returns a random name for an attempt to upload shards. It has no digits, which
// would look like the number of a shard.
func NewToken() string {
	token := make([]byte, 16)
	rand.Read(token) // it never fails
	for i, b := range token {
		token[i] = 'a' + b%16
	}
	return string(token)
}

// UploadName returns the name of a shard that an attempt uploads.
func UploadName(part, number int, token string) string {
	return fmt.Sprintf("part-%05d-%06d-%s.arrow", part, number, token)
}

const tokenOffset = len("part-00000-000000-")

// CopyName returns the name of a shard that takes the place of an uploaded one.
func CopyName(name, token string) string { return name[:tokenOffset] + token + "-copy.arrow" }

var uploadName = lazy.Regexp(`^part-\d{5}-\d{6}-` + Token + `(-copy)?\.arrow$`)

// TokenOf returns the token in the name of an uploaded shard, or "" for any other name.
// Such a shard has rows of a table only if the index.json beside it lists it.
func TokenOf(name string) string {
	const end = tokenOffset + 16
	if len(name) <= end || !strings.HasSuffix(name, ".arrow") || !uploadName().MatchString(name) {
		return ""
	}
	return name[tokenOffset:end]
}
