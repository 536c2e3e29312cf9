package pinned_test

import (
	runtimetrace "runtime/trace"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/testsupport/tracetest"
)

func TestFeederEmitsTraceRegions(t *testing.T) {
	const copying = "+copy -copy "
	// Each step starts a copy, waits for it, runs the loop body, and then releases the batch.
	const first = "+wait " + copying + copying + "-wait +body -body +wait " + copying
	const second = copying + copying + "-wait +body -body +wait " + copying
	for end, want := range map[string]string{"exhausted": first + second, "break": first, "panic": first} {
		r := newFeederFixture(t, 2, 1, nil)
		edges := tracetest.Regions(t, func() {
			defer func() { _ = recover() }()
			for _, err := range r.feeder.Epoch(t.Context(), 0, 0) {
				if err != nil {
					t.Fatal(err)
				}
				runtimetrace.StartRegion(t.Context(), "body").End()
				if end == "panic" {
					panic(end)
				}
				if end == "break" {
					break
				}
			}
		})
		want = strings.NewReplacer("copy", "shardfeed.copy", "wait", "shardfeed.wait").Replace(want + "-wait")
		if got := strings.Join(edges, " "); got != want {
			t.Errorf("%s: the regions are\n%s, want\n%s", end, got, want)
		}
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
