//go:build unix

package feed

import (
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
)

// answering is a server of 10 rows, and both ends of a socket for calls.
type answering struct {
	*testing.T
	server
	ours, python *net.UnixConn
}

func newAnswering(t *testing.T) *answering {
	a := &answering{T: t}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	a.must(err)
	a.ours, err = newUnixConn(pair[0])
	a.must(err)
	a.python, err = newUnixConn(pair[1])
	a.must(err)
	a.pipeline, err = pipeline.New(indexOnlyData{rows: 10}, pipeline.Config{BatchSize: 2})
	a.must(err)
	t.Cleanup(func() {
		a.ours.Close()
		a.python.Close()
		a.running.Wait()
		a.pipeline.Close()
	})
	return a
}

func (a *answering) must(err error) {
	a.Helper()
	if err != nil {
		a.Fatal(err)
	}
}

// begin makes a call, and reads up to the head of its result. It returns the warnings, and the size of the result.
func (a *answering) begin(call Call) (warnings []string, size int64) {
	a.running.Go(func() { a.handleCall(a.Context(), callConn{socket: a.ours}, call) })
	for {
		var head [2]int64
		a.must(binary.Read(a.python, binary.NativeEndian, &head))
		if head[0] != warningAnswer {
			return warnings, head[1]
		}
		warnings = append(warnings, a.text(head[1]))
	}
}

func (a *answering) text(size int64) string {
	data := make([]byte, size)
	_, err := io.ReadFull(a.python, data)
	a.must(err)
	return string(data)
}

// Python starts the batches as soon as it has the answer, and no longer reads the call's socket.
// The answer here is too long for the socket, so the call can't end before the warning comes.
func TestWarningAfterAnAnswerGoesWithTheBatches(t *testing.T) {
	a := newAnswering(t)
	a.isDescribed = true
	a.table.Order = strings.Repeat("x", 4<<20)
	var withBatches []string
	a.warnings.setSender(func(w warning) { withBatches = append(withBatches, w.text) })

	a.begin(Call{Describe: true})
	a.must(a.ours.SetWriteDeadline(time.Now().Add(10 * time.Second))) // ends a warning that waits behind the answer
	a.warnings.add("a file is lost")
	if !slices.Equal(withBatches, []string{"a file is lost"}) {
		t.Errorf("the batches come with the warnings %q", withBatches)
	}
}

func TestWarningsWaitForTheLoop(t *testing.T) {
	a := newAnswering(t)
	a.warnings.add("first")
	a.warnings.add("second")
	for i, tt := range []struct {
		call Call
		want []string
	}{
		{Call{Origin: new(3)}, []string{"first"}},
		{Call{Replacement: &Replacement{Sample: 3}}, []string{"first"}},
		{Call{Bookmarks: new(batch.Step)}, nil},
		{Call{Warnings: true}, []string{"first", "second"}},
		{Call{Origin: new(3)}, nil},
	} {
		got, size := a.begin(tt.call)
		a.text(size)
		if !slices.Equal(got, tt.want) {
			t.Errorf("call %d has got the warnings %q, want %q", i, got, tt.want)
		}
	}
}
