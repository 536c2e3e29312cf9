package main

import (
	"encoding/json"
	"errors"
	"os/exec"
	"runtime"
	"strings"
	"testing"
)

func TestDoctor(t *testing.T) {
	doctor := func(args ...string) (string, int) {
		out, err := exec.Command("shardfeed", append([]string{"doctor"}, args...)...).CombinedOutput()
		status := new(exec.ExitError)
		if err != nil && !errors.As(err, &status) {
			t.Fatal(err)
		}
		if err == nil {
			return string(out), 0
		}
		return string(out), status.ExitCode()
	}
	out, status := doctor("--json")
	if status != 0 {
		t.Errorf("status %d\n%s", status, out)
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
	for _, name := range []string{"build", "cores", "openblas", "turbojpeg", "driver", "gpu", "nccl", "cublas"} {
		if names[name] == "" {
			t.Errorf("there is no line about %s in\n%s", name, out)
		}
	}
	if out, status := doctor("--need", "gpu,nccl"); (status == 0) != (names["gpu"] == "ok" && names["nccl"] == "ok") || status == 1 && !strings.Contains(out, "this machine lacks ") {
		t.Errorf("--need: status %d\n%s", status, out)
	}
	if out, status := doctor("--need", "luck"); status != 2 || !strings.Contains(out, "use gpu, nccl, cublas, openblas or turbojpeg") {
		t.Errorf("--need luck: status %d\n%s", status, out)
	}
	if runtime.GOOS == "linux" {
		t.Setenv("SHARDFEED_NCCL", "libc.so.6")
		if out, _ := doctor(); !strings.Contains(out, "missing nccl") || !strings.Contains(out, "ncclGetVersion") {
			t.Errorf("if SHARDFEED_NCCL is another library:\n%s", out)
		}
	}
}
