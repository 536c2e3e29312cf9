package lint

import (
	"regexp"
	"testing"
)

// Tests must start HTTP servers through package testserver rather than httptest, so that request counting and fault
// injection are implemented only once.
func TestHTTPTestsUseTestserverPackage(t *testing.T) {
	starts := regexp.MustCompile(`httptest\.New\w*Server\(`)
	for _, s := range parseSources(t) {
		if s.pkg != "internal/testsupport/testserver" && starts.Match(s.text) {
			t.Errorf("%s starts its own server <- use internal/testsupport/testserver", s.path)
		}
	}
}
