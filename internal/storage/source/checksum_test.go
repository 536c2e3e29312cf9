package source

import (
	"hash/crc32"
	"math/rand/v2"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

func TestChecksumIsVerifiedForOutOfOrderRanges(t *testing.T) {
	content, random := make([]byte, 20_000), rand.New(rand.NewPCG(1, 2))
	rand.NewChaCha8([32]byte{}).Read(content)
	v := &Inventory{Base: "/data/", Sums: []uint32{crc32.Checksum(content, remote.Castagnoli)}, Tails: []uint32{crc32.Checksum(content[len(content)-tailBytes:], remote.Castagnoli)}}
	for _, flip := range []byte{0, 1} {
		content[7000] ^= flip
		f := File{Name: "s3://bucket/a", Size: int64(len(content)), indexed: &indexEntry{Locator: &Locator{Inventory: v}}}
		var err error
		for _, k := range random.Perm(20) { // the ranges overlap
			err = f.recordDownload(content[1000*k:min(len(content), 1000*k+1000+random.IntN(3000))], int64(1000*k))
		}
		if (err != nil) != (flip == 1) {
			t.Errorf("with %d wrong bits: %v", flip, err)
		}
	}
}
