// Package hashcode defines the column type hash:N, which gives each value one of N integer codes.
//
// The codes are a stored format, because shards and trained models depend on them.
package hashcode

import (
	"errors"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"
)

// Of returns the code of a value: its XXH3-64 hash with seed 0, modulo n.
func Of(value []byte, n int64) int64 { return int64(xxh3.Hash(value) % uint64(n)) }

// TypeName returns the name of the type that has n codes.
func TypeName(n int64) string { return "hash:" + strconv.FormatInt(n, 10) }

// ParseType returns N if name is hash:N, and 0 if it is the name of another type.
func ParseType(name string) (n int64, err error) {
	kind, digits, _ := strings.Cut(name, ":")
	if kind != "hash" {
		return 0, nil
	}
	count, err := strconv.ParseUint(digits, 10, 63)
	if err != nil || count == 0 {
		return 0, errors.New("the number of codes must be a positive 64-bit integer, as in hash:1000000")
	}
	return int64(count), nil
}
