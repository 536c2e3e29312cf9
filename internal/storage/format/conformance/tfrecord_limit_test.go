package conformance_test

import (
	"encoding/binary"
	"hash/crc32"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
)

func TestLargeTFRecordReportsSizeLimit(t *testing.T) {
	head := binary.LittleEndian.AppendUint64(nil, 1<<30+1)
	sum := crc32.Checksum(head, crc32.MakeTable(crc32.Castagnoli))
	head = binary.LittleEndian.AppendUint32(head, (sum>>15|sum<<17)+0xa282ead8)
	_, message := formattest.Case{Files: []string{"a.tfrecord", string(head)}}.Read(t)
	if !strings.Contains(message, "size limit of 1 GiB") {
		t.Errorf("got %q, want an error about the size limit", message)
	}
}
