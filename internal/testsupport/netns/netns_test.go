package netns

import (
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

const failVariable = "SHARDFEED_TEST_FAIL"

// Private reruns the test in a network namespace that has only loopback addresses.
func TestPrivate(t *testing.T) {
	if !Private(t) {
		return
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil || len(addresses) == 0 {
		t.Fatalf("the addresses are %v, error %v", addresses, err)
	}
	for _, address := range addresses {
		if !address.(*net.IPNet).IP.IsLoopback() {
			t.Errorf("the test has the address %v", address)
		}
	}
	if os.Getenv(failVariable) != "" {
		t.Error("failed on request")
	}
}

func TestFailureInNamespaceFailsParentTest(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^TestPrivate$")
	cmd.Env = append(os.Environ(), failVariable+"=1")
	out, err := cmd.CombinedOutput()
	if strings.Contains(string(out), "--- SKIP") {
		t.Skip("the system allows no network namespace")
	}
	if err == nil || !strings.Contains(string(out), "failed on request") {
		t.Errorf("error %v, output:\n%s", err, out)
	}
}
