package lint

import (
	"regexp"
	"testing"
)

// All tests share one server, so that its counters and faults exist once.
func TestOneTestServer(t *testing.T) {
	starts := regexp.MustCompile(`httptest\.New\w*Server\(`)
	for _, s := range sources(t) {
		if s.pkg != "internal/testsupport/testserver" && starts.Match(s.text) {
			t.Errorf("%s starts its own server <- use internal/testsupport/testserver", s.path)
		}
	}
}
