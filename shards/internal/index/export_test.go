package index

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// Forge returns an index file with correct checksums, even if its JSON or lengths are invalid. lengths
// is empty, or lacks only the checksum at its end.
func Forge(text, lengths []byte) []byte {
	content := compressWithHeader(text)
	if len(lengths) == 0 {
		return content
	}
	line, body, _ := bytes.Cut(content, []byte("\n"))
	content = fmt.Appendf(nil, "%s lengths:%d\n%s%s", line, len(lengths)+4, body, lengths)
	return binary.LittleEndian.AppendUint32(content, crc32.Checksum(lengths, crc32.MakeTable(crc32.Castagnoli)))
}
