package tables_test

import (
	"encoding/binary"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/testserver"
)

// encodeDocumentIndex returns a Megatron index for documents of uint16 tokens with the given lengths.
func encodeDocumentIndex(lengths ...uint32) []byte {
	order, n := binary.LittleEndian, uint64(len(lengths))
	data := append(order.AppendUint64([]byte("MMIDIDX\x00\x00"), 1), 8)
	data = order.AppendUint64(order.AppendUint64(data, n), n+1)
	for _, length := range lengths {
		data = order.AppendUint32(data, length)
	}
	offset := uint64(0)
	for _, length := range lengths {
		data = order.AppendUint64(data, offset)
		offset += 2 * uint64(length)
	}
	for i := range n + 1 {
		data = order.AppendUint64(data, i)
	}
	return data
}

func TestChangedRemoteTokenIndexIsNoticed(t *testing.T) {
	for pattern, wantRequests := range map[string]int{"": 0, "*.bin": 1, "a.bin": 1} {
		bucket := &testserver.Bucket{}
		server := testserver.StartS3(t, bucket)
		bucket.Put("t/a.bin", make([]byte, 32))
		opts := storage.Options{Cache: t.TempDir(), Documents: true}
		checkFirstLength := func(want uint32) {
			b, err := storagetest.MustOpen(t, "s3://"+bucket.Name+"/t/"+pattern, opts).Read(t.Context(), batch.Step{Samples: []int{0}})
			if err != nil {
				t.Fatal(err)
			}
			defer b.Release()
			tokens := b.Column("tokens")
			if got := len(tokens.Row(0).Data) / tokens.Type.Size(); got != int(want) {
				t.Errorf("%q: the first document has %d tokens, want %d", pattern, got, want)
			}
		}
		for _, first := range []uint32{8, 3} {
			bucket.Put("t/a.idx", encodeDocumentIndex(first, 16-first))
			checkFirstLength(first)
		}
		isIndex := func(r *http.Request) bool { return strings.Contains(r.URL.String(), "a.idx") }
		server.SetFault(testserver.If(isIndex, testserver.Hook(func(http.ResponseWriter, *http.Request) { wantRequests-- })))
		if checkFirstLength(3); wantRequests != 0 {
			t.Errorf("%q: opening the cached dataset takes %d more requests for the index than expected", pattern, -wantRequests)
		}
	}
}

func TestCachedTokensWithoutIndexOpenDuringAnOutage(t *testing.T) {
	bucket := &testserver.Bucket{}
	server := testserver.StartS3(t, bucket)
	bucket.Put("t/a.bin", make([]byte, 32))
	opts := storage.Options{Cache: t.TempDir(), Tokens: 4, TokenType: batch.Uint16, Timeout: time.Millisecond, Warn: func(string) {}}
	online := storagetest.MustOpen(t, "s3://"+bucket.Name+"/t/*.bin", opts).Len()
	server.SetFault(testserver.Status(http.StatusServiceUnavailable, "SlowDown"))
	if offline := storagetest.MustOpen(t, "s3://"+bucket.Name+"/t/*.bin", opts).Len(); offline != online || online == 0 {
		t.Errorf("the dataset has %d rows during the outage, and %d before", offline, online)
	}
}
