package loopback

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// The server listens on the loopback interface, records each request, and stops responding after Close. Hooks are
// tested in package testserver.
func TestServerRecordsRequestsUntilClosed(t *testing.T) {
	s, err := Start(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") }))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if !strings.HasPrefix(s.URL, "http://127.0.0.1:") {
		t.Fatalf("the server listens on %s", s.URL)
	}
	answer, err := http.Get(s.URL + "/a.csv")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if body, err := io.ReadAll(answer.Body); err != nil || string(body) != "hello" {
		t.Errorf("got %q, %v", body, err)
	}
	want := []Request{{Method: "GET", Path: "/a.csv", Bytes: 5}}
	if got := s.Requests(".csv"); !slices.Equal(got, want) {
		t.Errorf("the records are %v, want %v", got, want)
	}
	s.Reset()
	if n := s.Bytes(""); n != 0 {
		t.Errorf("%d bytes after Reset", n)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if answer, err := http.Get(s.URL); err == nil {
		answer.Body.Close()
		t.Error("a closed server has answered")
	}
}
