package index

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// Forge builds an index file with valid checksums from the JSON in text and the length histograms in lengths, without
// validating either. lengths may be empty, and must not include its trailing checksum.
// The fuzz tests use Forge to get past the checksums.
func Forge(text, lengths []byte) []byte {
	content := compressWithHeader(text)
	if len(lengths) == 0 {
		return content
	}
	line, body, _ := bytes.Cut(content, []byte("\n"))
	content = fmt.Appendf(nil, "%s lengths:%d\n%s%s", line, len(lengths)+4, body, lengths)
	return binary.LittleEndian.AppendUint32(content, crc32.Checksum(lengths, crc32.MakeTable(crc32.Castagnoli)))
}
