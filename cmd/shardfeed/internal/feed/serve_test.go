//go:build unix

package feed

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"image"
	"image/png"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/write"
)

// loaderClient simulates the Python Loader, which talks to Serve over a socket.
type loaderClient struct {
	*testing.T
	socket  int
	table   Table
	buffers [][]byte
	served  chan error

	skipped []string
}

// writeShards writes a dataset with n rows and returns its directory. Row i contains the number i and a list of i
// tokens.
func writeShards(t *testing.T, n int) string {
	dir := filepath.Join(t.TempDir(), "data")
	w, err := write.Create(dir, write.WriterConfig{RowsPerShard: n/3 + 1})
	if err != nil {
		t.Fatal(err)
	}
	numbers, tokens := make([]int64, n), make([][]int32, n)
	for i := range n {
		numbers[i], tokens[i] = int64(i), slices.Repeat([]int32{int32(i)}, i)
	}
	if err := w.Write(batch.Values("number", numbers), batch.Ragged("tokens", tokens)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// startServer runs Serve in a goroutine and sends it request. It returns the client and the raw response.
func startServer(t *testing.T, request requestFields) (*loaderClient, []byte) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	c := &loaderClient{T: t, socket: pair[0], served: make(chan error, 1)}
	show := func(opts *storage.Options) func() {
		opts.Skipped = func(err error) { c.skipped = append(c.skipped, err.Error()) }
		return func() {}
	}
	go func() { c.served <- Serve(pair[1], show) }()
	calls, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(calls[1])
	if err := unix.Sendmsg(c.socket, encodeFrame(socketMessage), unixRights(calls[1]), nil, 0); err != nil {
		t.Fatal(err)
	}
	socket := os.NewFile(uintptr(calls[0]), "calls")
	defer socket.Close()
	awaitSocketAck(t, socket)
	var head [2]int64
	if err := errors.Join(json.NewEncoder(socket).Encode(request), binary.Read(socket, binary.NativeEndian, &head)); err != nil {
		t.Fatal(err)
	}
	answer := make([]byte, head[1])
	if _, err := io.ReadFull(socket, answer); err != nil {
		t.Fatal(err)
	}
	return c, answer
}

// encodeFrame encodes values as a length-prefixed message.
func encodeFrame(values ...int64) []byte { return appendFrame(nil, appendInt64s(nil, values...)) }

// awaitSocketAck waits for the server to acknowledge that it has received the socket.
func awaitSocketAck(t *testing.T, calls io.Reader) {
	var head [2]int64
	if err := binary.Read(calls, binary.NativeEndian, &head); err != nil || head != [2]int64{arrivedAnswer, 0} {
		t.Fatalf("the first response is %v, %v; want an acknowledgment", head, err)
	}
}

// requestFields holds the JSON fields of a Request, by name.
type requestFields map[string]any

func mustOpenDataset(t *testing.T, request requestFields) *loaderClient {
	c, answer := startServer(t, request)
	if err := json.Unmarshal(answer, &c.table); err != nil || c.table.Columns == nil {
		t.Fatalf("got response %s, want a table with columns; error: %v", answer, err)
	}
	return c
}

func (c *loaderClient) send(values ...int64) {
	if _, err := unix.Write(c.socket, encodeFrame(values...)); err != nil {
		c.Fatal(err)
	}
}

// receive returns the next message from the server. Messages that announce new shared memory are not returned;
// receive maps the memory and keeps reading.
func (c *loaderClient) receive() []byte {
	for {
		length, rights := make([]byte, lengthSize), make([]byte, 64)
		n, r, flags, _, err := unix.Recvmsg(c.socket, length, rights, unix.MSG_WAITALL)
		if err != nil || n != lengthSize {
			c.Fatalf("reading the length prefix: got %d bytes, error %v", n, err)
		}
		message := make([]byte, decodeInt64s(length)[0])
		if n, _, err := unix.Recvfrom(c.socket, message, unix.MSG_WAITALL); err != nil || n != len(message) {
			c.Fatalf("reading the message: got %d of %d bytes, error %v", n, len(message), err)
		}
		m := decodeInt64s(message)
		if m[0] != memoryMessage {
			return message
		}
		fds, err := parseDescriptors(rights[:r], flags)
		if err != nil {
			c.Fatal(err)
		}
		size, count := int(m[1]), int(m[2])
		memory, err := unix.Mmap(fds[0], 0, size*count, unix.PROT_READ, unix.MAP_SHARED)
		if err != nil {
			c.Fatal(err)
		}
		unix.Close(fds[0])
		c.Cleanup(func() { unix.Munmap(memory) })
		for buffer := range slices.Chunk(memory, size) {
			c.buffers = append(c.buffers, buffer)
		}
	}
}

// disconnect closes the socket and waits for Serve to return.
func (c *loaderClient) disconnect() {
	unix.Close(c.socket)
	if err := <-c.served; err != nil {
		c.Error(err)
	}
}

func TestServeSendsBatchesAndReusesBuffers(t *testing.T) {
	c := mustOpenDataset(t, requestFields{"Path": writeShards(t, 50), "BatchSize": 8, "Order": "sequential", "Tail": "pad", "Workers": 2, "PrefetchFactor": 2, "Pad": map[string]*string{"tokens": nil}})
	defer c.disconnect()
	if c.table.Rows != 50 || c.table.Batches != 7 || fingerprint.Trim(c.table.Order) != "sequential/1(50)" || len(c.table.Columns) != 2 {
		t.Errorf("the table is %+v, want 50 rows in sequential order, 7 batches and 2 columns", c.table)
	}
	c.send(0, 5, 0, 2, math.MaxInt32)
	for i := range 100 {
		m := decodeInt64s(c.receive())
		first := (i + 2) % 7 * 8
		rows := min(8, 50-first)
		if len(m) != 5+2+2 || m[0] != 5 || m[2] != int64(rows) || m[3] != 0 {
			t.Fatalf("batch %d: got message %v, want 9 values for stream 5 with %d rows", i, m, rows)
		}
		buffer := c.buffers[m[1]]
		samples, numbers := decodeInt64s(buffer[m[4]:][:8*rows]), decodeInt64s(buffer[m[5]:][:8*rows])
		if !slices.Equal(samples, numbers) || samples[0] != int64(first) || samples[rows-1] != int64(first+rows-1) {
			t.Fatalf("batch %d: samples %v, numbers %v", i, samples, numbers)
		}
		items := 0
		for _, n := range numbers {
			items += int(n)
		}
		if m[8] != int64(items) || buffer[m[6]+int64(4*items)-4] != byte(first+rows-1) {
			t.Fatalf("batch %d: %d tokens, want %d", i, m[8], items)
		}
		c.send(2, 5, 1, m[1])
	}
	if len(c.buffers) > 64 {
		t.Errorf("%d buffers for a loop that keeps no batch", len(c.buffers))
	}
}

// If the client consumes batches but never releases them, each batch arrives in a new buffer, which stays valid after
// the client disconnects.
func TestServeDoesNotReuseRetainedBuffers(t *testing.T) {
	c := mustOpenDataset(t, requestFields{"Path": writeShards(t, 50), "BatchSize": 1, "Order": "shuffled", "Tail": "pad", "Columns": []string{"number"}})
	c.send(0, 1, 0, 0, 1)
	buffers := map[int64]int64{} // maps each buffer to its sample
	for range 50 {
		m := decodeInt64s(c.receive())
		if _, twice := buffers[m[1]]; twice {
			t.Fatalf("buffer %d was used twice", m[1])
		}
		buffers[m[1]] = decodeInt64s(c.buffers[m[1]][m[4]:])[0]
		c.send(2, 1, 1)
	}
	c.disconnect() // the memory stays mapped
	for buffer, sample := range buffers {
		if got := decodeInt64s(c.buffers[buffer][:8])[0]; got != sample {
			t.Errorf("buffer %d: number %d, want %d", buffer, got, sample)
		}
	}
}

// After a stream of batches is stopped, it sends at most MaxAhead more batches, and does not affect a second stream.
func TestServeStopsStreamsIndependently(t *testing.T) {
	c := mustOpenDataset(t, requestFields{"Path": writeShards(t, 50), "BatchSize": 5, "Order": "sequential", "Columns": []string{"number"}})
	defer c.disconnect()
	c.send(0, 1, 0, 0, math.MaxInt32)
	c.send(1, 1)
	c.send(1, 7) // no such stream
	c.send(2, 7, 1, 1000)
	c.send(0, 2, 3, 9, 54) // start at the last batch of epoch 3
	for step, late := int64(9), 0; step < 500; {
		m := decodeInt64s(c.receive())
		if m[0] == 2 {
			if first := decodeInt64s(c.buffers[m[1]][m[5]:][:8])[0]; first != step%10*5 {
				t.Fatalf("step %d begins with row %d", step, first)
			}
			step++
		} else if late++; late > c.table.MaxAhead {
			t.Fatal("the stopped stream is still sending batches")
		}
		c.send(2, m[0], 1, m[1])
	}
}

// With a custom Python sampler, the indices of one batch may span several messages, and their number may exceed
// BatchSize.
func TestServeWithCustomSampler(t *testing.T) {
	c := mustOpenDataset(t, requestFields{"Path": writeShards(t, 50), "OwnSampler": true, "Columns": []string{"number"}})
	defer c.disconnect()
	half := slices.Repeat([]int64{7, 49, 0, 7}, 250)
	c.send(0, 1, 0, 0, 1)
	c.send(append([]int64{4, 1, 1}, half...)...)
	c.send(append([]int64{4, 1, 0}, half...)...)
	m := decodeInt64s(c.receive())
	for _, at := range m[4:6] {
		if got := decodeInt64s(c.buffers[m[1]][at:][:8*m[2]]); !slices.Equal(got, slices.Repeat(half, 2)) {
			t.Errorf("the batch contains %v, want the indices from both messages", got)
		}
	}
}

// Each corrupt image is replaced by the next valid image, up to the SkipBad limit. The replacements do not depend on
// where iteration starts or on which rows were read earlier.
func TestServeReplacesCorruptImages(t *testing.T) {
	var file bytes.Buffer
	if err := png.Encode(&file, image.NewGray(image.Rect(0, 0, 3, 2))); err != nil {
		t.Fatal(err)
	}
	files := slices.Repeat([][]byte{file.Bytes()}, 12)
	files[2], files[3], files[11] = file.Bytes()[:50], []byte("<svg>"), nil
	data := filepath.Join(t.TempDir(), "data")
	w, err := write.Create(data, write.WriterConfig{Kinds: map[string]string{"image": "image"}})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(w.Write(batch.Ragged("image", files)), w.Close()); err != nil {
		t.Fatal(err)
	}
	for _, size := range [][2]int{{}, {5, 4}} {
		o := requestFields{"Path": data, "BatchSize": 4, "Order": "sequential", "Tail": "pad", "Workers": 2, "Images": requestFields{"Height": size[0], "Width": size[1]}, "SkipBad": 3}
		c := mustOpenDataset(t, o)
		want := []int64{0, 1, 4, 4, 4, 5, 6, 7, 8, 9, 10, 0}
		for stream, skip := range []int{2, 0, 1} {
			c.send(0, int64(stream), 0, int64(skip), 1)
			for i := skip; i < 3; i++ {
				m := decodeInt64s(c.receive())
				if got := decodeInt64s(c.buffers[m[1]][m[4]:][:8*4]); !slices.Equal(got, want[4*i:][:4]) {
					t.Errorf("batch %d has the samples %v, want %v", i, got, want[4*i:][:4])
				}
				c.send(2, int64(stream), 1, m[1])
			}
		}
		c.disconnect()
		slices.Sort(c.skipped)
		if len(c.skipped) != 3 || !strings.HasPrefix(c.skipped[0], "sample 11: "+data+`/part-00000.arrow: column "image": images: the file is empty`) {
			t.Errorf("skipped %q, want 3 samples, including the empty sample 11", c.skipped)
		}
		for limit, text := range []string{": " + data + "/part-00000.arrow: column", "too many bad samples (the limit is 1): sample "} {
			o["SkipBad"], o["Workers"] = limit, 1 // one worker finds the corrupt images in order
			c := mustOpenDataset(t, o)
			c.send(0, 1, 0, 0, 1)
			if m := string(c.receive()); !strings.Contains(m, text) || !strings.Contains(m, "skip_bad to skip bad rows)") {
				t.Errorf("%d bad images allowed: %q, want %q", limit, m, text)
			}
			c.disconnect()
		}
	}
}

func TestServeRejectsInvalidRequests(t *testing.T) {
	data := writeShards(t, 10)
	good := requestFields{"Path": data, "BatchSize": 1, "Order": "shuffled", "Tail": "pad", "Columns": []string{"number"}}
	for _, test := range []struct {
		change     requestFields
		kind, text string
	}{
		{requestFields{"Path": data + "x"}, "missing", "datax"},
		{requestFields{"Columns": []string{"word"}}, "value", `no column "word"`},
		{requestFields{"BatchSize": math.MaxInt}, "value", "batch_size"},
		{requestFields{"Workers": 1 << 20}, "value", "invalid num_workers 1048576"},
		{requestFields{"Workers": 64, "PrefetchFactor": math.MaxInt}, "value", "must be between 1 and 4096"},
		{requestFields{"Order": "any"}, "value", `order "any"`},
		{requestFields{"Tail": "any"}, "value", "any"},
		{requestFields{"Rank": 3}, "value", "invalid Rank 3"},
		{requestFields{"Colour": 3}, "value", "Colour"},
	} {
		o := maps.Clone(good)
		maps.Copy(o, test.change)
		c, answer := startServer(t, o)
		var f Failure
		if err := json.Unmarshal(answer, &f); err != nil || f.Kind != test.kind || !strings.Contains(f.Error, test.text) {
			t.Errorf("%s, %v: want %s and %q", answer, err, test.kind, test.text)
		}
		c.disconnect()
	}
}
