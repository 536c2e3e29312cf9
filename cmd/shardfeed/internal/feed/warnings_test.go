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
	"github.com/shardfeed/shardfeed/internal/engine"
)

// callFixture holds a server with a 10-row dataset, and both ends of the socket on which Python calls that server.
type callFixture struct {
	*testing.T
	server
	ours, python *net.UnixConn
}

func newCallFixture(t *testing.T) *callFixture {
	a := &callFixture{T: t}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	a.requireNoError(err)
	a.ours, err = newUnixConn(pair[0])
	a.requireNoError(err)
	a.python, err = newUnixConn(pair[1])
	a.requireNoError(err)
	a.pipeline, err = engine.New(indexOnlyData{rows: 10}, engine.Config{BatchSize: 2})
	a.requireNoError(err)
	t.Cleanup(func() {
		a.ours.Close()
		a.python.Close()
		a.running.Wait()
		a.pipeline.Close()
	})
	return a
}

func (a *callFixture) requireNoError(err error) {
	a.Helper()
	if err != nil {
		a.Fatal(err)
	}
}

// startCall has the server handle call, and reads the response up to and including the result's header. It returns
// the warnings that preceded the result, and the result's size in bytes.
func (a *callFixture) startCall(call Call) (warnings []string, size int64) {
	a.running.Go(func() { a.handleCall(a.Context(), callConn{socket: a.ours}, call) })
	for {
		var head [2]int64
		a.requireNoError(binary.Read(a.python, binary.NativeEndian, &head))
		if head[0] != warningAnswer {
			return warnings, head[1]
		}
		warnings = append(warnings, a.readString(head[1]))
	}
}

func (a *callFixture) readString(size int64) string {
	data := make([]byte, size)
	_, err := io.ReadFull(a.python, data)
	a.requireNoError(err)
	return string(data)
}

// A warning raised after the server has begun its response must be sent with the batches, because Python stops
// reading the call's socket once it has the response. Here the response exceeds the socket buffer, so the call is
// still running when the warning is raised.
func TestLateWarningIsSentWithBatches(t *testing.T) {
	a := newCallFixture(t)
	a.isDescribed = true
	a.table.Order = strings.Repeat("x", 4<<20)
	var withBatches []string
	a.warnings.setSender(func(w warning) { withBatches = append(withBatches, w.text) })

	a.startCall(Call{Describe: true})
	a.requireNoError(a.ours.SetWriteDeadline(time.Now().Add(10 * time.Second))) // avoids a hang if the warning is queued behind the response
	a.warnings.add("a file is lost")
	if !slices.Equal(withBatches, []string{"a file is lost"}) {
		t.Errorf("warnings sent with the batches = %q, want only the late warning", withBatches)
	}
}

func TestWarningsStayQueuedUntilRequested(t *testing.T) {
	a := newCallFixture(t)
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
		got, size := a.startCall(tt.call)
		a.readString(size)
		if !slices.Equal(got, tt.want) {
			t.Errorf("call %d received warnings %q, want %q", i, got, tt.want)
		}
	}
}
