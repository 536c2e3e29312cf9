package testserver

import (
	"io"
	"net/http"
	"slices"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// Each injected fault changes the response as intended, and the server logs the request. Error-recovery tests
// elsewhere would still pass if a fault had no effect.
func TestFaultInjectionAndRequestLog(t *testing.T) {
	b := &Bucket{Name: "b"}
	b.Put("x", []byte("0123456789"))
	s := Start(t, b)
	for name, c := range map[string]struct {
		fault  Fault
		status int
		body   string
		broken bool
	}{
		"none":      {nil, 206, "2345", false},
		"no ranges": {NoRanges(), 200, "0123456789", false},
		"damage":    {Damage(1), 206, "2245", false},
		"cut":       {Cut(3), 206, "234", true},
		"ETag":      {ETag("new"), 200, "0123456789", false},
		"first":     {First(1, Status(503, "Busy")), 503, "<Error><Code>Busy</Code><Message>a message</Message></Error>", false},
		"not first": {First(0, Hang()), 206, "2345", false},
		"no match":  {If(func(r *http.Request) bool { return r.URL.Path == "/b/y" }, Hang()), 206, "2345", false},
	} {
		s.SetFault(c.fault)
		request, _ := http.NewRequest("GET", s.URL+"/b/x", nil)
		request.Header.Set("Range", "bytes=2-5")
		request.Header.Set("If-Range", b.objects["x"].etag())
		answer, err := s.Client().Do(request)
		if err != nil {
			t.Fatal(name, err)
		}
		body, err := io.ReadAll(answer.Body)
		answer.Body.Close()
		if answer.StatusCode != c.status || string(body) != c.body || (err != nil) != c.broken {
			t.Errorf("%s: got %d, %q, %v", name, answer.StatusCode, body, err)
		}
		want := Request{Method: "GET", Path: "/b/x", Range: "bytes=2-5", Bytes: int64(len(c.body))}
		if got := s.Requests("x"); !slices.Equal(got, []Request{want}) || s.Bytes("") != want.Bytes || s.Bytes("y") != 0 {
			t.Errorf("%s: the records are %v, want %v", name, got, want)
		}
	}
}
