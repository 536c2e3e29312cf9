package comm

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/internal/cudasim"
	"github.com/shardfeed/shardfeed/internal/platform/nvidia"
	"github.com/shardfeed/shardfeed/pinned/cuda"
)

// If a collective starts by the third poll, Started and WaitReady must return in under a millisecond, which rules out
// a sleep. Only the fastest of many attempts counts, so that a busy machine does not fail the test.
func TestInitialPollsDoNotSleep(t *testing.T) {
	if !cudasim.Present() {
		t.Skip("not on the simulated driver")
	}
	path := filepath.Join(t.TempDir(), "libnccl.so")
	cmd := exec.Command("gcc", "-shared", "-fPIC", "-o", path, "-xc", "-")
	cmd.Stdin = strings.NewReader(`static int polls;
		int ncclGroupStart(void) { return polls = 0; }
		int ncclCommGetAsyncError(void *comm, int *code) { *code = ++polls < 3 ? 7 : 0; return 0; }`)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	defer func(loaded *nvidia.Library) { library = loaded }(library)
	var err error
	if library, err = nvidia.Open(path); err != nil {
		t.Fatal(err)
	}
	c := &Comm{handle: 1}
	if c.controlDevice, err = cuda.Open(0); err != nil {
		t.Fatal(err)
	}
	defer c.controlDevice.Close()

	for name, wait := range map[string]func() (bool, error){
		"Started":   func() (bool, error) { return c.Started("a call") },
		"WaitReady": func() (bool, error) { return true, c.WaitReady(t.Context(), "a call") },
	} {
		fast := false
		for try := 0; try < 2000 && !fast; try++ {
			library.Call("ncclGroupStart")
			begin := time.Now()
			started, err := wait()
			if err != nil {
				t.Fatal(err)
			}
			fast = started && time.Since(begin) < time.Millisecond
		}
		if !fast {
			t.Errorf("%s never saw the start within a millisecond", name)
		}
	}
}
