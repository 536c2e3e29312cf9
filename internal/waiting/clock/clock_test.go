package clock

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// If CLOCK_SAY is set, the test binary prints the time and exits.
func TestMain(m *testing.M) {
	if os.Getenv("CLOCK_SAY") != "" {
		os.Stdout.WriteString(Text(time.Now()))
		os.Exit(0)
	}
	os.Exit(m.Run())
}

func TestParseTimestampFromAnotherProcess(t *testing.T) {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "CLOCK_SAY=1")
	before := time.Now()
	text, err := cmd.Output()
	after := time.Now()
	if err != nil {
		t.Fatal(err)
	}
	const off = 10 * time.Second // allow for a busy machine
	if at, err := Parse(string(text)); err != nil || at.Before(before.Add(-off)) || at.After(after.Add(off)) {
		t.Errorf("the other process printed %v, want between %v and %v (%v)", at, before, after, err)
	}
}

// Parse returns a time in the recent past even if the wall clock was set back after the timestamp was created. The
// test simulates this with synctest, whose clock starts in the year 2000.
func TestParseAfterClockIsSetBack(t *testing.T) {
	began := time.Now()
	text := Text(began)
	synctest.Test(t, func(t *testing.T) {
		at, err := Parse(text)
		if ago := time.Since(at); err != nil || ago < 0 || ago > time.Hour {
			t.Errorf("Parse returns a time %v ago (%v), want a recent one", ago, err)
		}
	})
}

func TestParseRejectsMalformedOrFutureTimes(t *testing.T) {
	for _, text := range []string{"", "now", Text(time.Now().Add(time.Hour))} {
		if at, err := Parse(text); err == nil || !strings.HasPrefix(err.Error(), "clock: ") {
			t.Errorf("Parse(%q) = %v, %v, want an error from package clock", text, at, err)
		}
	}
}
