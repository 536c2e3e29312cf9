package main

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// This file needs Linux's F_SETPIPE_SZ to make a pipe small.

// Unrelated connections to rank 0's port do not affect training. The test opens 2,000 connections, which exceeds the
// run's limit of 1,024 open files. Most stay idle, and the rest replay a handshake from another run.
func TestTrainIgnoresUnrelatedConnections(t *testing.T) {
	long.Test(t)
	t.Parallel()
	if testing.Short() {
		t.Skip("it takes long, above all with the race detector")
	}
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil || limit.Cur < 2500 {
		t.Skipf("the test needs 2,500 open files: %+v, %v", limit, err)
	}
	data := writeSmallDataset(t)
	run := func(dir string) *exec.Cmd {
		return exec.Command("sh", append([]string{"-c", `ulimit -n 1024; exec "$@"`, "sh", "shardfeed"},
			trainArgs(data, "--epochs", "20", "--nproc", "2", "--checkpoint", dir, "--checkpoint-every", "100")...)...)
	}
	alone, err := run(t.TempDir()).Output()
	if err != nil {
		t.Fatal(err)
	}
	cmd, processes := run(t.TempDir()), newProcessRegistry(t)
	cmd.Env = append(os.Environ(), processes.variable())
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	const pipeSize = 4096
	size, err := unix.FcntlInt(pipe.(*os.File).Fd(), unix.F_SETPIPE_SZ, pipeSize)
	if err != nil || size+pipeSize >= len(alone) {
		t.Skipf("a pipe can't be made small enough: %d bytes, %v", size, err)
	}
	stdout := bufio.NewScanner(pipe)
	stdout.Buffer(nil, pipeSize)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	// The run prints more than the pipe and the scanner can buffer, so it cannot finish until the test reads its
	// output.
	if !stdout.Scan() {
		t.Fatalf("%v: %s", cmd.Wait(), stderr.String())
	}
	got := []string{stdout.Text()}
	addr := ""
	for _, p := range processes.running() {
		if at := p.Env["SHARDFEED_ADDR"]; at != "" {
			addr = at
		}
	}
	for n := range 2000 {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if n%100 == 0 {
			hello := `{"Kind":"hello","Version":1,"Size":2,"Rank":1,"Token":"47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="}`
			fmt.Fprintf(c, "\x00\x00\x00%c%s", len(hello), hello)
		}
	}
	for stdout.Scan() {
		got = append(got, stdout.Text())
	}
	if err := cmd.Wait(); err != nil || stderr.Len() > 0 {
		t.Errorf("%v: %s", err, stderr.String())
	}
	want := parseTrainOutput(t, string(alone))
	if had := parseTrainOutput(t, strings.Join(got, "\n")); fmt.Sprint(had.losses) != fmt.Sprint(want.losses) {
		t.Error("the unrelated connections changed the losses")
	}
}
