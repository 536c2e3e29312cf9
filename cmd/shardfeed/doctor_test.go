//go:build !race

package main

import (
	"encoding/json"
	"runtime"
	"strings"
	"testing"
)

func TestDoctorReportsAvailableDependencies(t *testing.T) {
	t.Parallel()
	out, stderr, status := runShardfeed(t, nil, "doctor", "--json")
	if status != 0 || stderr != "" {
		t.Errorf("status %d\n%s%s", status, out, stderr)
	}
	names := map[string]string{}
	for line := range strings.Lines(out) {
		var c struct {
			Name   string `json:"check"`
			Status string
		}
		if err := json.Unmarshal([]byte(line), &c); err != nil {
			t.Errorf("%q: %v", line, err)
		}
		names[c.Name] = c.Status
	}
	want := []string{"build", "cores", "gpu"}
	if runtime.GOOS != "windows" {
		want = append(want, "openblas", "turbojpeg", "deflate", "webp")
	}
	if runtime.GOOS == "linux" {
		want = append(want, "driver", "nccl", "cublas")
	}
	for _, name := range want {
		if names[name] == "" {
			t.Errorf("there is no line about %s in\n%s", name, out)
		}
	}
	_, stderr, status = runShardfeed(t, nil, "doctor", "--need", "gpu,nccl")
	if (status == 0) != (names["gpu"] == "ok" && names["nccl"] == "ok") || status == 1 && !strings.Contains(stderr, "missing on this machine: ") {
		t.Errorf("--need: status %d\n%s", status, stderr)
	}
	if names["nccl"] == "" { // a component that the system cannot use is missing too
		if _, stderr, status := runShardfeed(t, nil, "doctor", "--need", "nccl"); status != 1 || !strings.Contains(stderr, "machine: nccl") {
			t.Errorf("--need nccl: status %d\n%s", status, stderr)
		}
	}
	_, stderr, status = runShardfeed(t, nil, "doctor", "--need", "luck")
	if status != 2 || !strings.Contains(stderr, "must be gpu, nccl, cublas, cudnn, openblas, turbojpeg, deflate or webp") {
		t.Errorf("--need luck: status %d\n%s", status, stderr)
	}
	if runtime.GOOS == "linux" {
		out, _, _ := runShardfeed(t, []string{"SHARDFEED_NCCL=libc.so.6"}, "doctor")
		if !strings.Contains(out, "missing nccl") || !strings.Contains(out, "ncclGetVersion") {
			t.Errorf("if SHARDFEED_NCCL is another library:\n%s", out)
		}
	}
}
